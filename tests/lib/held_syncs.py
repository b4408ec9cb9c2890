"""Holds back syncfs(2) of a program and of all its children, until the test lets the call go on.

    with HeldSyncs() as syncs:
        syncs.behind(box.start)     what this function starts is behind the filter
        call = syncs.next()         waits for a call, which has done nothing so far
        syncs.answer(call)          the kernel goes on with the call; or answer(call, errno.EIO)
"""
import concurrent.futures
import ctypes
import fcntl
import os
import struct

import patience
from old_kernel import (ALLOW, CONTINUE, EQUAL, LOAD, NEW_LISTENER, NOTIFY, NUMBER, RECEIVE, RETURN,
                        SECCOMP, SEND, SET_FILTER)

SYNCFS = 306


def install():
    code = [(LOAD, 0, 0, NUMBER), (EQUAL, 0, 1, SYNCFS), (RETURN, 0, 0, NOTIFY),
            (RETURN, 0, 0, ALLOW)]
    text = ctypes.create_string_buffer(b"".join(struct.pack("=HBBI", *x) for x in code))
    program = ctypes.create_string_buffer(struct.pack("@HP", len(code), ctypes.addressof(text)))
    fd = ctypes.CDLL(None, use_errno=True).syscall(SECCOMP, SET_FILTER, NEW_LISTENER, program)
    if fd < 0:
        raise OSError(ctypes.get_errno(), "install the filter")
    return fd


class HeldSyncs:
    """The filter belongs to one thread. After the end every call fails with ENOSYS."""

    def __enter__(self):
        self.thread = concurrent.futures.ThreadPoolExecutor(1)
        self.listener = self.behind(install)
        return self

    def __exit__(self, *_):
        os.close(self.listener)
        self.thread.shutdown()

    def behind(self, function):
        return self.thread.submit(function).result()

    def next(self, seconds=20):
        """(the call's number, the caller's pid)"""
        end = patience.clock() + seconds
        while not patience.is_readable(self.listener, 0.1):
            assert patience.clock() < end, "no process calls syncfs"
        request = bytearray(80)
        fcntl.ioctl(self.listener, RECEIVE, request)
        return struct.unpack_from("=QI", request)

    def answer(self, call, error=0):
        fcntl.ioctl(self.listener, SEND,
                    struct.pack("=QqiI", call[0], 0, -error, 0 if error else CONTINUE))

    def answer_waiting(self):
        """Lets calls go on until none has come for a moment."""
        while patience.is_readable(self.listener, 0.1):
            self.answer(self.next())
