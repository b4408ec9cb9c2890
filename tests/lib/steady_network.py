#!/usr/bin/env python3
"""Starts a program that does not hear of changes to this machine's interfaces:

    steady_network.py PROGRAM [ARG]...

Chromium aborts its requests, also those to loopback, when an address comes or goes, and other
tests make interfaces at any time. Without a netlink socket for routes it takes the network as
steady."""
import ctypes
import errno
import os
import socket
import sys

ALLOW, ERRNO, EQUAL = 0x7fff0000, 0x00050000, 4


class Comparison(ctypes.Structure):
    _fields_ = [("argument", ctypes.c_uint), ("how", ctypes.c_int), ("value", ctypes.c_uint64),
                ("unused", ctypes.c_uint64)]


def main():
    seccomp = ctypes.CDLL("libseccomp.so.2")
    seccomp.seccomp_init.restype = ctypes.c_void_p
    rules = ctypes.c_void_p(seccomp.seccomp_init(ALLOW))
    routes = (Comparison * 2)((0, EQUAL, socket.AF_NETLINK), (2, EQUAL, socket.NETLINK_ROUTE))
    call = seccomp.seccomp_syscall_resolve_name(b"socket")
    rc = seccomp.seccomp_rule_add_array(rules, ERRNO | errno.EAFNOSUPPORT, call, 2, routes) or \
        seccomp.seccomp_load(rules)
    if rc != 0:
        sys.exit(f"steady_network: load the filter: {os.strerror(-rc)}")
    os.execvp(sys.argv[1], sys.argv[1:])


main()
