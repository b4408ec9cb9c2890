"""Images with this machine's Java, Node.js or Python, and a program for each that holds its whole
payload in memory and prints the payload's size. Where a runtime is missing, Unavailable says so."""
import pathlib
import subprocess
import tempfile

from lambda_images import PYTHON, libraries, need, python_layer, run
from npm_packages import find_node

HOLD_JAVA = """public class Hold {
    public static void main(String[] args) throws Exception {
        byte[][] held = new byte[args.length > 0 ? Integer.parseInt(args[0]) * 16 : 0][];
        for (int i = 0; i < held.length; i++) held[i] = new byte[65536];
        System.out.println(System.in.readAllBytes().length);
    }
}"""


def tar_of(files, *more):
    return subprocess.run(["tar", "-chP", "--hard-dereference", "--transform=s,^/,,",
                           *sorted(map(str, files)), *more], capture_output=True, check=True).stdout


def java():
    """An argument of the command is so many MiB that the program holds beside its payload."""
    jdk = need("javac").parents[1]
    program = jdk / "bin/java"
    files = {program, jdk / "lib/modules", jdk / "lib/jvm.cfg", *jdk.glob("lib/*.so"),
             *jdk.glob("lib/server/*"), *libraries(program, jdk / "lib/server/libjvm.so")}
    with tempfile.TemporaryDirectory() as scratch:
        pathlib.Path(scratch, "Hold.java").write_text(HOLD_JAVA, encoding="ascii")
        run(jdk / "bin/javac", "Hold.java", cwd=scratch)
        tar = tar_of({pathlib.Path(f).absolute() for f in files if ".." not in str(f)},
                     "-C", scratch, "Hold.class")
    return tar, [str(program), "-cp", "/", "Hold"]


def node():
    program = find_node()
    return tar_of({program, *libraries(program)}), [
        str(program), "-e", "console.log(require('fs').readFileSync(0).toString('latin1').length)"]


def python():
    return python_layer(), [PYTHON, "-S", "-c",
                            "import sys; print(len(sys.stdin.buffer.read().decode('latin1')))"]
