"""The output of a load generator that runs with --samples."""

import json
import os
import select

from .processes import Failure, Process
from .report import Report


class Reports:
    """Reads the lines of the load generator as they are printed."""

    def __init__(self, load: Process) -> None:
        self.load, self.unread = load, b""

    def next(self, seconds: float, event: str) -> Report:
        assert self.load.child.stdout
        pipe = self.load.child.stdout.fileno()
        while b"\n" not in self.unread:
            if not select.select([pipe], [], [], seconds)[0]:
                raise Failure(f"{event} took more than {seconds:g} s")
            if not (data := os.read(pipe, 1 << 16)):
                raise Failure(f"{event} failed: {self.load.log.read_text().strip()}")
            self.unread += data
        line, _, self.unread = self.unread.partition(b"\n")
        return dict(json.loads(line))
