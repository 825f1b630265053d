"""Tests of the alerts in the Helm chart with Prometheus."""

import json
import re
import sys
import tempfile
from pathlib import Path

import yaml

from chart import CHART, NAMESPACE, render, run

PROMETHEUS = Path(sys.executable).parents[2] / "prometheus/usr/bin"
RULES = CHART / "files/alerts.yaml"
# Kinds of alarms with their severities. The page is generated from the broker's own table.
KINDS = re.findall(r'^\| <a id="(\w+)"></a>`\1` \| (\w+)', (CHART.parent / "broker/docs/reference/alarms.md").read_text(), re.MULTILINE)

# Series have one value per scrape, every 15 s. `a+bxn` means n more values after a, each increased by b.
ALWAYS = "1x50"
FROM_ONE_MINUTE = "_x4 1x46"
UNTIL_ONE_MINUTE = "1x3 stale"


class Site:
    """Three nodes with the labels that Prometheus gives them, and the tests of their alerts."""

    def __init__(self, shared, target):
        self.shared = shared
        self.target = target
        self.tests = []

    def series(self, number, name, **labels):
        return name + selector(self.shared | {self.target: f"dunlin-{number}"} | labels)

    def node(self, number, up=ALWAYS, uptime="0+15x50", info=ALWAYS):
        return {
            self.series(number, "up"): up,
            self.series(number, "dunlin_uptime_seconds"): uptime,
            self.series(number, "dunlin_node_info", node=f"node-{number}"): info,
        }

    def failed_node(self, number):
        return self.node(number, up="1x3 0x46", uptime=UNTIL_ONE_MINUTE, info=UNTIL_ONE_MINUTE)

    def alarm(self, number, kind, subject, values=FROM_ONE_MINUTE, **labels):
        texts = {"severity": "critical", "summary": "Broken", "remedy": "Repair it."}
        return {self.series(number, "dunlin_alarm", kind=kind, subject=subject, **texts | labels): values}

    def add(self, series, **checks):
        inputs = [{"series": name, "values": values} for name, values in series.items()]
        self.tests.append({"interval": "15s", "input_series": inputs} | checks)

    def expect(self, series, time, *alerts):
        """Expects exactly these alerts to fire, each given by its name and its own labels."""
        samples = [{"labels": selector({"alertname": name} | self.shared | labels), "value": 1} for name, labels in alerts]
        firing = 'count without (alertstate, severity) (ALERTS{alertstate="firing"})'
        self.add(series, promql_expr_test=[{"expr": firing, "eval_time": time, "exp_samples": samples}])

    def check(self, rules):
        with tempfile.TemporaryDirectory() as directory:
            tests = {"rule_files": ["rules.yaml"], "evaluation_interval": "5s", "tests": self.tests}
            Path(directory, "rules.yaml").write_text(yaml.safe_dump(rules))
            Path(directory, "tests.yaml").write_text(yaml.safe_dump(tests))
            run(PROMETHEUS / "promtool", "check", "rules", "rules.yaml", cwd=directory)
            run(PROMETHEUS / "promtool", "test", "rules", "tests.yaml", cwd=directory)


def selector(labels):
    return "{" + ",".join(f"{name}={json.dumps(value)}" for name, value in labels.items()) + "}"


def alarm_alert(kind, subject):
    return "DunlinAlarm", {"kind": kind, "subject": subject}


def chart_rules(disabled=()):
    return render({"monitoring": {"rules": True, "disabledRules": disabled}})["PrometheusRule", "dunlin"]["spec"]


def names(rules):
    return [rule["alert"] for group in rules["groups"] for rule in group["rules"]]


def each_kind_has_an_alert(site):
    assert len(KINDS) > 50, KINDS
    series, expected = site.node(0), []
    for kind, severity in KINDS:
        series |= site.alarm(0, kind, "x", severity=severity)
        labels = site.shared | {"kind": kind, "subject": "x", "severity": severity}
        link = f"broker/docs/reference/alarms.md#{kind}"
        annotations = {"summary": "Broken: x", "description": "Repair it.", "runbook_url": link}
        expected.append({"exp_labels": labels, "exp_annotations": annotations})
    site.add(series, alert_rule_test=[{"eval_time": "80s", "alertname": "DunlinAlarm", "exp_alerts": expected}])


def one_alarm_gives_one_alert(site):
    healthy = site.node(0) | site.node(1) | site.node(2)
    site.expect(healthy, "12m")
    # Several processes have the alarm, one of them with the text of another release.
    everywhere = site.alarm(0, "a", "x") | site.alarm(1, "a", "x", remedy="Other") | site.alarm(0, "a", "x", failover_for="node-2")
    site.expect(healthy | everywhere, "80s", alarm_alert("a", "x"))
    # A single scrape has seen a consequence before its cause.
    site.expect(healthy | site.alarm(0, "a", "x", "_x4 1 stale"), "75s")
    # The alarm moves with a failover, and then ends.
    moving = site.alarm(0, "a", "x", "1x7 stale") | site.alarm(1, "a", "x", "_x8 1x3 stale", failover_for="node-0")
    site.expect(healthy | moving, "2m", alarm_alert("a", "x"))
    site.expect(healthy | moving, "205s", alarm_alert("a", "x"))
    site.expect(healthy | moving, "215s")
    # One scrape fails.
    for time in ["125s", "140s"]:
        site.expect(healthy | site.alarm(0, "a", "x", "1x7 stale 1x9"), time, alarm_alert("a", "x"))


def silent_nodes_give_one_alert(site):
    one_failed = site.node(0) | site.node(1) | site.failed_node(2)
    scrape_fails = "DunlinScrapeFails", {site.target: "dunlin-2"}
    site.expect(one_failed, "6m")
    site.expect(one_failed, "12m", scrape_fails)
    for subject, others in [("node-2", []), ("node-7", [scrape_fails])]:
        site.expect(one_failed | site.alarm(0, "node_unreachable", subject), "12m", alarm_alert("node_unreachable", subject), *others)
    sessions = "cluster_sessions", "node-2"
    site.expect(one_failed | site.alarm(0, *sessions), "12m", alarm_alert(*sessions))
    two_failed = one_failed | site.failed_node(1)
    majority = "majority_lost", "node-1, node-2"
    site.expect(two_failed | site.alarm(0, *majority), "12m", alarm_alert(*majority))
    for time in ["100s", "12m"]:
        site.expect(two_failed | site.failed_node(0), time, ("DunlinDown", {}))

    starting = {site.series(2, "up"): ALWAYS}
    site.expect(starting, "1m", ("DunlinDown", {}))
    site.expect(site.node(0) | site.node(1) | starting, "12m", scrape_fails)


def silent_nodes_with_links_give_an_alert_within_a_minute(site):
    def cluster(node, *links):
        series = site.node(0) | site.node(1) | node
        return series | {site.series(number, "dunlin_cluster_link_up", node="node-2"): link for number, link in enumerate(links)}

    silent = "DunlinNodeSilent", {site.target: "dunlin-2"}
    unreachable = "node_unreachable", "node-2"
    failed = site.failed_node(2)
    hanging = cluster(failed, ALWAYS, ALWAYS)
    for time in ["100s", "12m"]:
        site.expect(hanging, time, silent)
        site.expect(hanging | site.alarm(0, *unreachable), time, alarm_alert(*unreachable))
        # The node is killed or paused. One scrape still sees its links.
        killed = cluster(failed, "1x4 0x45", "1x4 0x45") | site.alarm(0, *unreachable, "_x5 1x45")
        site.expect(killed, time, alarm_alert(*unreachable))

    # A quick restart, in which no scrape sees a link that is down.
    quick = site.node(2, up="1x3 0 0 1x44", uptime="60x3 stale _ 0+15x44", info="1x3 stale _ 1x44")
    for time in ["85s", "100s"]:
        site.expect(cluster(quick, ALWAYS, ALWAYS), time)
    # A slow start, with links. Only one node has seen the restart.
    restarted = cluster(failed, "1x3 0 1x45", ALWAYS)
    for time in ["100s", "6m"]:
        site.expect(restarted, time)
    site.expect(restarted, "7m", silent)


def only_repeated_restarts_of_nodes_give_an_alert(site):
    thrice = "60 0 60 0 60 0 60"
    site.expect(site.node(0, uptime=thrice), "90s", ("DunlinRestarts", {site.target: "dunlin-0"}))
    site.expect(site.node(0, uptime="60 0+15x9") | {site.series(0, "dunlin_uptime_seconds", failover_for="a"): thrice}, "90s")


def alerts():
    """Tests the rules as a file, and as the chart renders them."""
    plain = Site({"job": "dunlin"}, "instance")
    pods = Site({"namespace": NAMESPACE, "job": f"{NAMESPACE}/dunlin"}, "pod")
    for site in [plain, pods]:
        each_kind_has_an_alert(site)
        one_alarm_gives_one_alert(site)
        silent_nodes_give_one_alert(site)
        silent_nodes_with_links_give_an_alert_within_a_minute(site)
        only_repeated_restarts_of_nodes_give_an_alert(site)
    plain.expect({}, "1m", ("DunlinDown", {}))
    plain.check(yaml.safe_load(RULES.read_text()))

    two_pods = pods.node(0) | pods.node(1)
    pods.expect(two_pods, "12m", ("DunlinNodesMissing", {}))
    pods.expect(two_pods | pods.alarm(0, "node_unreachable", "node-2"), "12m", alarm_alert("node_unreachable", "node-2"))
    rules = chart_rules()
    pods.check(rules)
    manual = (CHART.parent / "broker/docs/operate/monitoring.md").read_text()
    assert names(rules) == re.findall(r"^\| `(Dunlin\w+)` \| ", manual, re.MULTILINE), "each alert needs a row in the manual"

    fewer = chart_rules(["DunlinRestarts", "DunlinNodesMissing", "cluster_machine"])
    assert names(fewer) == ["DunlinAlarm", "DunlinDown", "DunlinNodeSilent", "DunlinScrapeFails"]
    site = Site(pods.shared, pods.target)
    both = site.alarm(0, "cluster_machine", "x") | site.alarm(0, "disk_full", "x")
    site.expect(site.node(0) | both, "80s", alarm_alert("disk_full", "x"))
    site.check(fewer)
