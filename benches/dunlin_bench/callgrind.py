"""Counts the instructions and system calls of a broker with Valgrind's Callgrind."""

import ctypes
import functools
import itertools
import os
import shutil
import struct
from typing import NamedTuple

from .brokers import Broker
from .processes import ROOT, Failure, output

# .ci/setup installs a Valgrind that knows `epoll_pwait2`, in which the minimal router waits.
SEARCH_PATH = f"{ROOT}/target/clients/valgrind/bin:{os.environ['PATH']}"


class Counts(NamedTuple):
    instructions: int
    system_calls: int


class Callgrind:
    """Changes the command of a broker that is not started yet, so that it runs under Callgrind."""

    def __init__(self, broker: Broker) -> None:
        self.broker, self.profile, self.dumps = broker, broker.directory / "callgrind", 0
        disable_pr_get_auxv()
        options = ["--collect-systime=yes", "--compress-strings=no", f"--callgrind-out-file={self.profile}"]
        # Without instrumentation, the broker compiles its plugins about ten times as fast.
        options.append("--instr-atstart=no")
        start = len(broker.prefix)
        broker.command[start:start] = [find("valgrind"), "--tool=callgrind", *options]

    def start_counting(self) -> None:
        output(find("vgdb"), f"--pid={self.broker.child.pid}", "instrumentation", "on")

    def take_counts(self) -> Counts:
        """Returns the counts of all threads since the previous call, or since `start_counting`."""
        output(find("vgdb"), f"--pid={self.broker.child.pid}", "dump")
        self.dumps += 1
        lines = self.profile.with_suffix(f".{self.dumps}").read_text(errors="replace").splitlines()
        totals = next(line for line in lines if line.startswith("totals:")).split()
        return Counts(int(totals[1]), int(totals[2]) - clock_reads(lines))


def find(program: str) -> str:
    if path := shutil.which(program, path=SEARCH_PATH):
        return path
    raise Failure(f"{program} was not found: install Valgrind, or run .ci/setup")


def clock_reads(profile: list[str]) -> int:
    """Returns the number of calls of `clock_gettime`, which is only a system call under Valgrind."""
    pairs = itertools.pairwise(profile)
    calls = (line for function, line in pairs if function.startswith("cfn=clock_gettime"))
    return sum(int(line.removeprefix("calls=").split()[0]) for line in calls)


@functools.cache
def disable_pr_get_auxv() -> None:
    """Makes `prctl(PR_GET_AUXV)` fail in this process and its children, as before Linux 6.4.

    Valgrind doesn't emulate the call, so rustix would get the address of an unmapped vDSO, and crash.
    """
    get_auxv, set_no_new_privileges, set_seccomp, filter_mode = 0x41555856, 38, 22, 2
    instructions = [
        (0x20, 0, 0, 16),  # Load the first argument.
        (0x15, 0, 1, get_auxv),  # Skip the next instruction unless it is equal.
        (0x06, 0, 0, 0x0005_0016),  # Return EINVAL.
        (0x06, 0, 0, 0x7FFF_0000),  # Allow the call.
    ]
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *fields) for fields in instructions))
    program = struct.pack("HP", len(instructions), ctypes.addressof(code))
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.prctl(set_no_new_privileges, 1, 0, 0, 0) or libc.prctl(set_seccomp, filter_mode, program, 0, 0):
        raise OSError(ctypes.get_errno(), "cannot install a seccomp filter")
