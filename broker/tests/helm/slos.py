"""Tests of the example rules in the manual's page about service level objectives."""

import re
import sys
import tempfile
from pathlib import Path

import yaml

from chart import run

PROMTOOL = Path(sys.executable).parents[2] / "prometheus/usr/bin/promtool"
DOCS = Path(__file__).parents[2] / "docs"

# Labels of two nodes, and of a failover instance on the first one.
FIRST = 'job="dunlin",instance="a"'
SECOND = 'job="dunlin",instance="b"'
FAILOVER = FIRST + ',failover_for="c"'

SERVER_FAILURES = [
    "connects_unavailable",
    "connections_over_limit",
    "connections_over_listener_limit",
    "connections_short_of_memory",
    "sessions_over_limit",
]
BOUNDS = [(50 << power) / 1e6 for power in range(29)]


def case(per_minute, expected):
    """Creates a test from the increase of each counter per minute, and the values by labels of each expression."""
    series = [{"series": f"dunlin_{name}", "values": f"0+{step}x20"} for name, step in per_minute.items()]
    tests = []
    for expression, values in expected.items():
        samples = [{"labels": labels, "value": value} for labels, value in values.items()]
        tests.append({"expr": f"round({expression}, 0.01)", "eval_time": "20m", "exp_samples": samples})
    return {"interval": "1m", "input_series": series, "promql_expr_test": tests}


def firing(alert):
    return f'count by (recipient) (ALERTS{{alertname="{alert}",alertstate="firing"}})'


def connect_cases():
    ratio = "dunlin:connects_failed:ratio_rate5m"
    alert = firing("ConnectsFail")
    healthy = {}
    for process in (FIRST, SECOND, FAILOVER):
        healthy |= {f"{name}_total{{{process}}}": 0 for name in SERVER_FAILURES}
        healthy[f"connections_opened_total{{{process}}}"] = 60
        healthy[f'authentications_denied_total{{{process},plugin="auth",reason="bad_credentials"}}'] = 600
    yield case(healthy, {ratio: {"{}": 0}, alert: {}})
    for name in SERVER_FAILURES:
        yield case(healthy | {f"{name}_total{{{FAILOVER}}}": 60}, {ratio: {"{}": 0.25}, alert: {"{}": 1}})
    # The broker counts the outage of a login service in two metrics.
    outage = {
        f"connects_unavailable_total{{{FIRST}}}": 180,
        f'authentications_denied_total{{{FIRST},plugin="auth",reason="unavailable"}}': 180,
    }
    by_plugin = {"plugin:dunlin_logins_unavailable:rate5m": {'{plugin="auth"}': 3}}
    yield case(healthy | outage, {ratio: {"{}": 0.5}, alert: {"{}": 1}} | by_plugin)


def deliveries(process, recipient, seconds, count):
    """Returns the increases of a histogram, for deliveries that all take the same time."""
    labels = f'{process},publisher="node",recipient="{recipient}"'
    buckets = {f'delivery_seconds_bucket{{{labels},le="{bound}"}}': count * (seconds <= bound) for bound in BOUNDS}
    return buckets | {f"delivery_seconds_count{{{labels}}}": count}


def delivery_cases():
    ratio = "recipient:dunlin_deliveries_late:ratio_rate5m > 0"
    alert = firing("DeliveriesLate")
    healthy = deliveries(FIRST, "subscriber", 0.003, 90_000) | deliveries(FIRST, "offline_session", 7200, 100)
    healthy |= deliveries(FIRST, "queue", 30, 30) | deliveries(FIRST, "stream", 0, 0)
    yield case(healthy, {ratio: {}, alert: {}})
    for late, labels, share in [
        (deliveries(SECOND, "subscriber", 1, 10_000), '{recipient="subscriber"}', 0.1),
        (deliveries(FAILOVER, "queue", 19 * 60, 10), '{recipient="queue"}', 0.25),
        (deliveries(SECOND, "bridge", 60, 10), '{recipient="bridge"}', 1),
    ]:
        yield case(healthy | late, {ratio: {labels: share}, alert: {labels: 1}})


def slos():
    """Tests that the examples compute the right ratios from documented metrics, and alert only if they are too high."""
    page = (DOCS / "operate/slos.md").read_text()
    files = dict(re.findall(r"^```yaml\n# (\S+)\n(.*?)^```", page, re.MULTILINE | re.DOTALL))
    cases = {"connects.yaml": connect_cases(), "delivery.yaml": delivery_cases()}
    assert files.keys() == cases.keys(), "each example needs a test"
    with tempfile.TemporaryDirectory() as directory:
        for name, rules in files.items():
            (Path(directory) / name).write_text(rules)
            tests = {"rule_files": [name], "evaluation_interval": "1m", "tests": list(cases[name])}
            (Path(directory) / "tests.yaml").write_text(yaml.safe_dump(tests))
            run(PROMTOOL, "test", "rules", "tests.yaml", cwd=directory)
    reference = (DOCS / "reference/metrics/on-every-node.md").read_text()
    used = set(re.findall(r"\b(dunlin_\w+?)(?:_bucket|_count)?(?=\{)", page))
    unknown = [name for name in used if f"| `{name}` |" not in reference]
    assert not unknown, f"the broker has no metrics {unknown}"
