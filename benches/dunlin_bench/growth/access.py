"""Cases with large password and ACL files."""

import base64

from .. import mqtt
from . import retained
from .case import Context
from .data import OPEN_ACL

PAIR_RULE = "topic readwrite pair/#\n"
MESSAGES_PER_WRITE = 500


def open_acl(_size: int) -> dict[str, str]:
    return {"access.acl_file": OPEN_ACL}


def patterns(size: int) -> dict[str, str]:
    """Returns an ACL file in which only the last pattern allows the retained messages."""
    others = "".join(f"pattern readwrite t/{it}/%u/#\n" for it in range(size // 100 - 1))
    return {"access.acl_file": f"{PAIR_RULE}{others}pattern readwrite a/#\n"}


def many_users(size: int) -> dict[str, str]:
    """Returns files with one rule for each user."""
    users = range(size // 10)
    digest = f"$6${base64.b64encode(bytes(12)).decode()}${base64.b64encode(bytes(64)).decode()}"
    return {
        "access.password_file": "".join(f"user{it}:{digest}\n" for it in users),
        "access.acl_file": PAIR_RULE + "".join(f"user user{it}\ntopic t/{it}/#\n" for it in users),
    }


def measure_reloads(context: Context, files: dict[str, str], what: str) -> None:
    for run in context.runs():
        changed = {key: f"{text}# version {run}\n" for key, text in files.items()}
        changed["access.acl_file"] += f"pattern read version/{run}\n"
        context.broker.write_files(changed)
        with context.measure(f"reload, {what}"):
            context.broker.reload()
        with context.measure("reload, nothing changed"):
            context.broker.reload()


def reload_with_retained(context: Context) -> None:
    measure_reloads(context, patterns(context.size), f"{context.size // 100} patterns")
    # A broker may check the publishers of retained messages only when a subscriber needs them.
    retained.receive_all(context, "first subscriber to # afterwards")


def reload_with_sessions(context: Context) -> None:
    measure_reloads(context, open_acl(context.size), f"{context.size} sessions")


def reload_large_files(context: Context) -> None:
    measure_reloads(context, many_users(context.size), f"{context.size // 10} users and rules")


def publish_with_many_rules(context: Context) -> None:
    count = context.size // 10
    # Each message has its own topic, so that no cached decision applies.
    topics = [f"t/{count - 1 - it % 50}/ada/{it}" for it in range(MESSAGES_PER_WRITE)]
    messages = b"".join(mqtt.publish(topic, b"x") for topic in topics[1:]) + mqtt.publish(topics[0], b"x", 1)
    for kind, rule in {"rules": "topic t/{}/#\n", "patterns": "pattern t/{}/%u/#\n"}.items():
        rules = "".join(map(rule.format, range(count)))
        context.broker.write_files({"access.acl_file": f"{PAIR_RULE}user ada\n{rules}"})
        context.broker.reload()
        client = mqtt.Client(context.broker.port, kind, ["ada"])
        for _ in context.runs():
            with context.measure(f"{MESSAGES_PER_WRITE} messages, {count} {kind}"):
                client.send(messages)
                client.expect_accepted()
