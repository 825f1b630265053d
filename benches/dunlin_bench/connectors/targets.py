"""The systems that connectors write to: their servers, their connectors' settings, and their contents."""

import abc
import contextlib
import json
import pathlib
import re
import signal
import subprocess
import time
import urllib.parse
from typing import Any, ClassVar

from ..processes import HOST, ROOT, TIMEOUT, Process, free_port, http, output

# MQTT topics with the value that was stored for each.
Values = list[tuple[str, bytes | None]]


class Target(Process, abc.ABC):
    """A running server. A `name` is that of a Kafka topic, a table or a measurement."""

    name: ClassVar[str]
    plugin: ClassVar[str]
    # Meaning of the order of `ids`.
    order: ClassVar[str]
    # Documented reason for a failed run of `faults`.
    caveat: ClassVar[str] = ""
    # Columns of `payloads`: the source of a value, and the part of a record that stores it.
    places: ClassVar[list[tuple[str, str]]]

    def __init__(self, directory: pathlib.Path, *arguments: str) -> None:
        self.port = free_port()
        self.address = f"{HOST}:{self.port}"
        script = ROOT / ".ci" / "servers" / self.name
        super().__init__([str(script), str(directory / "server"), str(self.port), *arguments], directory / "server.log")

    def wait_until_ready(self) -> None:
        self.wait_until(f"{self.name} is ready", self.is_ready)

    def grants(self) -> dict[str, object]:
        return {"tcp": [self.address], "random": True}

    def writer(self, name: str) -> list[str]:
        """Returns a command that stores lines of a topic, a tab and a payload, or an empty list if there is none."""
        return []

    @abc.abstractmethod
    def is_ready(self) -> bool: ...

    @abc.abstractmethod
    def names(self) -> list[str]:
        """Returns the names of everything that the server stores, including those of tags and fields."""

    @abc.abstractmethod
    def create_for_readings(self, name: str) -> dict[str, object]:
        """Prepares the server for JSON messages with an ID, and returns the `config` of the connector."""

    @abc.abstractmethod
    def ids(self, name: str) -> list[int]: ...

    @abc.abstractmethod
    def create_for_values(self, name: str, template: str, part: str) -> dict[str, object]:
        """Prepares the server for the values of a template, and returns the `config` of the connector."""

    @abc.abstractmethod
    def values(self, name: str, part: str) -> Values: ...


def succeeds(*command: str) -> bool:
    return subprocess.run(command, capture_output=True, timeout=TIMEOUT, check=False).returncode == 0


class Kafka(Target):
    name, plugin, order = "kafka", "kafka", "by offset"
    places: ClassVar = [("payload", "value"), ("json", "value"), ("json", "header")]

    def __init__(self, directory: pathlib.Path) -> None:
        super().__init__(directory, str(free_port()))
        self.kcat = ["kcat", "-b", self.address]

    def is_ready(self) -> bool:
        return succeeds(*self.kcat, "-L", "-m", "2")

    def names(self) -> list[str]:
        return [it["topic"] for it in json.loads(output(*self.kcat, "-L", "-J"))["topics"]]

    def create_for_readings(self, name: str) -> dict[str, object]:
        self.wait_until("the topic exists", lambda: b"leader 1" in output(*self.kcat, "-L", "-m", "60", "-t", name))
        return {"brokers": [self.address], "topic": name, "compression": "lz4"}

    def writer(self, name: str) -> list[str]:
        settings = ["-X", "acks=all", "-X", "enable.idempotence=true", "-X", "linger.ms=20", "-z", "lz4"]
        return [*self.kcat, "-P", "-t", name, "-K", "\t", *settings]

    def consume(self, name: str, layout: str) -> bytes:
        return output(
            *self.kcat, "-C", "-t", name, "-o", "beginning", "-e", "-q", "-X", "check.crcs=true", "-f", layout
        )

    def ids(self, name: str) -> list[int]:
        return [int(it) for it in re.findall(rb'\{"id": *(\d+),', self.consume(name, "%s"))]

    def create_for_values(self, name: str, template: str, part: str) -> dict[str, object]:
        settings = {"value": template} if part == "value" else {"value": "-", "headers": {"text": template}}
        return self.create_for_readings(name) | settings

    def values(self, name: str, part: str) -> Values:
        # kcat prints headers only up to a NUL byte, except in its JSON output.
        if part == "header":
            lines = output(*self.kcat, "-C", "-t", name, "-o", "beginning", "-e", "-q", "-J").splitlines()
            records = [json.loads(it.decode(errors="surrogateescape")) for it in lines]
            return [
                (it["key"], value.encode(errors="surrogateescape")) for it in records for value in it["headers"][1::2]
            ]
        data, values = self.consume(name, "%k %S %s"), Values()
        while data:
            key, size, data = data.split(b" ", 2)
            length = max(int(size), 0)
            values.append((key.decode(), data[:length] if int(size) >= 0 else None))
            data = data[length:]
        return values


class Postgres(Target):
    name, plugin, order = "postgres", "postgres", "by identity column"
    places: ClassVar = [("payload", "bytea"), ("payload", "text"), ("json", "text")]

    def __init__(self, directory: pathlib.Path) -> None:
        super().__init__(directory)
        self.psql = [
            "psql",
            "-XqAt",
            "-v",
            "ON_ERROR_STOP=1",
            f"postgresql://dunlin:dunlin@{self.address}/dunlin?sslmode=disable",
        ]

    def __exit__(self, *_: object) -> None:
        # Unlike SIGKILL, an immediate shutdown releases the shared memory.
        self.child.send_signal(signal.SIGQUIT)
        with contextlib.suppress(subprocess.TimeoutExpired):
            self.child.wait(10)
        self.kill()

    def query(self, statement: str) -> list[str]:
        return output(*self.psql, "-c", statement).decode().splitlines()

    def is_ready(self) -> bool:
        return succeeds(*self.psql, "-c", "SELECT 1")

    def names(self) -> list[str]:
        return self.query("SELECT tablename FROM pg_tables")

    def create_for_readings(self, name: str) -> dict[str, object]:
        return self.create_for_values(name, "{payload}", "text")

    def writer(self, name: str) -> list[str]:
        return [*self.psql, "-c", f"COPY {name} (topic, payload) FROM STDIN"]

    def ids(self, name: str) -> list[int]:
        return [int(it) for it in self.query(f"SELECT substr(payload, 7, 9) FROM {name} ORDER BY number")]

    def create_for_values(self, name: str, template: str, part: str) -> dict[str, object]:
        self.query(f"CREATE TABLE {name} (number bigint GENERATED ALWAYS AS IDENTITY, topic text, payload {part})")
        statement = f"INSERT INTO {name} (topic, payload) VALUES ({{topic}}, {template})"
        login = {"user": "dunlin", "password": "dunlin", "database": "dunlin"}
        return {"hosts": [self.address], "tls": False, "statement": statement, **login}

    def values(self, name: str, part: str) -> Values:
        data = "payload" if part == "bytea" else "convert_to(payload, 'UTF8')"
        rows = [
            it.rsplit("|", 1) for it in self.query(f"SELECT topic, coalesce(encode({data}, 'hex'), 'null') FROM {name}")
        ]
        return [(topic, None if value == "null" else bytes.fromhex(value)) for topic, value in rows]


class LineProtocol(Target):
    plugin, order = "influx", "by timestamp; the server doesn't keep the order of arrival"
    places: ClassVar = [("payload", "field"), ("json", "field"), ("json", "tag")]

    def grants(self) -> dict[str, object]:
        return {"http": [f"http://{self.address}"]}

    def is_ready(self) -> bool:
        return http(self.port, "/ping", timeout=10) is not None

    def create_for_readings(self, name: str) -> dict[str, object]:
        return {"url": f"http://{self.address}", "database": "mqtt", "measurement": name}

    def create_for_values(self, name: str, template: str, part: str) -> dict[str, object]:
        if part == "field":
            return self.create_for_readings(name) | {"fields": {"text": template}, "types": {"text": "string"}}
        return self.create_for_readings(name) | {
            "fields": {"qos": "{qos}"},
            "tags": {"topic": "{topic}", "text": template},
        }


class InfluxDb(LineProtocol):
    name = "influxdb"

    def query(self, statement: str) -> list[Any]:
        """Returns the rows of all series in the result."""
        form = urllib.parse.urlencode({"db": "mqtt", "epoch": "ns", "chunked": "true", "q": statement})
        chunks = (json.loads(it)["results"][0] for it in http(self.port, "/query", form.encode()).splitlines())
        return [row for chunk in chunks for series in chunk.get("series", []) for row in series["values"]]

    def names(self) -> list[str]:
        return [row[0] for it in ("MEASUREMENTS", "TAG KEYS", "FIELD KEYS") for row in self.query(f"SHOW {it}")]

    def create_for_readings(self, name: str) -> dict[str, object]:
        self.query("CREATE DATABASE mqtt")
        return super().create_for_readings(name)

    def ids(self, name: str) -> list[int]:
        return [int(row[1]) for row in self.query(f"SELECT id FROM {name}")]

    def values(self, name: str, part: str) -> Values:
        rows = self.query(f"SELECT topic, text, qos FROM {name}")
        return [(topic, None if text is None else text.encode()) for _, topic, text, _ in rows]


class VictoriaMetrics(LineProtocol):
    name = "victoria-metrics"
    caveat = (
        "VictoriaMetrics answers before it has stored the data, and stores retries again (see the manual)."
    )

    def export(self, pattern: str) -> list[Any]:
        http(self.port, "/internal/force_flush")
        # New series can take another second to become visible.
        time.sleep(2)
        form = urllib.parse.urlencode({"match[]": f'{{__name__=~"{pattern}"}}'})
        return [json.loads(it) for it in http(self.port, "/api/v1/export", form.encode()).splitlines()]

    def names(self) -> list[str]:
        return [name for it in self.export(".+") for name in (it["metric"]["__name__"], *it["metric"])]

    def ids(self, name: str) -> list[int]:
        samples = (sample for it in self.export(f"{name}_id") for sample in zip(it["timestamps"], it["values"]))
        return [int(value) for _, value in sorted(samples)]

    def values(self, name: str, part: str) -> Values:
        values = Values()
        for series in self.export(f"{name}_.+"):
            labels = series["metric"]
            texts = [f"{it:g}" if part == "field" else labels.get("text") for it in series["values"]]
            values += [(labels.get("topic", ""), None if it is None else it.encode()) for it in texts]
        return values


TARGETS: dict[str, type[Target]] = {
    "kafka": Kafka,
    "postgres": Postgres,
    "influxdb": InfluxDb,
    "victoria-metrics": VictoriaMetrics,
}
