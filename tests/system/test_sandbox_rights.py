"""What root in a job may do, and what it reaches with that: nothing of the host, of its sandbox's
init, or of other runs. With `sandbox.strict` it may do nothing that root is for."""
import os
import pathlib
import shutil
import struct
import time

import pytest

import patience
import sandbox_client as sc
from test_sandbox import DRIVER, check_probe, fill, run, sh

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="the launcher needs root")

TWELVE = "00000000800425fb"
SECRETS = {"password": b"open sesame"}


def mark(path, caps, effective):
    """A file capability, as the unpacker leaves it: it counts in the storage ids' namespace."""
    value = struct.pack("<6I", 0x03000000 | effective, caps & 0xffffffff, 0, caps >> 32, 0,
                        sc.UID_BASE)
    os.setxattr(path, "security.capability", value)


def fill_marked(root):
    fill(root)
    for name, mode in (("as-root", 0o4755), ("net-raw", 0o755), ("ipc-lock", 0o755),
                       ("ipc-lock-may", 0o755)):
        shutil.copy(root / "bin/probe_rights", root / "bin" / name)
        (root / "bin" / name).chmod(mode)
    (root / "closed").mkdir(mode=0o700)


@pytest.fixture(scope="module", params=["usual", "strict"])
def mode(request):
    return request.param


@pytest.fixture(scope="module", params=["prepared", "built"])
def box(request, mode):
    b = sc.Launcher(DRIVER, sandbox__strict="yes" if mode == "strict" else "no",
                    **({} if request.param == "prepared" else {"sandbox__prepared": "none"}))
    b.prepares = request.param == "prepared"
    b.image = [b.layer(fill_marked)]
    top = b.data / "layers" / b.image[0].hex() / "bin"
    mark(top / "net-raw", 1 << 13, 1)
    mark(top / "ipc-lock", 1 << 13 | 1 << 14, 1)
    mark(top / "ipc-lock-may", 1 << 13 | 1 << 14, 0)
    yield b
    b.close()


@pytest.mark.parametrize("user", ["", "app"])
@pytest.mark.parametrize("probe, least", [("probe_rights", 30), ("probe_calls", 100),
                                          ("probe_view", 119)])
def test_probes(box, mode, probe, least, user):
    if probe == "probe_rights":
        check_probe(box, probe, least, mode, user, secrets=SECRETS)
    elif mode == "strict":  # the other mode is test_sandbox.py's
        check_probe(box, probe, least, mode, user)


def test_ids_differ_between_live_sandboxes(box):
    """R30: two live jobs have no id in common."""
    a = box.run(box.image, ["sleep", "30"])
    b = box.run(box.image, ["sleep", "30"])
    maps = []
    for r in (a, b):
        started = box.wait_started(r)
        pid = started["pid"]
        job = int(pathlib.Path(f"/proc/{pid}/task/{pid}/children").read_text().split()[0])
        maps.append(pathlib.Path(f"/proc/{job}/uid_map").read_text().split())
        init = dict(x.split(":\t", 1) for x in pathlib.Path(f"/proc/{pid}/status").read_text()
                    .splitlines() if ":\t" in x)
        assert init["CapPrm"] == init["CapInh"] == f"{0:016x}"
        assert init["Seccomp"] == "2" and init["NoNewPrivs"] == "1"
        assert init["Uid"].split() == [str(sc.UID_BASE + 65533 - started["slot"])] * 4
        assert os.readlink(f"/proc/{pid}/ns/user") == os.readlink("/proc/self/ns/user")
    assert maps[0] != maps[1]
    for r in (a, b):
        box.send(sc.encode(sc.STOP, r, 1))
        box.wait_ended(r)


def test_set_uid_programs(box, mode):
    """A user becomes root of the job, with what that has, and no more."""
    def who(program):
        end, out, _ = run(box, program, "who", user="app")
        return end["exit_code"], out.decode().split()
    usual = mode == "usual"
    assert who("probe_rights") == (0, ["1000", "1000", "0" * 16])
    assert who("as-root") == (0, ["1000", "0", TWELVE] if usual else ["1000", "1000", "0" * 16])
    assert who("net-raw") == (0, ["1000", "1000", f"{1 << 13 if usual else 0:016x}"])
    assert who("ipc-lock-may") == (0, ["1000", "1000", "0" * 16])
    assert who("ipc-lock")[0] == (126 if usual else 0)  # Docker's answer, too: more than there is


def test_root_sets_up_and_steps_down(box, mode):
    """As the entrypoints of databases do; they read their password before or after that."""
    end, out, log = sh(box, "mkdir -p /data/db && chown -R app:app /data && chmod 700 /data && "
                            "exec start-stop-daemon -S -c app -x /bin/sh -- -c 'id -u; "
                            "echo x > /data/db/x; cat /run/agent/secrets/password'",
                       secrets=SECRETS)
    if mode == "usual":
        assert (end["exit_code"], out) == (0, b"1000\nopen sesame"), log
    else:
        assert end["exit_code"] != 0 and b"Operation not permitted" in log


def test_secrets_of_a_user(box, mode):
    _, out, log = sh(box, "cat /run/agent/secrets/password; stat -c ' %a %U' "
                          "/run/agent/secrets/password", user="app", secrets=SECRETS)
    assert out == b"open sesame 400 app\n", log


def test_a_working_directory_that_only_root_may_enter(box):
    end, out, _ = sh(box, "pwd; ls || echo closed", user="app", workdir="/closed")
    assert (end["exit_code"], out) == (0, b"/closed\nclosed\n"), end


def test_a_payload_stays_as_it_is(box):
    """A large one is a file of the launcher's: the next attempt has the same bytes."""
    data = os.urandom(300000)
    script = ("f=/run/agent/payload; chown app $f; chmod 777 $f; (echo x > $f); (echo x >> $f); "
              "md5sum < $f; rm -f $f; echo other > $f; true")
    r = sc.new_ulid()
    outs = []
    for attempt in (1, 2):
        box.run(box.image, ["sh", "-c", script], run=r, attempt=attempt, stdin=data)
        assert box.wait_ended(r)["exit_code"] == 0
        outs.append(box.output(r, attempt))
        assert (box.data / "spool" / sc.ulid_text(r)).read_bytes() == data
    assert outs[0] == outs[1] and outs[0].endswith(b"  -\n")


def test_an_order_beside_full_queues(box):
    """A job fills the queues of eight ids: all together have no more than one, and STOP arrives."""
    r = box.run(box.image, ["probe_abuse", "signals", "8"], grace_ms=500)
    box.wait_started(r)
    end = patience.clock() + 20
    while not box.output(r):
        assert patience.clock() < end, box.log_of(r)
        time.sleep(0.02)
    assert int(box.output(r).split()[1]) <= 16384 + 16
    box.send(sc.encode(sc.STOP, r, 1))
    e = box.wait_ended(r, 10)
    assert e["reason"] == "stopped" and "not accept" not in e["text"], e


def test_an_id_that_no_slot_has(box):
    end, _, _ = run(box, "true", user="1000650000")
    assert (end["reason"], end["exit_code"]) == ("setup", 125)
    assert "user 1000650000" in end["text"] and "0 to 65535" in end["text"], end["text"]
