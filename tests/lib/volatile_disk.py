#!/usr/bin/env python3
"""A disk that loses at a power cut what was not flushed: root only, with FUSE and a loop device.

    volatile_disk.py MOUNTPOINT IMAGE LOG POSITION

A file system with one file, `disk`, on which a loop device stands. What the loop device writes goes
into memory and, in order, into LOG, flushes (its barriers) too: so every moment of a run of a node
can be had again as the disk that a power cut would have left there. POSITION is 8 bytes that are
mapped: how long LOG is. As a module: Disk.

Prints "ready" when it is mounted; unmounts and ends with SIGTERM.
"""
import ctypes
import mmap
import os
import pathlib
import shutil
import signal
import struct
import subprocess
import sys
import threading
import time

sys.path.insert(0, os.path.dirname(os.path.abspath(__file__)))
import patience  # noqa: E402
import resctrl_fs as fuse  # noqa: E402

FSYNC = 20
FILE = 2  # its node id
HEAD = struct.Struct("<QI")  # offset, length of what follows
FLUSHED = HEAD.pack(2**64 - 1, 0)
SECTOR = 512


class Server:
    """Answers the kernel; one file, no other name."""

    def __init__(self, fd, content, log, position):
        self.fd, self.content, self.log, self.position = fd, content, log, position

    def attr(self, node):
        mode = 0o100600 if node == FILE else 0o40755
        size = len(self.content) if node == FILE else 0
        return struct.pack("<6Q10I", node, size, size // 512, 0, 0, 0, 0, 0, 0, mode, 1, 0, 0, 0,
                           4096, 0)

    def keep(self, *parts):
        """Before it is answered, so that who was told of it finds it here."""
        self.log.write(b"".join(parts))
        self.log.flush()
        self.position[:8] = struct.pack("<Q", self.log.tell())

    def answer(self, op, node, body):
        if op == fuse.INIT:
            return struct.pack("<IIIIHHIIHHI7I", 7, 31, 65536, 0, 12, 10, fuse.MAX_WRITE, 1, 16, 0,
                               0, *[0] * 7)
        if op == fuse.LOOKUP:
            if body.split(b"\0", 1)[0] != b"disk":
                raise FileNotFoundError(2, "")
            return struct.pack("<QQQQII", FILE, 0, 0, 0, 0, 0) + self.attr(FILE)
        if op in (fuse.GETATTR, fuse.SETATTR):
            return struct.pack("<QII", 0, 0, 0) + self.attr(node)
        if op in (fuse.OPEN, fuse.OPENDIR):
            return struct.pack("<QII", 0, fuse.DIRECT_IO, 0)
        if op == fuse.READ:
            _, offset, size = struct.unpack_from("<QQI", body)
            return bytes(self.content[offset:offset + size])
        if op == fuse.WRITE:
            _, offset, size = struct.unpack_from("<QQI", body)
            data = body[40:40 + size]
            self.content[offset:offset + size] = data
            self.keep(HEAD.pack(offset, size), data)
            return struct.pack("<II", size, 0)
        if op == FSYNC:
            self.keep(FLUSHED)
            return b""
        if op == fuse.STATFS:
            return struct.pack("<5Q4I6I", 0, 0, 0, 0, 0, 4096, 255, 4096, 0, *[0] * 6)
        if op in (fuse.RELEASE, fuse.RELEASEDIR, fuse.FLUSH, fuse.ACCESS):
            return b""
        raise OSError(38, "")  # ENOSYS

    def serve(self):
        while True:
            try:
                request = os.read(self.fd, fuse.MAX_WRITE + 4096)
            except OSError as e:
                if e.errno in (2, 4, 11):  # ENOENT, EINTR, EAGAIN
                    continue
                return  # unmounted
            _, op, unique, node, _, _, _, _ = struct.unpack_from("<IIQQIIII", request)
            if op in (fuse.FORGET, fuse.BATCH_FORGET, fuse.INTERRUPT):
                continue
            try:
                number, out = 0, self.answer(op, node, request[40:])
            except OSError as e:
                number, out = e.errno, b""
            try:
                os.write(self.fd, struct.pack("<IiQ", 16 + len(out), -number, unique) + out)
            except FileNotFoundError:  # the caller was killed meanwhile
                pass


def serve(mountpoint, make_server):
    """Mounts the file system and answers, until SIGTERM."""
    fd = os.open("/dev/fuse", os.O_RDWR | os.O_CLOEXEC)
    options = f"fd={fd},rootmode=40000,user_id=0,group_id=0"
    if fuse.libc.mount(b"volatile", os.fsencode(mountpoint), b"fuse", 6, options.encode()) != 0:
        sys.exit(f"volatile_disk: mount: {os.strerror(ctypes.get_errno())}")
    server = threading.Thread(daemon=True, target=make_server(fd).serve)

    def end(*_):
        fuse.libc.umount2(os.fsencode(mountpoint), 2)
        os._exit(0)
    signal.signal(signal.SIGTERM, end)
    server.start()
    print("ready", flush=True)
    server.join()
    fuse.libc.umount2(os.fsencode(mountpoint), 2)


def main():
    mountpoint, image, log, position = sys.argv[1:]
    with open(position, "r+b") as f:
        mapped = mmap.mmap(f.fileno(), 8)
    with open(image, "rb") as f:  # private: the image stays as it is
        content = mmap.mmap(f.fileno(), 0, mmap.MAP_PRIVATE, mmap.PROT_READ | mmap.PROT_WRITE)
    serve(mountpoint, lambda fd: Server(fd, content, open(log, "ab"), mapped))


def unmount(place, seconds=20):
    """What was killed may hold it for a moment yet."""
    end = patience.clock() + seconds
    while subprocess.run(["umount", place], capture_output=True).returncode != 0:
        assert patience.clock() < end, f"{place} is in use"
        time.sleep(0.05)


def run(*args):
    return subprocess.run([str(a) for a in args], check=True, capture_output=True, text=True).stdout


def possible():
    return os.path.exists("/dev/fuse") and os.path.exists("/dev/loop-control") and \
        shutil.which("mkfs.ext4") is not None


class Disk:
    """ext4 on such a disk, mounted at `place`; and each disk that a cut would have left."""

    def __init__(self, directory, place, mib=1024, options="noauto_da_alloc"):
        self.dir, self.place = pathlib.Path(directory), pathlib.Path(place)
        self.options = options
        self.empty, self.log = self.dir / "empty", self.dir / "log"
        self.server, self.loop, self.cuts = None, None, 0
        with open(self.empty, "wb") as f:
            f.truncate(mib << 20)
        run("mkfs.ext4", "-q", "-F", "-E", "lazy_itable_init=0,lazy_journal_init=0,nodiscard",
            "-J", "size=8", self.empty)
        (self.dir / "position").write_bytes(bytes(8))
        with open(self.dir / "position", "r+b") as f:
            self.mapped = mmap.mmap(f.fileno(), 8)
        (self.dir / "fuse").mkdir()
        self.place.mkdir(exist_ok=True)

    def start(self):
        self.server = subprocess.Popen(
            [sys.executable, __file__, self.dir / "fuse", self.empty, self.log,
             self.dir / "position"], stdout=subprocess.PIPE, text=True)
        line = self.server.stdout.readline()
        if line != "ready\n":
            raise RuntimeError(f"the disk says {line!r}")
        self.loop = run("losetup", "--find", "--show", self.dir / "fuse" / "disk").strip()
        run("mount", "-t", "ext4", "-o", self.options, self.loop, self.place)

    def position(self):
        return struct.unpack("<Q", self.mapped[:8])[0]

    def stop(self):
        """Of the disk that writes its log; nobody may use it any more."""
        if os.path.ismount(self.place):
            unmount(self.place)
        if self.loop is not None:
            run("losetup", "--detach", self.loop)
            self.loop = None
        if self.server is not None:
            self.server.terminate()
            self.server.wait(10)
            self.server = None

    def entries(self, end):
        """(offset, data) or, for a flush, None; up to the position."""
        with open(self.log, "rb") as f:
            while f.tell() < end:
                head = f.read(HEAD.size)
                offset, n = HEAD.unpack(head)
                yield None if head == FLUSHED else (offset, f.read(n))

    def cut(self, position, chance, keep):
        """Mounts what a power cut at that position leaves. All before the last flush is there; of
        each write after it, with the chance of `keep`, all, or else a part or nothing."""
        self.cuts += 1
        image = self.dir / f"cut-{self.cuts}"
        run("cp", "--sparse=always", self.empty, image)
        loose = []
        with open(image, "r+b", buffering=0) as f:
            for entry in self.entries(position):
                if entry is not None:
                    loose.append(entry)
                    continue
                for offset, data in loose:
                    os.pwrite(f.fileno(), data, offset)
                loose = []
            for offset, data in loose:
                if chance.random() >= keep:
                    data = data[:chance.randrange(len(data) // SECTOR + 1) * SECTOR] \
                        if keep > 0 else b""
                os.pwrite(f.fileno(), data, offset)
        run("mount", "-t", "ext4", "-o", f"loop,{self.options}", image, self.place)
        image.unlink()  # the loop device keeps it, for as long as it is mounted anywhere
        return len(loose)

    def remove_cut(self):
        unmount(self.place)

    def close(self):
        while subprocess.run(["umount", self.place], capture_output=True).returncode == 0:
            pass
        self.stop()
        for file in (self.log, self.empty):
            file.unlink(missing_ok=True)


if __name__ == "__main__":
    main()
