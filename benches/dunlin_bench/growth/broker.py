"""The broker of a stage."""

import os
import pathlib
import signal
import time
from collections.abc import Mapping

from ..brokers import Dunlin, Settings, unlimited
from ..processes import HOST, Failure, free_port

LIMITS = unlimited("handshakes_per_second", "memory", "retained_bytes", "retained_messages", "sessions")


class Broker(Dunlin):
    """`files` maps settings such as `access.acl_file` to the text of their file."""

    http_timeout = None
    is_running = False

    def __init__(self, binary: str, directory: pathlib.Path, settings: Settings, files: Mapping[str, str]) -> None:
        # Each listener assigns its connections to the workers in turn. The pair has its own, so its two clients get
        # one each.
        self.files, self.ports = files, {name: free_port() for name in ("load", "pair", "probe")}
        listeners = [{"name": name, "address": f"{HOST}:{port}"} for name, port in self.ports.items()]
        listeners.append({"name": "local", "address": f"unix:{directory}/socket"})
        keys = {"workers": 2, "logging.connections": False, "listeners": listeners, **LIMITS, **settings}
        super().__init__(binary, directory, keys | {key: directory / key for key in files}, port=self.ports["load"])

    def starts_within(self, seconds: float) -> bool:
        """Starts the broker with its original files. Returns whether it is ready in time."""
        self.write_files(self.files)
        self.log.write_bytes(b"")
        self.start()
        self.is_running, deadline = True, time.monotonic() + seconds
        while b"ready for clients" not in self.log.read_bytes():
            if self.exit_status() is not None:
                raise self.failure("the broker exited")
            if time.monotonic() > deadline:
                return False
            time.sleep(0.01)
        return True

    def kill(self) -> None:
        if self.is_running:
            super().kill()
            self.is_running = False

    def write_files(self, files: Mapping[str, str]) -> None:
        for key, text in files.items():
            (self.directory / "next").write_text(text)
            (self.directory / "next").replace(self.directory / key)

    def reload(self) -> None:
        """Sends SIGHUP, and waits until the reload is complete."""
        with open(self.log, "rb") as log:
            log.seek(0, os.SEEK_END)
            os.kill(self.child.pid, signal.SIGHUP)
            text = b""
            while b"configuration reloaded" not in (text := text + log.read()):
                if b"reload refused" in text:
                    raise Failure(text.decode(errors="replace"))
                time.sleep(0.002)

    def resident_mib(self) -> int:
        pages = int(pathlib.Path(f"/proc/{self.child.pid}/statm").read_text().split()[1])
        return pages * os.sysconf("SC_PAGE_SIZE") >> 20
