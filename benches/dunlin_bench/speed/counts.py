"""Counts the instructions and system calls per message of a scenario.

The counts depend less on other load on the machine than times do. The broker runs many times slower, so it forms
larger batches at a fixed rate than it normally does.
"""

import json

from ..brokers import Broker
from ..callgrind import Callgrind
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
        if not broker.log.exists() or NO_EPOLL_PWAIT2 not in broker.log.read_bytes():
            raise
        return {"skipped": "this Valgrind lacks epoll_pwait2; .ci/setup installs a newer one with micromamba"}


def profile_runs(broker: Broker, dunlin: str, arguments: list[str], seconds: float) -> Report:
    """Starts the broker, and returns the difference between a short and a long run, which leaves out the connects."""
    callgrind = Callgrind(broker)
    runs = []
    with broker:
        broker.wait_until_listening()
        callgrind.start_counting()
        # The first run includes the rest of the start of the broker.
        for duration in (seconds, seconds, 5 * seconds):
            report = json.loads(output(*broker.load_command(dunlin, [*arguments, f"--seconds={duration}"])))
            runs.append((report["sent"], *callgrind.take_counts()))
    messages, instructions, calls = (long - short for short, long in zip(runs[1], runs[2], strict=True))
    if messages <= 0:
        raise Failure("the runs are too short for Callgrind: raise --seconds")
    return {"instructions": instructions / messages, "system_calls": 1000 * calls / messages}
