"""What the programmable workers do. A payload is a JSON object whose members are orders:

    lines, tag, to   it prints "TAG 0" to "TAG lines-1" on stdout, or on stderr
    pause            it waits until the test ends the pause (faults.go_on)
    sleep, spin      it sleeps, or uses the processor, for so many seconds
    allocate, borrow it takes so many MiB and keeps them, or gives them back
    crash, exit      it dies of SIGSEGV, or leaves with this code
    throw, type      it fails with this message and errorType; fail_on: only on that node
    bytes, echo      its answer is so many bytes, or the payload itself
    later            a thread pauses and then follows these orders, while the worker is idle
    read             its answer has the text of this file
    leave            it leaves this name in /tmp
    fill, files      it leaves so many MiB in the folder `into` (/tmp), or so many empty files
    preallocate      it reserves so many MiB there, from a thread
    threads          it leaves so many threads; these four fail as `throw` does at a limit
    exit_when_full   at such a limit it exits instead
    careless         at such a limit it goes on without a word
    tidy             at such a limit it logs, removes its file, and fails ("throw") or goes on
    deaf             it ignores SIGTERM from now on

Without bytes and echo the answer says what the worker knows. handler.js and handler.cpp follow the
same orders as far as tests give them. INIT in the environment holds orders for the start."""
import json
import os
import signal
import sys
import threading
import time

kept = []
state = {"count": 0, "last": None}


class Failure(Exception):
    """Its arguments are errorType and errorMessage."""

    def document(self):
        return json.dumps({"errorType": self.args[0], "errorMessage": self.args[1]}).encode()


def parse(payload):
    try:
        orders = json.loads(payload.decode())
    except ValueError:
        return {}
    return orders if isinstance(orders, dict) else {}


def pause():
    os.system("exec sleep 86399")


def preallocate(name, size):
    with open(name, "ab") as f:
        thread = threading.Thread(target=os.posix_fallocate, args=(f.fileno(), 0, size))
        thread.start()
        thread.join()
    if os.path.getsize(name) < size:
        raise OSError("cannot preallocate")


def use_up(orders):
    name = f"{orders.get('into', '/tmp')}/left-{state['count']}"
    try:
        for _ in range(orders.get("fill", 0)):
            with open(name, "ab", buffering=0) as f:
                f.write(b"f" * (1 << 19))
                f.write(b"f" * (1 << 19))
        if "preallocate" in orders:
            preallocate(name, orders["preallocate"] << 20)
        for n in range(orders.get("files", 0)):
            os.close(os.open(f"{name}-{n}", os.O_CREAT))
        for _ in range(orders.get("threads", 0)):
            threading.Thread(target=threading.Event().wait, daemon=True).start()
    except (OSError, RuntimeError) as e:
        if orders.get("exit_when_full"):
            os._exit(1)
        if orders.get("careless"):
            return
        if orders.get("tidy"):
            print("cannot write", file=sys.stderr, flush=True)
            time.sleep(0.5)  # for the sandbox's init on a busy machine
            os.unlink(name)
            if orders["tidy"] == "throw":
                raise Failure("Error", "cannot write") from None
            return
        raise Failure(type(e).__name__, str(e)) from None


def follow(orders):
    stream = getattr(sys, orders.get("to", "stdout"))
    for n in range(orders.get("lines", 0)):
        stream.write(f"{orders.get('tag', 'line')} {n}\n")
        stream.flush()
    if orders.get("deaf"):
        signal.signal(signal.SIGTERM, signal.SIG_IGN)
    if orders.get("pause"):
        pause()
    time.sleep(orders.get("sleep", 0))
    until = time.process_time() + orders.get("spin", 0)
    while time.process_time() < until:
        pass
    kept.append(b"k" * (orders.get("allocate", 0) << 20))
    len(b"b" * (orders.get("borrow", 0) << 20))
    use_up(orders)
    if orders.get("crash"):
        os.kill(os.getpid(), signal.SIGSEGV)
    if "exit" in orders:
        os._exit(orders["exit"])
    if "later" in orders:
        threading.Thread(target=lambda: (pause(), follow(orders["later"]))).start()
    if "throw" in orders and orders.get("fail_on") in (None, os.environ.get("AGENT_NODE")):
        raise Failure(orders.get("type", "Error"), orders["throw"])


def start():
    print("init", flush=True)
    follow(parse(os.environb.get(b"INIT", b"")))


def answer(payload, **known):
    """Follows the payload's orders, and returns the answer's bytes."""
    orders = parse(payload)
    state["count"] += 1
    count, last, state["last"] = state["count"], state["last"], payload[:200].decode("latin-1")
    follow(orders)
    if "bytes" in orders:
        return b"x" * orders["bytes"]
    if orders.get("echo") or os.environ.get("ECHO"):
        return payload
    if "read" in orders:
        with open(orders["read"]) as f:
            known["read"] = f.read()
    files = sorted(os.listdir("/tmp"))
    if "leave" in orders:
        os.mkdir("/tmp/" + orders["leave"])
    return json.dumps({"count": count, "last": last, "n": orders.get("n"), "files": files,
                       "env": dict(os.environ), **known}).encode()
