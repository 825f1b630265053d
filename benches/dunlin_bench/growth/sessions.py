"""Cases with many offline sessions."""

import json
import urllib.parse

from .. import mqtt
from ..processes import Failure
from .case import Context


def api_pages(context: Context) -> None:
    sessions = int(context.broker.metric("subscriptions")[0]) // 3
    paths = {
        "100 clients": "/api/v1/clients",
        "100 subscriptions": "/api/v1/subscriptions",
        "overview": "/api/v1/overview",
        "metrics": "/metrics",
    }
    for name, path in paths.items():
        for _ in context.runs():
            with context.measure(f"{name}, {sessions} sessions"):
                context.broker.get(path)


def whole_list(context: Context) -> None:
    for _ in context.runs():
        with context.measure(f"all {context.size} clients in pages of 1000"):
            query, count = {"limit": "1000"}, 0
            while True:
                page = json.loads(context.broker.get(f"/api/v1/clients?{urllib.parse.urlencode(query)}"))
                count += len(page["clients"])
                if not page.get("next"):
                    break
                query["after"] = page["next"]
        if count < context.size:
            raise Failure(f"the list has only {count} clients")


def fan_out(context: Context) -> None:
    client = mqtt.Client(context.broker.port, "publisher")
    for _ in context.runs():
        with context.measure(f"QoS 0 message for {context.size} sessions"):
            client.send(mqtt.publish("all/x", b"x") + mqtt.publish("barrier", b"", 1))
            client.expect_accepted()
    for _ in context.runs():
        with context.measure(f"QoS 1 message for {context.size} sessions"):
            client.send(mqtt.publish("all/x", b"x", 1))
            client.expect_accepted()
