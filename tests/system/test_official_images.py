"""Images as people have them run unchanged: servers whose entrypoint works as root, gives files
away and steps down; what CI scripts do as root; runtimes that size themselves by their limits."""
import io
import os
import tarfile

import pytest

import debian_image
import official_images
from conftest import Node

# The first test on a machine also makes the file system, of 600 MB.
pytestmark = [pytest.mark.slow, pytest.mark.timeout(1200),
              pytest.mark.skipif(not os.environ.get("SLOW"), reason="SLOW=1: takes minutes")]


@pytest.fixture(scope="module")
def official(nothing_left):
    node = Node().start()
    try:
        official_images.push(node)
    except debian_image.Unavailable as e:
        pytest.skip(str(e))
    else:
        yield node
    finally:
        node.close()


def run(node, image, *args, options=(), stdin=b""):
    """stdout and stderr of one run, which succeeds."""
    p = node.cli("submit", "--wait", "--retries", "0", "--timeout", "2m", *options,
                 f"official/base:{image}", "--", *args, stdin=stdin, check=False)
    assert p.returncode == 0, (p.returncode, p.stdout[-2000:].decode(), p.stderr[-4000:].decode())
    return p.stdout.decode(), p.stderr.decode()


def sh(node, script, *options, image="debian", stdin=b""):
    return run(node, image, "sh", "-ec", script, options=options, stdin=stdin)[0]


def ask(node, image, signal, question, *command, options=()):
    """The answer of a server that was started by the image's entrypoint; it ends well."""
    entrypoint = official_images.CONFIGS[image].get("Entrypoint", [])
    return run(node, image, signal, question, *entrypoint, *command,
               options=["--entrypoint", "ask", *options])[0]


def test_postgres(official):
    """root, chown, gosu, initdb; its data directory is a volume that the image does not have."""
    got = ask(official, "postgres", "INT",
              "PGPASSWORD=secret psql -h 127.0.0.1 -U postgres -Atc "
              "\"select 6*7, pg_read_file('/proc/self/loginuid') is not null\" || exit 1;"
              "stat -c %U:%a $PGDATA",
              "postgres", options=["-e", "POSTGRES_PASSWORD=secret", "-m", "1GiB"])
    assert got.split() == ["42|t", "postgres:700"]


def test_libpq_takes_its_password_from_a_secret(official):
    """Without the file, or with one that others may read, psql asks for a password."""
    official.cli("secret", "set", "pgpass", stdin=b"*:*:*:postgres:secret\n")
    job = {"name": "psql", "image": "official/base:postgres", "entrypoint": ["ask"],
           "command": ["INT", "psql -w -h 127.0.0.1 -U postgres -Atc 'select 6*7'",
                       "postgres-entrypoint", "postgres"], "memory": "1GiB", "timeout": "1m",
           "env": {"POSTGRES_PASSWORD": "secret"}, "secrets": {"pgpass": {"at": "~/.pgpass"}}}
    assert official.http("PUT", "/v1/jobs/psql", job).status in (200, 201)
    p = official.cli("submit", "psql", "--wait")
    assert p.stdout.split() == [b"42"] and b"password file" not in p.stderr


def test_mariadb(official):
    got = ask(official, "mariadb", "TERM",
              "mariadb -u root -N -e 'select 6*7' && ps -o user= -C mariadbd",
              "mariadbd", options=["-m", "1GiB"])
    assert got.split() == ["42", "mysql"]


def test_nginx(official):
    """As packaged: a master that is root, workers that are not, port 80."""
    got = ask(official, "nginx", "QUIT",
              "python3 -c \"import urllib.request as u;"
              "print(u.urlopen('http://localhost/').read().decode())\" | grep -o '<h1>.*</h1>' &&"
              "ps -o user= -C nginx | sort -u", "nginx", "-g", "daemon off;")
    assert got == "<h1>Welcome to nginx!</h1>\nroot\nwww-data\n"


def test_redis(official):
    got = ask(official, "redis", "TERM",
              "redis-cli set answer 42 && redis-cli get answer && redis-cli save &&"
              "stat -c %U dump.rdb", "redis-server")
    assert got.split() == ["OK", "42", "OK", "redis"]


def test_apt_installs_a_package_that_makes_a_user(official):
    got = sh(official, "apt-get -q update >&2; apt-get -qy install greeter >&2;"
                       "stat -c %U:%G:%a /var/lib/greeter; dpkg-query -Wf '${Status}' greeter")
    assert got == "greeter:greeter:750\ninstall ok installed"


def test_users(official):
    """useradd, chpasswd, su, sudo by root and by a user."""
    got = sh(official, "useradd -m -G staff bob; echo bob:secret | chpasswd; stat -c %U /home/bob;"
                       "su bob -c 'id -un'; sudo -u bob id -un; su - bob -c 'sudo -n id -un'")
    assert got.split() == ["bob", "bob", "bob", "root"]


def test_tar_of_somebody_elses_files(official):
    """They keep their owners, and a mode that keeps others out."""
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w") as t:
        for name, uid, mode in (("src", 1000, 0o700), ("src/a", 1000, 0o600),
                                ("src/b", 2000, 0o640)):
            info = tarfile.TarInfo(name)
            info.uid = info.gid = uid
            info.mode = mode
            if name == "src":
                info.type = tarfile.DIRTYPE
            else:
                info.size = 2
            t.addfile(info, None if name == "src" else io.BytesIO(b"x\n"))
    got = sh(official, "cd /tmp; tar -xf -; stat -c %n:%u:%g:%a src src/*; cat src/a",
             stdin=out.getvalue())
    assert got.split() == ["src:1000:1000:700", "src/a:1000:1000:600", "src/b:2000:2000:640", "x"]


def test_cron(official):
    """A user's own table: cron becomes that user."""
    got = sh(official, "useradd -m bob; echo '@reboot id -un >/tmp/who' | crontab -u bob -;"
                       "cron; until [ -s /tmp/who ]; do sleep 0.1; done; stat -c %U /tmp/who;"
                       "cat /tmp/who")
    assert got.split() == ["bob", "bob"]


def test_java_sees_its_memory(official):
    """A quarter of 512 MiB is the heap."""
    got = sh(official, "java -XX:+PrintFlagsFinal -version 2>/dev/null |"
                       "awk '$2 == \"MaxHeapSize\" { print $4 / 1048576 }'", "-m", "512MiB")
    assert 120 <= float(got) <= 130


def test_node_sees_its_memory(official):
    """The heap's limit goes by 512 MiB, and two gigabytes of garbage are no reason to end."""
    got = run(official, "debian", "node", "-e",
              "let n = 0; for (let i = 0; i < 200000; i++) n += new Array(1250).fill(i).length;"
              "console.log(n, v8.getHeapStatistics().heap_size_limit / 1048576)",
              options=["-m", "512MiB"])[0].split()
    assert got[0] == "250000000"
    assert 200 <= float(got[1]) <= 300


def test_numpy(official):
    got = run(official, "debian", "python3", "-c",
              "import numpy as n; a = n.arange(1e6).reshape(1000, 1000) + 1e6 * n.eye(1000);"
              "print(round(float(n.linalg.solve(a, a @ n.ones(1000)).sum())))")[0]
    assert got == "1000\n"


def test_tini(official):
    """It is process 1, as it wants to be, and so has nothing to warn of."""
    got = run(official, "tini", "sh", "-c", "echo hello; cat /proc/1/comm")
    assert got == ("hello\ntini\n", "")


def test_s6(official):
    assert run(official, "s6")[0] == "a service below s6-svscan\n"


def test_a_clean_program_with_address_sanitizer(official):
    """Its search for leaks traces the program itself."""
    assert run(official, "debian", "clean") == ("clean\n", "")
