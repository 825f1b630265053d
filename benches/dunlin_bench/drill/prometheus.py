"""A Prometheus that scrapes the nodes, and the alerts that it fires."""

import json
import os
import pathlib
import shutil
import urllib.parse
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple, Self

from ..brokers import ADMIN_TOKEN, Dunlin
from ..processes import HOST, ROOT, Failure, Process, free_port, http

SEARCH_PATH = f"{ROOT}/target/clients/prometheus/usr/bin:{os.environ['PATH']}"
SCRAPE_SECONDS = 15


class Alert(NamedTuple):
    name: str
    kind: str
    subject: str

    @classmethod
    def from_labels(cls, labels: Mapping[str, str]) -> Self:
        return cls(labels["alertname"], labels.get("kind", ""), labels.get("subject", labels.get("instance", "")))

    def __str__(self) -> str:
        return f"{self.kind or self.name} {self.subject}".rstrip()


class Prometheus(Process):
    def __init__(self, directory: pathlib.Path, nodes: Sequence[Dunlin], rules: str) -> None:
        program = shutil.which("prometheus", path=SEARCH_PATH)
        if program is None:
            raise Failure("Prometheus is not installed: run .ci/setup")
        self.port = free_port()
        job = {
            "job_name": "dunlin",
            "scrape_interval": f"{SCRAPE_SECONDS}s",
            "authorization": {"credentials": ADMIN_TOKEN},
            "static_configs": [{"targets": [f"{HOST}:{node.admin_port}" for node in nodes]}],
        }
        config = directory / "prometheus.yaml"
        config.write_text(json.dumps({"rule_files": [rules], "scrape_configs": [job]}))
        options = [f"--config.file={config}", f"--storage.tsdb.path={directory / 'prometheus'}"]
        super().__init__([program, *options, f"--web.listen-address={HOST}:{self.port}"], directory / "prometheus.log")

    def query(self, expression: str) -> list[Any]:
        form = urllib.parse.urlencode({"query": expression}).encode()
        return list(json.loads(http(self.port, "/api/v1/query", form))["data"]["result"])

    def firing(self) -> list[Alert]:
        return [Alert.from_labels(series["metric"]) for series in self.query('ALERTS{alertstate="firing"}')]

    def history(self) -> dict[Alert, float]:
        """Returns all alerts that have fired, each with the Unix time when it first did."""
        found = self.query('ALERTS{alertstate="firing"}[1d]')
        starts = [(series["values"][0][0], Alert.from_labels(series["metric"])) for series in found]
        history: dict[Alert, float] = {}
        for start, alert in sorted(starts):
            history.setdefault(alert, start)
        return history
