"""A base image for jobs that use the package agentjobs: the Python that runs this program, with the
modules that a script loads. The package itself is not in it."""
import json
import os
import shutil
import sys

import lambda_images

PACKAGE = lambda_images.TOP / "packaging/python"
PYTHON = os.path.realpath(sys.executable)
LIST_MODULES = """
from importlib.util import cache_from_source
print(json.dumps([(m.__file__, m.__file__.endswith(".py") and cache_from_source(m.__file__))
                  for name, m in list(sys.modules.items())
                  if getattr(m, "__file__", None) and not name.startswith("agentjobs")]))"""


def make_layer(script="", more_files=()):
    modules = json.loads(lambda_images.run(PYTHON, "-I", "-B", "-c", f"""
import ast, json, signal, subprocess, sys, traceback, unicodedata
sys.path.append({str(PACKAGE)!r})
sys.modules["numpy"] = None  # optional everywhere, and large
import agentjobs
{script}{LIST_MODULES}"""))
    libraries = lambda_images.libraries(PYTHON, *(f for f, _ in modules if f.endswith(".so")))
    # glibc loads this library if a daemon thread is still running when Python exits.
    unwinder = f"/lib/{os.uname().machine}-linux-gnu/libgcc_s.so.1"
    files = {os.path.normpath(f): f for f in (PYTHON, *libraries, unwinder, *more_files)}
    for source, compiled in modules:
        has_compiled = compiled and os.path.exists(compiled)
        files[source + "c" if has_compiled else source] = compiled if has_compiled else source
    return lambda_images.layer_of(files)


def copy_package(folder):
    shutil.copytree(PACKAGE / "agentjobs", folder / "agentjobs")
