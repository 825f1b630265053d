"""Counts the instructions and system calls of a broker with Callgrind.

The counts depend less on other load on the machine than times do. The broker runs many times slower, so it forms
larger batches at a fixed rate than it normally does.
"""

import ctypes
import functools
import itertools
import json
import struct

from ..brokers import Broker
from ..processes import Failure, output
from ..report import Report

# Fields of the report, and their names in tables.
FIGURES = {"instructions": "instructions/msg", "system_calls": "syscalls/1000 msg"}
# Part of the warning of Valgrind 3.19, which Debian 12 has, for the call in which the bare router waits.
NO_EPOLL_PWAIT2 = b"-linux syscall: 441"


def count(broker: Broker, dunlin: str, arguments: list[str], seconds: float) -> Report:
    """Returns the FIGURES, or the reason why this Valgrind cannot run the broker."""
    try:
        return profile_runs(broker, dunlin, arguments, seconds)
    except Failure:
        if NO_EPOLL_PWAIT2 not in broker.log.read_bytes():
            raise
        return {"skipped": "this Valgrind lacks epoll_pwait2; put a newer one, such as 3.27, first in PATH"}


def profile_runs(broker: Broker, dunlin: str, arguments: list[str], seconds: float) -> Report:
    """Starts the broker, and returns the difference between a short and a long run, which leaves out the connects."""
    disable_pr_get_auxv()
    profile = broker.directory / "callgrind"
    callgrind = ["valgrind", "--tool=callgrind", "--collect-systime=yes", f"--callgrind-out-file={profile}"]
    callgrind.append("--compress-strings=no")
    broker.command = [*broker.prefix, *callgrind, *broker.command[len(broker.prefix) :]]
    runs = []
    with broker:
        broker.wait_until_listening()
        # The first run includes the start of the broker.
        for number, duration in enumerate([seconds, seconds, 5 * seconds], 1):
            report = json.loads(output(*broker.load_command(dunlin, [*arguments, f"--seconds={duration}"])))
            output("vgdb", f"--pid={broker.child.pid}", "dump")
            lines = profile.with_suffix(f".{number}").read_text(errors="replace").splitlines()
            totals = next(line for line in lines if line.startswith("totals:")).split()
            runs.append((report["sent"], int(totals[1]), int(totals[2]) - clock_reads(lines)))
    messages, instructions, calls = (long - short for short, long in zip(runs[1], runs[2], strict=True))
    if messages <= 0:
        raise Failure("the runs are too short for Callgrind: raise --seconds")
    return {"instructions": instructions / messages, "system_calls": 1000 * calls / messages}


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
