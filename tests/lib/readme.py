"""For the tests that follow README.md and the manual: their commands, and what those need."""
import io
import re
import zipfile

PYTHON_OUTPUT = "1,073,741,824\n"  # of README's Python script


def list_blocks(text):
    """The indented blocks of a page, which are there to be pasted."""
    found = re.findall(r"(?:^    .*\n|^\n(?=    ))+", text, re.M)
    return [re.sub(r"^    ", "", block, flags=re.M).strip("\n") for block in found]


def publish_dependency(internet):
    """Gives a mock_internet.Internet a stand-in for the package that README's script imports."""
    wheel, info = io.BytesIO(), "humanize-1.dist-info"
    with zipfile.ZipFile(wheel, "w") as z:
        z.writestr("humanize.py", "intcomma = '{:,}'.format\n")
        z.writestr(f"{info}/METADATA", "Metadata-Version: 2.1\nName: humanize\nVersion: 1\n")
        z.writestr(f"{info}/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\n")
        z.writestr(f"{info}/RECORD", "")
    internet.add_wheels("humanize", {"humanize-1-py3-none-any.whl": wheel.getvalue()})
