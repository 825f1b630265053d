"""Metrics of a cluster during a failover, and the values that each panel of the Grafana dashboard must show for them."""

from collections.abc import Mapping

# Time of the queries, in minutes since 1970.
NOW = 70

# Samples as node, labels and value. The value of a counter is its increase per second.
type Samples = list[tuple[str, dict[str, str], float]]
# Results of a query, by the values of their labels, which are separated by commas.
type Values = Mapping[str, float]

# The node c has failed, and its failover instance runs on b.
INSTANCE = {"failover_for": "c"}
# The sum is 7, and the maximum is 4. The node b has 2 of its own, and 6 with the instance.
PROCESSES: Samples = [("a", {}, 1), ("b", {}, 2), ("b", INSTANCE, 4)]
# The sum is 15, and the maximum is 8.
PARTITIONS: Samples = [
    ("a", {"partition": "0"}, 1),
    ("a", {"partition": "1"}, 8),
    ("b", {"partition": "2"}, 2),
    ("b", {"partition": "3"} | INSTANCE, 4),
]
# Partition 1 has just moved, so the latest scrapes of both nodes have it.
MOVED: Samples = [*PARTITIONS, ("b", {"partition": "1"}, 8)]
# The nodes measure half of the durations, all up to 1 s. The instance measures the other half, between 1 and 2 s.
BUCKETS: Samples = [
    (node, labels | {"le": bound}, count)
    for node, labels, counts in [("a", {}, [1, 1, 1]), ("b", {}, [3, 3, 3]), ("b", INSTANCE, [0, 4, 4])]
    for bound, count in zip(["1", "2", "+Inf"], counts, strict=True)
]
DROP_REASONS = ["queue_full", "expired", "too_large", "memory", "session_ended", "by_node", "damaged", "purged"]


def labelled(samples: Samples, **labels: str) -> Samples:
    """Adds labels to samples."""
    return [(node, own | labels, value) for node, own, value in samples]


def alarm(node: str, labels: dict[str, str], kind: str, subject: str) -> Samples:
    """Returns the sample of an active alarm."""
    return labelled([(node, labels, 1)], kind=kind, subject=subject, severity="critical", summary="Fails", remedy="Fix")


# Names of metrics without `dunlin_`, and the samples that each of them has.
METRICS: list[tuple[str, Samples]] = [
    ("build_info", [(node, labels, 1) for node, labels, _ in PROCESSES]),
    ("failover_instance_up", [("b", INSTANCE, 1), ("a", {"failover_for": "d"}, 0)]),
    ("alarm", alarm("a", {}, "node_down", "c") + alarm("b", {}, "node_down", "c")),
    ("alarm", alarm("b", INSTANCE, "bridge_failing", "app")),
    ("alarms_active cluster_troubles", labelled(PROCESSES, kind="voters")),
    ("clients_connected queued_messages resident_memory_bytes store_bytes", PROCESSES),
    ("store_commits_total disk_waits_total publishes_received_total publishes_sent_total", PROCESSES),
    ("connections_opened_total connections_closed_total connects_refused_total", PROCESSES),
    ("publishes_denied_total subscribes_denied_total", PROCESSES),
    (" ".join(f"messages_dropped_{reason}_total" for reason in DROP_REASONS), PROCESSES),
    ("authentications_denied_total", labelled(PROCESSES, reason="unavailable", plugin="ldap")),
    ("authentications_denied_total", [("a", {"reason": "bad_credentials"}, 3)]),
    ("authentication_seconds_bucket acknowledgement_seconds_bucket", BUCKETS),
    ("delivery_seconds_bucket", labelled(BUCKETS[:3], publisher="here", recipient="subscriber")),
    ("delivery_seconds_bucket", labelled(BUCKETS[:6], publisher="here", recipient="queue")),
    ("delivery_seconds_bucket", labelled(BUCKETS[6:], publisher="elsewhere", recipient="queue")),
    ("disconnects_total", labelled(PROCESSES, reason="closed")),
    ("limit_used_ratio", [("a", {"limit": "memory"}, 0.5), ("b", {"limit": "memory"} | INSTANCE, 0.75)]),
    ("cluster_queued_messages cluster_round_trip_seconds", labelled(PROCESSES, node="d")),
    ("cluster_link_bytes_total", labelled(PROCESSES, node="d", channel="raft", direction="out")),
    ("cluster_link_bytes_total", labelled(PROCESSES, node="d", channel="raft", direction="in")),
    ("certificate_expiry_timestamp_seconds", [("a", {"listener": "tls"}, NOW * 60 - 5)]),
    ("cluster_certificate_expiry_timestamp_seconds", [(node, {}, NOW * 60 + 9) for node in "ab"]),
    ("queue_messages queue_inflight_messages queue_retrying_messages", labelled(MOVED, queue="jobs")),
    ("queue_messages", [("a", {"queue": "undivided"}, 5)]),
    ("queue_bytes queue_dead_letters queue_workers queue_oldest_message_age_seconds", labelled(MOVED, queue="jobs")),
    ("queue_delivered_total queue_acknowledged_total queue_retried_total", labelled(PARTITIONS, queue="jobs")),
    ("queue_dead_lettered_total queue_expired_total queue_dropped_total", labelled(PARTITIONS, queue="jobs")),
    ("stream_bytes stream_oldest_message_age_seconds stream_max_reader_lag_messages", labelled(MOVED, stream="log")),
    ("stream_delivered_total stream_skipped_total stream_dropped_total", labelled(PARTITIONS, stream="log")),
    ("bridge_failing", labelled([(node, it, int("failover_for" in it)) for node, it, _ in PARTITIONS], bridge="app")),
    ("bridge_queued_messages bridge_queue_age_seconds bridge_queue_dropped_total", labelled(PARTITIONS, bridge="app")),
    ("bridge_messages_total bridge_dropped_total", labelled(PARTITIONS, bridge="app", direction="out")),
    ("plugin_calls_total plugin_faults_total", labelled(PROCESSES, plugin="ldap")),
    ("plugin_call_seconds_bucket", labelled(BUCKETS, plugin="ldap")),
    ("tenant_connections tenant_queued_bytes", labelled(PROCESSES, tenant="acme")),
    ("tenant_messages_received_total tenant_messages_sent_total", labelled(PROCESSES, tenant="acme")),
    ("tenant_messages_refused_total tenant_connections_refused_total", labelled(PROCESSES, tenant="acme")),
    ("tenant_retained_bytes tenant_max_stored_bytes", labelled([(n, it, 50) for n, it, _ in PROCESSES], tenant="acme")),
    ("scrub_bytes_total scrub_damaged_files scrub_repaired_files_total scrub_errors_total", PROCESSES),
    ("backup_age_seconds backup_last_bytes", [("a", {}, 0), ("b", {}, 30)]),
    ("backup_interval_seconds", [(node, {}, 60) for node in "ab"]),
]

TOTAL = {"": 7}
BY_NODE = {"<a>": 1, "<b>": 6}
QUANTILES: list[Values] = [{"": 1}, {"": 1.98}]

# For each query of each panel: the values by the labels that its legend shows. `<a>` is the pod of the node a, or its
# address without Kubernetes.
PANELS: dict[str, list[Values]] = {
    "Clients": [TOTAL],
    "Nodes": [{"": 2}],
    "Messages in": [TOTAL],
    "Messages out": [TOTAL],
    "Queued": [TOTAL],
    "Dropped in 1 h": [{"": 7 * 3600 * len(DROP_REASONS)}],
    "Active alarms": [{"critical,node_down,c,Fails,Fix": 1, "critical,bridge_failing,app,Fails,Fix": 1}],
    "Clients by node": [BY_NODE],
    "Messages": [TOTAL] * 2,
    "Queued messages": [BY_NODE],
    "Dropped": [TOTAL] * len(DROP_REASONS),
    "Connects and disconnects": [TOTAL] * 3,
    "Denied": [{"": 10}, TOTAL, TOTAL],
    "Refused logins": [{"unavailable,ldap": 7, "bad_credentials,": 3}],
    "Login duration": QUANTILES,
    "Memory": [BY_NODE],
    "Disk": [BY_NODE],
    "Commits": [BY_NODE],
    "Clients delayed by the disk": [BY_NODE],
    "Delivery latency": [{"subscriber": 0.5, "queue": 1}, {"subscriber": 0.99, "queue": 1.98}],
    "Acknowledgement latency": QUANTILES,
    "Disconnects by reason": [{"closed": 7}],
    "Limits": [{"memory": 0.75}],
    "Failover instances": [{"c,<b>": 1, "d,<a>": 0}],
    "Failover instances: clients": [{"c": 4}],
    "Waiting for other nodes": [{"d": 7}],
    "Round-trip time between nodes": [{"<a>,d": 1, "<b>,d": 2}],
    "Traffic between nodes": [{"raft": 7}],
    "Certificate expiry": [{"<a>": -5, "<b>": 9}],
    "Queues: messages": [{"jobs": 15, "undivided": 5}, {"jobs": 15}, {"jobs": 15}],
    "Queues: oldest message": [{"jobs": 8}],
    "Queues: throughput": [{"jobs": 15}] * 2,
    "Queues: failures": [{"jobs": 15}] * 4,
    "Queues: workers": [{"jobs": 8}],
    "Queues: dead letters": [{"jobs": 15}],
    "Queues and streams: size": [{"jobs": 15}, {"log": 15}],
    "Streams: stored history": [{"log": 8}],
    "Streams: reader lag": [{"log": 15}],
    "Streams: throughput": [{"log": 15}] * 3,
    "Bridges: failing": [{"app": 1}],
    "Bridges: throughput": [{"app,out": 15}, {"app": 30}],
    "Bridges: queued messages": [{"app": 15}],
    "Bridges: oldest message": [{"app": 8}],
    "Plugins: calls": [{"ldap": 7}] * 2,
    "Plugins: call time": [{"ldap": 1.98}],
    "Tenants: clients": [{"acme": 7}],
    "Tenants: throughput": [{"acme": 7}] * 2,
    "Tenants: storage": [{"acme": 57}, {"acme": 50}],
    "Tenants: refused by quotas": [{"acme": 7}] * 2,
    "Scrub: checked data": [BY_NODE],
    "Scrub: damage": [BY_NODE, *[{"<a>": NOW * 60, "<b>": 6 * NOW * 60}] * 2],
    "Backups: age": [{"": 30}, {"": 60}],
    "Backups: size": [{"<a>": 0, "<b>": 30}],
    "Alarms by kind": [{"voters": 4}],
    "Cluster problems": [{"voters": 4}],
}
