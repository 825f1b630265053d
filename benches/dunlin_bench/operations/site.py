"""A broker with many objects, and the operations on it."""

import contextlib
import json
import os
import pathlib
import shlex
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection

from .. import mqtt
from ..brokers import ADMIN_TOKEN, PASSWORD, Dunlin, private_file, unlimited
from ..processes import HOST, TIMEOUT, Failure, cpu_nanoseconds, free_port
from ..scale.devices import password_hash

API = "/api/v1/"
BACKLOGS = ("api", "cli")
# An operator can have 10,000 bans, and the operations add some.
MAX_BANS = 9_990
MESSAGES_IN_FLIGHT = 1000
SETTLE_SECONDS = 0.02


class Site(Dunlin):
    # Time in seconds after which a command or request is ended.
    cap: float | None = None

    def __init__(self, binary: str, directory: pathlib.Path) -> None:
        # Nothing listens on this port, so the webhooks keep their messages.
        url = f"http://{HOST}:{free_port()}/"
        settings = {
            "logging.connections": False,
            "webhooks": [{"name": name, "url": url, "topics": ["jobs/#"]} for name in BACKLOGS],
            **unlimited("memory", "retained_bytes", "retained_messages", "sessions"),
        }
        super().__init__(binary, directory, settings)
        self.binary = binary

    def run(self, line: str) -> None:
        """Runs a line of the list, and fails unless it succeeds."""
        first, _, rest = line.partition(" ")
        if line == "stop":
            self.stop()
        elif line == "dunlin serve":
            self.start()
            self.wait_until_ready()
        elif first == "dunlin":
            self.run_command(shlex.split(rest))
        else:
            path, _, body = rest.partition(" ")
            self.request(first, path, body)

    def run_command(self, arguments: list[str]) -> None:
        done = subprocess.run(
            [self.binary, *arguments],
            cwd=self.directory,
            env=os.environ | {"DUNLIN_CONFIG": "dunlin.toml"},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.PIPE,
            text=True,
            timeout=self.cap,
            check=False,
        )
        if done.returncode:
            raise Failure(f"exit code {done.returncode}: {done.stderr.strip()}")

    def request(self, method: str, path: str, body: str = "") -> None:
        """Reads the whole response, or the header of one that never ends."""
        headers = {"authorization": f"Bearer {ADMIN_TOKEN}", "content-type": "application/json"}
        with contextlib.closing(HTTPConnection(HOST, self.admin_port, self.cap)) as connection:
            connection.request(method, API + path, body or None, headers)
            response = connection.getresponse()
            is_stream = response.headers.get_content_type() == "text/event-stream"
            content = b"" if is_stream else response.read()
        if response.status >= 300:
            raise Failure(f"status {response.status}: {content.decode()}")

    def settle(self) -> int:
        """Waits until the broker uses less than a tenth of a CPU. Returns its CPU time, or 0 if it is stopped."""
        if self.exit_status() is not None:
            return 0
        deadline = time.monotonic() + TIMEOUT
        while time.monotonic() < deadline:
            before = cpu_nanoseconds(self.child.pid)
            time.sleep(SETTLE_SECONDS)
            if cpu_nanoseconds(self.child.pid) - before < SETTLE_SECONDS * 1e9 / 10:
                return before
        raise self.failure("the broker stays busy")

    def fill(self, size: int) -> None:
        self.add_devices(size)
        self.add_backlogs(size)
        bans = (json.dumps({"kind": "client", "value": f"banned-{number}"}) for number in range(min(size, MAX_BANS)))
        with ThreadPoolExecutor(8) as pool:
            list(pool.map(lambda ban: self.request("POST", "bans", ban), bans))
        private_file(self.directory / "managed.toml", '[[tenants]]\nname = "applied"\n')

    def add_devices(self, size: int) -> None:
        """Gives each device a user, a persistent session with a filter, and a retained message."""
        users = [(f"user-{number}", password_hash(f"{PASSWORD}{number}"), number % 100) for number in range(size)]
        rows = "".join(f"{name},{hashed},{site}\n" for name, hashed, site in users)
        private_file(self.directory / "users.csv", f"name,password_hash,site\n{rows}")
        private_file(self.directory / "passwords", "".join(f"{name}:{hashed}\n" for name, hashed, _ in users))
        private_file(self.directory / "tenth.csv", "name\n" + "".join(f"{name}\n" for name, *_ in users[4::10]))
        self.run("dunlin users import users.csv")
        login = ["--username=user-", f"--password={PASSWORD}", "--numbered-users"]
        self.run_command(self.load_command(self.binary, ["devices", f"--count={size}", "--concurrent=500", *login])[1:])

    def add_backlogs(self, size: int) -> None:
        """Stores the same messages in two offline sessions, two queues, two streams and two webhooks."""
        for name in BACKLOGS:
            self.run(f"dunlin queues add {name} --topic jobs/#")
            self.run(f"dunlin streams add {name} --topic jobs/#")
            with PersistentClient(self.port, name, timeout=TIMEOUT) as client:
                client.subscribe("jobs/#", qos=1)
        with mqtt.Client(self.port, "publisher", timeout=TIMEOUT) as publisher:
            for first in range(0, size, MESSAGES_IN_FLIGHT):
                numbers = range(min(size - first, MESSAGES_IN_FLIGHT))
                publisher.send(b"".join(mqtt.publish(f"jobs/{number}", b"21.5", number + 1) for number in numbers))
                for _ in numbers:
                    publisher.expect_accepted()


class PersistentClient(mqtt.Client):
    expiry = mqtt.FOREVER
