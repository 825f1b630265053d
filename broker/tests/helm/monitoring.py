"""Tests of the alerts in the Helm chart with Prometheus."""

import json
import sys
import tempfile
from pathlib import Path

import yaml

from chart import CHART, NAMESPACE, render, run

PROMETHEUS = Path(sys.executable).parents[2] / "prometheus/usr/bin"

# For each alert: a time series that triggers it, with one value per minute, and the pod in the alert's labels. `a+bxn`
# means n more values after a, each increased by b.
ALERTS = [
    ("DunlinNodesMissing", 'up{pod="dunlin-2"}', "1 0x60", None),
    ("DunlinDiskFull", 'dunlin_short_of_storage{pod="dunlin-1"}', "0 1x60", "dunlin-1"),
    ("DunlinDiskStalled", 'dunlin_disk_stalled{pod="dunlin-1"}', "0 1x60", "dunlin-1"),
    ("DunlinFilesDamaged", 'dunlin_scrub_damaged_files{pod="dunlin-1"}', "0 1x60", "dunlin-1"),
    ("DunlinDiskUnreliable", 'dunlin_scrub_repaired_files_total{pod="dunlin-1"}', "0+1x60", "dunlin-1"),
    ("DunlinMemoryFull", 'dunlin_short_of_memory{pod="dunlin-1"}', "0 1x60", "dunlin-1"),
    ("DunlinMemoryShort", 'dunlin_memory_pressure{pod="dunlin-1"}', "2x60", "dunlin-1"),
    ("DunlinMessagesDropped", 'dunlin_messages_dropped_queue_full_total{pod="dunlin-1"}', "0+3x60", "dunlin-1"),
    ("DunlinMessagesRefused", 'dunlin_publishes_queue_full_total{pod="dunlin-1"}', "0+3x60", "dunlin-1"),
    ("DunlinQueueSpaceLow", 'dunlin_backlog_bytes{pod="dunlin-1"}', "80x60", "dunlin-1"),
    ("DunlinClientsRefused", 'dunlin_sessions_over_limit_total{pod="dunlin-1"}', "0+1x60", "dunlin-1"),
    ("DunlinLoginsFail", 'dunlin_authentications_denied_total{pod="dunlin-1"}', "0+9x60", None),
    ("DunlinDiskSlow", 'dunlin_disk_waits_total{pod="dunlin-1"}', "0+1x60", "dunlin-1"),
    ("DunlinRestarts", 'dunlin_uptime_seconds{pod="dunlin-1"}', "60 0 60 0 60 0 60x54", "dunlin-1"),
    ("DunlinVersionsDiffer", 'dunlin_build_info{pod="dunlin-1",version="2"}', "1x90", None),
    ("DunlinDeliverySlow", 'dunlin_delivery_seconds_bucket{pod="dunlin-1",le="+Inf"}', "0+9x60", "dunlin-1"),
    ("DunlinLimitNear", 'dunlin_limit_used_ratio{pod="dunlin-1",limit="sessions"}', "0.95x60", "dunlin-1"),
    ("DunlinCertificateEnds", 'dunlin_certificate_expiry_timestamp_seconds{pod="dunlin-1"}', "86400x60", "dunlin-1"),
    ("DunlinNoLeader", 'dunlin_cluster_has_leader{pod="dunlin-1"}', "1 0x60", "dunlin-1"),
    ("DunlinMemberMissing", 'dunlin_cluster_members{pod="dunlin-1",state="down"}', "1x90", None),
    ("DunlinSecondCopyMissing", 'dunlin_cluster_copies{pod="dunlin-1"}', "1x60", "dunlin-1"),
    ("DunlinMessagesWaitForNode", 'dunlin_cluster_queue_age_seconds{pod="dunlin-1"}', "0+60x60", "dunlin-1"),
    ("DunlinConfigurationRejected", 'dunlin_configuration_rejected{pod="dunlin-1"}', "0 1x60", "dunlin-1"),
    ("DunlinConfigurationFallback", 'dunlin_config_fallback{pod="dunlin-1"}', "0 1x60", "dunlin-1"),
    ("DunlinVotersLost", 'dunlin_cluster_troubles{pod="dunlin-1",kind="voters"}', "0 1x60", None),
    ("DunlinSessionsUnavailable", 'dunlin_cluster_troubles{pod="dunlin-1",kind="sessions"}', "0 1x60", None),
    ("DunlinNoMemoryForFailover", 'dunlin_cluster_troubles{pod="dunlin-1",kind="memory"}', "0 1x60", None),
    ("DunlinReplicaOnSameMachine", 'dunlin_cluster_troubles{pod="dunlin-1",kind="machine"}', "0 1x60", None),
    ("DunlinQueueFull", 'dunlin_queue_full{pod="dunlin-1",queue="jobs"}', "0 1x60", None),
    ("DunlinQueueDeadLetters", 'dunlin_queue_dead_letters{pod="dunlin-1",queue="jobs"}', "0 2x60", None),
    ("DunlinQueueWithoutWorkers", 'dunlin_queue_workers{pod="dunlin-1",queue="jobs"}', "3 0x60", None),
    ("DunlinQueueBlocked", 'dunlin_queue_blocked{pod="dunlin-1",queue="jobs"}', "0 1x60", None),
    ("DunlinStreamReadersLoseMessages", 'dunlin_stream_skipped_total{pod="dunlin-1",stream="log"}', "0+1x60", None),
    ("DunlinBridgeFailing", 'dunlin_bridge_failing{pod="dunlin-1",bridge="app"}', "0 1x60", None),
    ("DunlinBridgeLagging", 'dunlin_bridge_queue_age_seconds{pod="dunlin-1",bridge="app"}', "0+60x60", None),
    ("DunlinBridgeLosesMessages", 'dunlin_bridge_skipped_total{pod="dunlin-1",bridge="app"}', "0+1x60", None),
    ("DunlinPluginPaused", 'dunlin_plugin_breaker_open{pod="dunlin-1",plugin="auth"}', "1x38 0 1x20", None),
    ("DunlinPluginFaults", 'dunlin_plugin_faults_total{pod="dunlin-1",plugin="auth"}', "0+1x60", None),
    ("DunlinTenantStorageLow", 'dunlin_tenant_queued_bytes{pod="dunlin-1",tenant="acme"}', "35x60", None),
    ("DunlinTenantRefused", 'dunlin_tenant_connections_refused_total{pod="dunlin-1",tenant="acme"}', "0+1x60", None),
    ("DunlinScrubFailing", 'dunlin_alarms_active{pod="dunlin-1",kind="scrub_failing"}', "1x60", "dunlin-1"),
    ("DunlinNodesDiffer", 'dunlin_cluster_troubles{pod="dunlin-1",kind="files"}', "0 1x60", None),
    ("DunlinSettingsFailed", 'dunlin_alarms_active{pod="dunlin-1",kind="settings_failed"}', "1x60", "dunlin-1"),
    ("DunlinAuditTrailFailing", 'dunlin_audit_write_failures_total{pod="dunlin-1"}', "0+1x60", "dunlin-1"),
    ("DunlinBackupFailed", 'dunlin_backup_failures_total{pod="dunlin-1"}', "0 1x60", "dunlin-1"),
    ("DunlinBackupOverdue", 'dunlin_backup_overdue_seconds{pod="dunlin-1"}', "6000+60x60", None),
]


def healthy():
    """Returns the metrics of three healthy nodes."""
    series = {f'up{{pod="dunlin-{number}"}}': "1x90" for number in range(3)}
    series |= {f'dunlin_build_info{{pod="dunlin-{number}",version="1"}}': "1x90" for number in range(3)}
    series |= {f'dunlin_uptime_seconds{{pod="dunlin-{number}"}}': "0+60x90" for number in range(3)}
    series |= {f'dunlin_connections_opened_total{{pod="dunlin-{number}"}}': "0+1x90" for number in range(3)}
    quiet = ["messages_dropped_queue_full", "messages_dropped_memory", "connections_over_limit", "sessions_over_limit"]
    series |= {f'dunlin_{name}_total{{pod="dunlin-{number}"}}': "5x90" for name in quiet for number in range(3)}
    series |= {f'dunlin_delivery_seconds_bucket{{pod="dunlin-1",le="{le}"}}': "0x90" for le in ("3.2768", "+Inf")}
    series |= {'dunlin_backlog_bytes{pod="dunlin-1"}': "70x90", 'dunlin_backlog_limit_bytes{pod="dunlin-1"}': "100x90"}
    # Workers process the old backlog of `jobs`. The queue `idle` has neither workers nor messages.
    for queue, workers, age in [("jobs", 3, 3600), ("idle", 0, 0)]:
        gauges = {"full": 0, "blocked": 0, "dead_letters": 0, "workers": workers, "oldest_message_age_seconds": age}
        series |= {f'dunlin_queue_{name}{{pod="dunlin-1",queue="{queue}"}}': f"{it}x90" for name, it in gauges.items()}
    series |= {'dunlin_stream_skipped_total{pod="dunlin-1",stream="log"}': "5x90"}
    # An idle webhook is not connected. Every node has a copy of a tenant's retained messages.
    series |= {f'dunlin_bridge_{name}{{pod="dunlin-1",bridge="app"}}': "0x90" for name in ("connected", "failing")}
    for name, size in [("queued", 10), ("retained", 40), ("max_stored", 100)]:
        series |= {f'dunlin_tenant_{name}_bytes{{pod="dunlin-{number}",tenant="acme"}}': f"{size}x90" for number in range(3)}
    return series | {'dunlin_authentications_denied_total{pod="dunlin-0"}': "0+1x90"}


def case(series, minutes, expected):
    """Creates a test for `promtool test rules` with the expected alerts."""
    placed = [{"series": name.replace("{", f'{{namespace="{NAMESPACE}",'), "values": it} for name, it in series.items()]
    raised = 'count by (alertname, pod) (ALERTS{alertstate="firing"})'
    samples = [{"labels": "{" + ",".join(f'{k}="{v}"' for k, v in it.items() if v) + "}", "value": 1} for it in expected]
    expression = {"expr": raised, "eval_time": f"{minutes}m", "exp_samples": samples}
    return {"interval": "1m", "input_series": placed, "promql_expr_test": [expression]}


def alerts():
    """Tests that each alert fires for its condition, and none for healthy nodes."""
    rules = render({"monitoring.rules": True})["PrometheusRule", "dunlin"]["spec"]
    names = [rule["alert"] for group in rules["groups"] for rule in group["rules"]]
    assert names == [alert for alert, *_ in ALERTS], "each alert needs a test"
    tests = [case(healthy(), 80, [])]
    for alert, name, values, pod in ALERTS:
        minutes = 70 if alert in ("DunlinVersionsDiffer", "DunlinMemberMissing") else 40
        tests.append(case(healthy() | {name: values}, minutes, [{"alertname": alert, "pod": pod}]))
    with tempfile.TemporaryDirectory() as directory:
        (Path(directory) / "rules.yaml").write_text(yaml.safe_dump(rules))
        wanted = {"rule_files": ["rules.yaml"], "evaluation_interval": "1m", "tests": tests}
        (Path(directory) / "tests.yaml").write_text(yaml.safe_dump(wanted))
        run(PROMETHEUS / "promtool", "check", "rules", "rules.yaml", cwd=directory)
        run(PROMETHEUS / "promtool", "test", "rules", "tests.yaml", cwd=directory)
        # Without Helm, the same file works with the labels that Prometheus adds by default.
        plain = json.dumps(wanted | {"rule_files": [str(CHART / "files/alerts.yaml")], "tests": tests[:3]})
        plain = plain.replace(f'namespace=\\"{NAMESPACE}', 'job=\\"dunlin').replace("pod=", "instance=")
        (Path(directory) / "tests.yaml").write_text(plain.replace(", pod)", ", instance)"))
        run(PROMETHEUS / "promtool", "test", "rules", "tests.yaml", cwd=directory)
    without = render({"monitoring": {"rules": True, "disabledRules": names[:1]}})["PrometheusRule", "dunlin"]["spec"]
    assert [rule["alert"] for rule in without["groups"][0]["rules"]] == names[1:]
