"""A line of `submit --each` is text wherever {} stands."""
import pytest

from conftest import IMAGE
from faults import put_job

LINES = ["a.jpg; echo EXECUTED", "$(echo EXECUTED)", "`echo EXECUTED`", "it's  \"two\" * \\ {}",
         "'; echo EXECUTED; '"]


@pytest.fixture(scope="module")
def node(shared_node, image):
    put_job(shared_node, "shell", {"image": IMAGE, "command": ["sh", "-c"]})
    put_job(shared_node, "bare", {"image": IMAGE, "entrypoint": ["env"]})
    return shared_node


def each(node, job, *words, lines=LINES):
    return node.cli("submit", "--each", "--wait", job, "--", *words, check=False,
                    stdin="".join(line + "\n" for line in lines).encode())


@pytest.mark.parametrize("job, words", [
    ("shell", ["printf '<%s>\\n' {}"]),
    ("shell", ["printf '%s\\n' \"<{}>\""]),
    ("shell", ["printf '%s\\n' '<{}>'"]),
    ("shell", ["# it's {}\nprintf '<%s>\\n' \"$(printf %s {})\""]),
    ("shell", ["printf '<%s>\\n' \"$1\"", "sh", "{}"]),
    ("shell", ["sh -c 'printf \"<%s>\\n\" \"$1\"' sh {}"]),
    ("bare", ["/bin/sh", "-o", "errexit", "-uc", "printf '<%s>\\n' {}"]),
    ("bare", ["printf", "<%s>\\n", "{}"])])
def test_a_line_arrives_as_it_is(node, job, words):
    p = each(node, job, *words)
    assert (p.returncode, p.stdout.decode().splitlines()) == (0, [f"<{x}>" for x in LINES]), p


@pytest.mark.parametrize("script", ["echo $(({} + 0))", "cat <<E\n{}\nE",
                                    "timeout 5 sh -c 'echo {}'", 'sh -ec "echo {}"'])
def test_where_no_quoting_holds_only_plain_lines_pass(node, script):
    assert each(node, "shell", script, lines=["7"]).stdout == b"7\n"
    p = each(node, "shell", script, lines=["7", "$(echo 8)"])
    assert (p.returncode, p.stdout) == (2, b"") and b"pass it as an argument" in p.stderr


def test_a_script_for_the_entrypoint_of_an_image(node):
    put_job(node, "unknown", {"image": IMAGE})
    p = each(node, "unknown", "echo {}")
    assert (p.returncode, p.stdout) == (2, b"") and b"a shell may execute the line" in p.stderr
