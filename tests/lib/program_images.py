"""Images of busybox and programs of this machine."""
import pytest

import lab_image
from debian_image import Unavailable
from lambda_images import layer_of, libraries, need


def push_programs(node, name, *programs):
    """Pushes an image with these programs in /usr/bin, which comes first in its PATH, and with the
    libraries that they load. Returns its name. Skips the test where a program is missing."""
    try:
        paths = {f"/usr/bin/{program}": need(program) for program in programs}
    except Unavailable as e:
        pytest.skip(str(e))
    layers = [lab_image.base_layer(), layer_of({**paths, **libraries(*paths.values())})]
    lab_image.push(node, name, layers, {"Env": ["PATH=/usr/bin:/bin"]}, blobs=layers)
    return name
