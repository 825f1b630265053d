"""Tests of the Grafana dashboard in the Helm chart. Prometheus evaluates its queries, and Grafana does not run."""

import functools
import itertools
import json
import re
import subprocess
import sys
import tempfile
import time
import urllib.parse
import urllib.request
from pathlib import Path
from typing import Any

import yaml  # type: ignore[import-untyped]
from chart import CHART, NAMESPACE, run
from dashboard_values import METRICS, NOW, PANELS

PROMETHEUS = Path(sys.executable).parents[2] / "prometheus/usr/bin"
DASHBOARD = json.loads((CHART / "files/dashboard.json").read_text())
# Metrics and panels that have no data in a healthy cluster.
FAILURE_METRICS = {"dunlin_alarm", "dunlin_failover_instance_up"}
FAILURE_PANELS = {"Active alarms", "Failover instances", "Failover instances: clients"}

type Labels = dict[str, str]
# Labels that Prometheus adds to the series of each node.
type Targets = dict[str, Labels]


def dashboard() -> None:
    """Tests the layout, and the values of all panels with and without Kubernetes, beside other clusters."""
    check_layout()
    plain = cluster(1, "dunlin")
    # A PodMonitor gives each release its own job. With other kinds of discovery, all pods share one.
    shared = cluster(2, "pods", NAMESPACE, "dunlin")
    others = [
        cluster(3, "staging"),
        cluster(4, "pods", NAMESPACE, "dunlin-2"),
        cluster(5, "pods", "staging", "dunlin"),
        cluster(6, "scraped-twice", NAMESPACE, "dunlin"),
    ]
    tests = []
    for own, release in [(plain, ""), (shared, "dunlin")]:
        rest = [targets for targets in [plain, shared, *others] if targets is not own]
        known = [labels for targets in [own, *rest] for labels in targets.values()]
        chosen = {"job": own["a"]["job"], "namespace": NAMESPACE, "release": release}
        inputs = series(own, 1) + [one for targets in rest for one in series(targets, 100)]
        checks = all_panels(own, variables(known, chosen))
        # Selecting a node includes its failover instance.
        label = "pod" if release else "instance"
        [clients] = panel("Clients")["targets"]
        only_b = variables(known, chosen | {label: own["b"][label]})
        checks.append(check(interpolate(clients["expr"], only_b), [({}, 6)]))
        tests.append({"interval": "5m", "input_series": inputs, "promql_expr_test": checks})
    with tempfile.TemporaryDirectory() as directory:
        (Path(directory) / "tests.json").write_text(json.dumps({"evaluation_interval": "5m", "tests": tests}))
        run(PROMETHEUS / "promtool", "test", "rules", "tests.json", cwd=directory)


def scrape(pods: Any, numbers: list[int], token: str) -> None:
    """Tests that the dashboard's queries return data after Prometheus has scraped the pods."""
    # Only one node has the metrics of a queue or stream, and none while it moves. New ones move to even out the load.
    missing = functools.partial(missing_metrics, pods, numbers, token)
    pods.until(lambda: not missing(), lambda: f"no pod has the metrics {sorted(missing())}")
    known = [{"job": "dunlin", "instance": pods.at(n, 9883), "namespace": NAMESPACE, "pod": f"dunlin-{n}"} for n in numbers]
    targets = [{"targets": [labels["instance"]], "labels": labels} for labels in known]
    job = {"job_name": "dunlin", "authorization": {"credentials": token}, "static_configs": targets}
    home = pods.directory / "prometheus"
    home.mkdir()
    (home / "prometheus.yml").write_text(yaml.safe_dump({"global": {"scrape_interval": "1s"}, "scrape_configs": [job]}))
    address = pods.at(200, 9090)
    options = ["--config.file=prometheus.yml", "--storage.tsdb.path=data", f"--web.listen-address={address}"]
    with open(home / "log", "w") as log:
        process = subprocess.Popen([PROMETHEUS / "prometheus", *options], cwd=home, stdout=log, stderr=log)
    values = variables(known, {}) | {"__rate_interval": "10s"}

    def await_data(expression: str) -> None:
        pods.until(lambda: answer(address, expression), lambda: f"no data for {expression}\n{(home / 'log').read_text()}")

    try:
        for title in PANELS.keys() - FAILURE_PANELS:
            for target in panel(title)["targets"]:
                await_data(interpolate(target["expr"], values))
    finally:
        process.kill()
        process.wait()


def check_layout() -> None:
    """Checks that panels have their own IDs, and fit into the grid without overlaps."""
    panels = DASHBOARD["panels"]
    assert len({panel["id"] for panel in panels}) == len(panels), "panels with the same ID"
    taken: set[tuple[int, int]] = set()
    for panel in panels:
        x, y, width, height = (panel["gridPos"][key] for key in "xywh")
        cells = set(itertools.product(range(x, x + width), range(y, y + height)))
        assert x + width <= 24 and not cells & taken, f"{panel['title']} doesn't fit"
        taken |= cells


def cluster(network: int, job: str, namespace: str = "", release: str = "") -> Targets:
    """Returns the targets of the nodes a and b, which are pods if they have a release."""
    targets = {}
    for number, node in enumerate("ab"):
        targets[node] = {"job": job, "instance": f"10.0.{network}.{number}:9883"}
        if release:
            targets[node] |= {"namespace": namespace, "pod": f"{release}-{number}"}
    return targets


def series(targets: Targets, factor: int) -> list[dict[str, str]]:
    """Returns the input for promtool with the metrics of a cluster, multiplied by a factor."""
    inputs = []
    for names, samples in METRICS:
        for name, (node, labels, value) in itertools.product(names.split(), samples):
            is_counter = name.endswith(("_total", "_bucket"))
            values = f"0+{value * factor * 300}" if is_counter else f"{value * factor}"
            inputs.append({"series": f"dunlin_{name}{selector(targets[node] | labels)}", "values": f"{values}x{NOW // 5}"})
    return inputs


def variables(targets: list[Labels], chosen: Labels) -> Labels:
    """Resolves the dashboard's variables like Grafana. A variable without options is empty, whatever was chosen."""
    values = {"__rate_interval": "20m"}
    for variable in DASHBOARD["templating"]["list"]:
        if variable["type"] != "query":
            continue
        name = variable["name"]
        query = interpolate(variable["query"]["query"], values)
        [label] = re.findall(r", (\w+)\)$", query)
        options = sorted({labels[label] for labels in targets if label in labels and matches(query, labels)})
        if "regex" in variable:
            options = [group for option in options for group in re.findall(variable["regex"].strip("/"), option)]
        if chosen.get(name) in options:
            values[name] = chosen[name]
        elif variable.get("includeAll"):
            values[name] = variable.get("allValue", f"({'|'.join(options)})")
        else:
            assert not options or name not in chosen, f"{name} offers {options}, but not {chosen[name]}"
            values[name] = options[0] if options else ""
    return values


def matches(query: str, labels: Labels) -> bool:
    """Returns whether a target matches the selector in a query."""
    return all(
        re.fullmatch(value if operator == "=~" else re.escape(value), labels.get(name, ""))
        for name, operator, value in re.findall(r'(\w+)(=~?)"(.*?)"', query)
    )


def interpolate(text: str, values: Labels) -> str:
    """Replaces variables. `$1` belongs to `label_replace`."""
    return re.sub(r"\$([a-z_]+)", lambda match: values[match[1]], text)


def panel(title: str) -> Any:
    """Returns the panel with a title."""
    [found] = [panel for panel in DASHBOARD["panels"] if panel["title"] == title]
    return found


def all_panels(targets: Targets, values: Labels) -> list[Any]:
    """Returns a check of each query. Results may only have the labels that the panel shows, so legends are unique."""
    assert [panel["title"] for panel in DASHBOARD["panels"]] == list(PANELS), "each panel needs expected values"
    nodes = {f"<{node}>": labels.get("pod", labels["instance"]) for node, labels in targets.items()}
    checks = []
    for title, results in PANELS.items():
        for target, expected in zip(panel(title)["targets"], results, strict=True):
            if target.get("format") == "table":
                names = list(panel(title)["transformations"][0]["options"]["indexByName"])
            else:
                names = re.findall(r"\{\{(\w+)\}\}", target["legendFormat"])
            samples = []
            for key, value in expected.items():
                parts = [nodes.get(part, part) for part in key.split(",")] if key else []
                samples.append((dict(zip(names, parts, strict=True)), value))
            checks.append(check(interpolate(target["expr"], values), samples))
    return checks


def check(expression: str, samples: list[tuple[Labels, float]]) -> Any:
    """Returns a test of an expression for promtool, which compares numbers exactly."""
    expected = [{"labels": selector(labels), "value": value} for labels, value in samples]
    return {"expr": f"round({expression}, 0.01)", "eval_time": f"{NOW}m", "exp_samples": expected}


def selector(labels: Labels) -> str:
    """Formats labels for Prometheus, without empty ones."""
    return "{" + ",".join(f'{name}="{value}"' for name, value in labels.items() if value) + "}"


def missing_metrics(pods: Any, numbers: list[int], token: str) -> set[str]:
    """Returns the metrics that alerts or dashboard use, and that none of the pods provides."""
    known = set(FAILURE_METRICS)
    for number in numbers:
        _, scraped = pods.get(number, "/metrics", token)
        known.update(re.findall(r"^# TYPE (\S+)", scraped, re.MULTILINE))
    asked = (CHART / "files/alerts.yaml").read_text() + json.dumps(DASHBOARD)
    return set(re.findall(r"\b(dunlin_\w+?)(?:_bucket)?(?=\{)", asked)) - known


def answer(address: str, expression: str) -> Any:
    """Returns the result of a query, or None if Prometheus doesn't answer it."""
    query = urllib.parse.urlencode({"query": expression})
    try:
        with urllib.request.urlopen(f"http://{address}/api/v1/query?{query}", timeout=5) as reply:
            return json.load(reply)["data"]["result"]
    except OSError:
        time.sleep(0.1)  # Prometheus is still starting.
        return None
