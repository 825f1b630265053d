"""A Dunlin process and its configuration."""

import contextlib
import http.client
import os
import pathlib
import signal
import socket
import subprocess
import time
from collections.abc import Mapping

from .mqtt import HOST, Failure

# Each listener assigns its connections to the workers in turn. The pair has its own, so its two clients get one each.
CONFIG = """\
workers = 2
data_dir = "{directory}/data"
access.allow_anonymous = true
admin.address = "{host}:{admin_port}"
logging.connections = false
listeners = [
    {{ name = "load", address = "{host}:{port}" }},
    {{ name = "pair", address = "{host}:{pair_port}" }},
    {{ name = "probe", address = "{host}:{probe_port}" }},
    {{ name = "local", address = "unix:{directory}/socket" }},
]
"""

SETTINGS = {
    "limits.handshakes_per_second": '"unlimited"',
    "limits.memory": '"unlimited"',
    "limits.retained_bytes": '"unlimited"',
    "limits.retained_messages": '"unlimited"',
    "limits.sessions": '"unlimited"',
}


def free_ports(count: int) -> list[int]:
    with contextlib.ExitStack() as stack:
        sockets = [stack.enter_context(socket.create_server((HOST, 0))) for _ in range(count)]
        return [it.getsockname()[1] for it in sockets]


class Broker:
    """A broker in `directory`. `files` maps settings such as `access.acl_file` to the text of their file."""

    def __init__(
        self, binary: pathlib.Path, directory: pathlib.Path, settings: Mapping[str, str], files: Mapping[str, str]
    ) -> None:
        self.binary, self.directory, self.log = binary, directory, directory / "log"
        self.port, self.pair_port, self.probe_port, self.admin_port = free_ports(4)
        self.child: subprocess.Popen[bytes] | None = None
        self.files = files
        keys = SETTINGS | dict(settings) | {key: f'"{directory / key}"' for key in files}
        lines = "".join(f"{key} = {value}\n" for key, value in keys.items())
        (directory / "dunlin.toml").write_text(CONFIG.format(host=HOST, **vars(self)) + lines)

    def start(self, timeout: float) -> bool:
        """Starts the broker with its original files. Returns whether it is ready within `timeout` seconds."""
        self.write_files(self.files)
        with open(self.log, "wb") as log:
            command = [str(self.binary), "serve", "--config", str(self.directory / "dunlin.toml")]
            self.child = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        deadline = time.monotonic() + timeout
        while b"ready for clients" not in (text := self.log.read_bytes()):
            if self.child.poll() is not None:
                raise Failure(f"the broker exited: {text[-2000:].decode(errors='replace')}")
            if time.monotonic() > deadline:
                return False
            time.sleep(0.01)
        return True

    def stop(self, number: signal.Signals = signal.SIGKILL) -> None:
        if self.child:
            self.child.send_signal(number)
            self.child.wait()
            self.child = None

    def write_files(self, files: Mapping[str, str]) -> None:
        for key, text in files.items():
            (self.directory / "next").write_text(text)
            (self.directory / "next").replace(self.directory / key)

    def reload(self) -> None:
        """Sends SIGHUP, and waits until the reload is complete."""
        assert self.child
        with open(self.log, "rb") as log:
            log.seek(0, os.SEEK_END)
            os.kill(self.child.pid, signal.SIGHUP)
            text = b""
            while b"configuration reloaded" not in (text := text + log.read()):
                if b"reload refused" in text:
                    raise Failure(text.decode(errors="replace"))
                time.sleep(0.002)

    def get(self, path: str) -> bytes:
        with contextlib.closing(http.client.HTTPConnection(HOST, self.admin_port)) as connection:
            connection.request("GET", path)
            response = connection.getresponse()
            if response.status != 200:
                raise Failure(f"{path}: status {response.status}")
            return response.read()

    def metric(self, name: str) -> int:
        lines = (line.split() for line in self.get("/metrics").decode().splitlines())
        return next(int(float(line[1])) for line in lines if line[:1] == [f"dunlin_{name}"])

    def resident_mib(self) -> int:
        assert self.child
        pages = int(pathlib.Path(f"/proc/{self.child.pid}/statm").read_text().split()[1])
        return pages * os.sysconf("SC_PAGE_SIZE") >> 20
