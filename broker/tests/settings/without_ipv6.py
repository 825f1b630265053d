"""Runs a program that cannot create IPv6 sockets, like on a machine with the kernel parameter ipv6.disable=1."""

import ctypes
import os
import struct
import sys

SOCKET = {"x86_64": 41, "aarch64": 198}[os.uname().machine]
LOAD, JUMP_IF_EQUAL, RETURN = 0x20, 0x15, 0x06
RULES = [
    (LOAD, 0, 0, 0),
    (JUMP_IF_EQUAL, 0, 3, SOCKET),
    # First argument of the system call: AF_INET6.
    (LOAD, 0, 0, 16),
    (JUMP_IF_EQUAL, 0, 1, 10),
    # Returns the error EAFNOSUPPORT.
    (RETURN, 0, 0, 0x00050000 | 97),
    (RETURN, 0, 0, 0x7FFF0000),
]

rules = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *rule) for rule in RULES))
filter = struct.pack("HP", len(RULES), ctypes.addressof(rules))
libc = ctypes.CDLL(None, use_errno=True)
NO_NEW_PRIVILEGES, SECCOMP, FILTER = 38, 22, 2
assert libc.prctl(NO_NEW_PRIVILEGES, 1, 0, 0, 0) == 0
assert libc.prctl(SECCOMP, FILTER, filter, 0, 0) == 0, os.strerror(ctypes.get_errno())
os.execv(sys.argv[1], sys.argv[1:])
