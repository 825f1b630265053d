"""Tests of the Grafana dashboard in the Helm chart with Prometheus."""

import functools
import json
import re
import subprocess
import sys
import time
import urllib.parse
import urllib.request
from pathlib import Path

import yaml

from chart import CHART, NAMESPACE

PROMETHEUS = Path(sys.executable).parents[2] / "prometheus/usr/bin"


def queries():
    """Returns the titles and queries of all dashboard panels."""
    dashboard = json.loads((CHART / "files/dashboard.json").read_text())
    for panel in dashboard["panels"]:
        for target in panel["targets"]:
            text = target["expr"].replace("$namespace", NAMESPACE).replace("$pod", ".+")
            yield panel["title"], text.replace("$__rate_interval", "10s")


def missing_metrics(pods, numbers, token):
    """Returns the metrics that alerts or dashboard use, and that none of the pods provides."""
    known = set()
    for number in numbers:
        _, scraped = pods.get(number, "/metrics", token)
        known.update(re.findall(r"^# TYPE (\S+)", scraped, re.MULTILINE))
    asked = (CHART / "files/alerts.yaml").read_text() + "".join(text for _, text in queries())
    return set(re.findall(r"\b(dunlin_\w+?)(?:_bucket)?(?=\{)", asked)) - known


def scrape(pods, numbers, token):
    """Tests that all dashboard queries return data after Prometheus has scraped the pods."""
    # Only one node has the metrics of a queue or stream, and none while it moves. New ones move to even out the load.
    missing = functools.partial(missing_metrics, pods, numbers, token)
    pods.until(lambda: not missing(), lambda: f"no pod has the metrics {sorted(missing())}")
    targets = [
        {"targets": [pods.at(n, 9883)], "labels": {"namespace": NAMESPACE, "pod": f"dunlin-{n}"}} for n in numbers
    ]
    job = {"job_name": "dunlin", "authorization": {"credentials": token}, "static_configs": targets}
    home = pods.directory / "prometheus"
    home.mkdir()
    (home / "prometheus.yml").write_text(yaml.safe_dump({"global": {"scrape_interval": "1s"}, "scrape_configs": [job]}))
    address = pods.at(200, 9090)
    options = ["--config.file=prometheus.yml", "--storage.tsdb.path=data", f"--web.listen-address={address}"]
    with open(home / "log", "w") as log:
        process = subprocess.Popen([PROMETHEUS / "prometheus", *options], cwd=home, stdout=log, stderr=log)
    try:
        for title, expression in queries():
            query = urllib.parse.urlencode({"query": expression})
            pods.until(lambda: answer(address, query), lambda: f"{title}: no data for {expression}\n{(home / 'log').read_text()}")
    finally:
        process.kill()
        process.wait()


def answer(address, query):
    try:
        with urllib.request.urlopen(f"http://{address}/api/v1/query?{query}", timeout=5) as reply:
            return json.load(reply)["data"]["result"]
    except OSError:
        time.sleep(0.1)  # Prometheus is still starting.
        return None
