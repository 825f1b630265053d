"""Reference of the metrics, from responses of `/metrics`.

Tests of the broker read the tables below the headings, and compare them with their own brokers.
"""

import re

from .markdown import table
from .pages import Chapter, Reference

INTRODUCTION = """\
Dunlin exports metrics for Prometheus at `/metrics` on `admin.address`. In a cluster, each node reports only its own metrics, and
those of its [failover instances](../operate/monitoring.md#during-a-failover), which have the additional label `failover_for`.

- Metric labels name listeners, nodes, bridges, plugins, queues, streams and tenants, but never users or topics. Only
  `dunlin_alarm` names clients and their addresses. The listener `$node` accepts the queued messages of other nodes.
- `dunlin_retained_messages` and `dunlin_publishes_unrouted_total` include the broker's own `$SYS` messages.
- `dunlin_alarm` exists only while an alarm deserves an alert.
- Histogram buckets are 50 µs, 100 µs, 200 µs and so on, up to 26 s. Those of `dunlin_delivery_seconds` continue up to 3.7 hours.

## A token for Prometheus

Prometheus needs a token unless the address is a loopback address, no token is configured, and nobody has to log in. A token
with the role `metrics` can read `/metrics` and nothing else:

```toml
# dunlin.toml
[[admin.tokens]]
name = "prometheus"
token = "16 random characters or more"
role = "metrics"
```

```yaml
# prometheus.yml
scrape_configs:
  - job_name: dunlin
    authorization: { credentials: "16 random characters or more" }
    static_configs: [{ targets: ["127.0.0.1:9883"] }]
```
"""

# Title and introduction by prefix. A metric belongs to the longest prefix of its name.
GROUPS = {
    "": (
        "On every node",
        "The metrics `dunlin_store_...` exist only with a store on disk, and `dunlin_certificate_...` only with a TLS listener.",
    ),
    "dunlin_bridge_": (
        "Bridges and webhooks",
        "Connectors have these metrics and those of [plugins](#plugins), with their name in the labels `bridge` and `plugin`.",
    ),
    "dunlin_tenant_": ("Tenants", "Add up the values of all nodes, except for retained messages, states and quotas, which every node has."),
    "dunlin_queue_": (
        "Queues and streams",
        "Only the node with the messages of a queue or stream has its metrics. They are absent while it moves to another node, and the counters restart there.",
    ),
    "dunlin_plugin_": ("Plugins", "`dunlin_plugin_value` appears when a plugin first sets one of its own metrics."),
    "dunlin_cluster_": ("In a cluster", "The label `node` is the name of another node."),
}
# Only a node with a failover instance has this metric. A test of the cluster compares its row with a real scrape.
FAILOVER_SCRAPE = """\
# HELP dunlin_failover_instance_up 1 if a failover instance of this node has answered the scrape in time.
# TYPE dunlin_failover_instance_up gauge
dunlin_failover_instance_up{failover_for="node"} 1
"""
FAMILY = re.compile(r"^# HELP (\S+) (.*)\n# TYPE \1 (\w+)\n(.*)", re.MULTILINE)


def reference(scrapes: list[str]) -> Reference:
    rows: dict[str, dict[str, list[str]]] = {prefix: {} for prefix in GROUPS}
    for name, meaning, kind, sample in FAMILY.findall("".join([*scrapes, FAILOVER_SCRAPE])):
        labels = [label for label in re.findall(r'[{,](\w+)="', sample) if label != "le"]
        prefix = max((prefix for prefix in GROUPS if name.startswith(prefix)), key=len)
        # A metric about all plugins together exists without any plugin, too.
        if prefix == "dunlin_plugin_" and "plugin" not in labels:
            prefix = ""
        if name.startswith("dunlin_failover_"):
            prefix = "dunlin_cluster_"
        # `dunlin_queue_age_seconds` is about the queues of sessions.
        if "queue" in labels or "stream" in labels:
            prefix = "dunlin_queue_"
        elif prefix == "dunlin_queue_":
            prefix = ""
        rows[prefix][name] = [f"`{name}`", kind, ", ".join(f"`{label}`" for label in labels), meaning]
    chapters = []
    for prefix, (title, introduction) in GROUPS.items():
        # The short tables keep the order of the broker, which has related metrics next to each other.
        ordered = rows[prefix].values() if prefix else sorted(rows[prefix].values())
        chapters.append(Chapter(title, [introduction, "", *table(["Metric", "Type", "Labels", "Meaning"], ordered)]))
    return Reference("metrics", "Metrics", INTRODUCTION.split("\n"), chapters)
