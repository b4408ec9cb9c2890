"""The team's code: the Python projects of packaging/examples, and the programs of programs/."""
import json
import pathlib
import shutil

import yaml

from conftest import TOP

import mock_internet
import python_image
from team_day import results

EXAMPLES, PROGRAMS = TOP / "packaging/examples", pathlib.Path(__file__).with_name("programs")
BASE = "python:3"
SLOT_S = 15


def make_base_layer() -> bytes:
    return python_image.make_layer("import collections, csv, datetime, pkgutil, runpy\n"
                                   "import importlib.util, encodings.idna",
                                   more_files=["/usr/bin/python3"])


def describe_job(name: str, module: str, **fields: object) -> dict:
    return {"name": name, "code": {"from": BASE}, "command": ["python3", "-m", module], **fields}


class Project:
    """A folder with the jobs' code and documents. Each program is started through ledger.py."""

    def __init__(self, folder: pathlib.Path, documents: list[dict]) -> None:
        self.folder, self.jobs = folder, [document["name"] for document in documents]
        folder.mkdir(parents=True, exist_ok=True)
        shutil.copytree(PROGRAMS, folder, dirs_exist_ok=True)
        for document in documents:
            document["mounts"] = [{"volume": "ledger", "at": "/ledger"}]
            if "worker" not in document:
                document["command"].insert(2, "ledger")
        (folder / "job.yaml").write_text("\n---\n".join(map(json.dumps, documents)))

    def write_version(self, version: int, broken_job: str | None) -> None:
        (self.folder / "release.py").write_text(f"VERSION = {version}\n"
                                                f"BROKEN_JOB = {broken_job!r}\n")
        if "report" in self.jobs:
            (self.folder / "orders.csv").write_text(
                (EXAMPLES / "report/orders.csv").read_text() + f"eu,tea,{version}\n")


def copy_pipeline(folder: pathlib.Path) -> Project:
    shutil.copytree(EXAMPLES / "pipeline", folder)
    (folder / "visits.csv").write_text(results.format_visits())
    return Project(folder, list(yaml.safe_load_all((folder / "job.yaml").read_text())))


def copy_report(folder: pathlib.Path) -> Project:
    """A stand-in for its one dependency replaces the install. It also gets a frequent schedule."""
    shutil.copytree(EXAMPLES / "report/src", folder)
    (folder / "tabulate.py").write_text(mock_internet.TABULATE)
    (folder / "report/__main__.py").write_text("from report.cli import main\nmain()\n")
    document = yaml.safe_load((EXAMPLES / "report/job.yaml").read_text())
    document["triggers"]["schedules"].append(
        {"name": "often", "cron": f"*/{SLOT_S} * * * * *", "catch_up": "all"})
    return Project(folder, [document | describe_job("report", "report")])


def make_projects(top: pathlib.Path, call_back_url: str) -> dict[str, Project]:
    callbacks = [{"url": call_back_url}]
    python_image.copy_package(top / "quote")
    return {
        "pipeline": copy_pipeline(top / "pipeline"),
        "report": copy_report(top / "report"),
        "shop": Project(top / "shop", [
            describe_job("order", "order", callbacks=callbacks),
            describe_job("receipt", "receipt",
                         triggers={"after": [{"job": "order", "payload": "output"}]})]),
        "quote": Project(top / "quote", [
            describe_job("quote", "quote", worker="lambda", callbacks=callbacks)]),
        "simulate": Project(top / "simulate", [describe_job("simulate", "simulate")]),
    }
