"""Shows what arrives of unusual payloads, and which of them become dead letters.

Each value is published as the whole payload, and as the string in {"text": "..."}. A column
of the table is a connector that stores one of the two. "same" means byte for byte.

The exit code is 1 if a message is neither stored once nor a dead letter, or if the target
contains anything that a payload has injected.
"""

import argparse
import json
import pathlib

from .. import mqtt
from ..brokers import Dunlin
from ..processes import TIMEOUT
from ..report import print_table
from .broker import DEAD_LETTER_TOPIC, SETTINGS, connector_table, connectors, wait_for_connectors, wait_until_drained
from .clients import publish_all, publish_packet, read_dead_letters
from .targets import Target

VALUES = {
    "number": b"21.5",
    "quotes": b"""a "b" 'c' `d`""",
    "backslashes": b"a\\b\\n\\",
    "separators": b"a b,c=d\te",
    "NUL": b"a\0b",
    "line breaks": b"a\nb\r\nc",
    "Unicode": "ä€🐦\u2028".encode(),
    "invalid UTF-8": b"a\xff\xc3(",
    "empty": b"",
    "1 MB": b"0123456789" * 100_000,
    "placeholder": b"{topic} $1 %s",
    "SQL injection": b"'); CREATE TABLE injected (); --",
    "COPY injection": b"a\n\\.\ninjected\tb",
    "line injection": b'a" 1\ninjected,topic=injected text=1',
    "field injection": b'a",topic="injected",injected="1',
    "tag injection": b"a,injected=1 injected=1",
    "JSON injection": b'a","injected":"1',
    "last message": b"7",
}


def add_options(parser: argparse.ArgumentParser) -> None:
    """The command has no options of its own."""


def payload(source: str, value: bytes) -> bytes:
    if source == "payload":
        return value
    # Invalid UTF-8 stays invalid.
    document = json.dumps({"text": value.decode(errors="surrogateescape")}, ensure_ascii=False)
    return document.encode(errors="surrogateescape")


def show(value: bytes) -> str:
    return repr(value)[1:] if len(value) <= 48 else f"{repr(value[:10])[1:]}... ({len(value):,} bytes)"


def run(options: argparse.Namespace, system: type[Target], directory: pathlib.Path) -> bool:
    with system(directory) as target:
        target.wait_until_ready()
        # Each place is a source in the message, and a part of the record or row.
        places = {f"{source}{part}": (source, part) for source, part in target.places}
        tables = ""
        for name, (source, part) in places.items():
            config = target.create_for_values(name, "{payload}" if source == "payload" else "{payload.text}", part)
            tables += connector_table(options, target, name, f"{source}/#", config)
        sent = {
            f"{source}/{number}": payload(source, value)
            for source in ("payload", "json")
            for number, value in enumerate(VALUES.values())
        }
        with Dunlin(options.binary, directory / "broker", SETTINGS, tables=tables) as broker:
            broker.wait_until_ready()
            wait_for_connectors(broker, len(places))
            subscriber = mqtt.Client(broker.port, "", timeout=TIMEOUT)
            subscriber.subscribe(DEAD_LETTER_TOPIC)
            packets = [publish_packet(topic, number, data) for number, (topic, data) in enumerate(sent.items())]
            publish_all(broker.port, [(len(packets), b"".join(packets))])
            wait_until_drained(broker)
            letters = list(read_dead_letters(subscriber, sum(it["out"]["dead_letters"] for it in connectors(broker))))
        stored = {name: target.values(name, part) for name, (_, part) in places.items()}
        problems = [f"the target contains {it}" for it in target.names() if "injected" in it]

    problems += [f"the dead letter of {it.topic} has another payload" for it in letters if it.payload != sent[it.topic]]
    reasons: dict[str, int] = {}
    rows = [["", "sent", *(f"{source} as {part}" for source, part in places.values())]]
    for number, (label, value) in enumerate(VALUES.items()):
        rows.append([label, show(value)])
        for name, (source, _) in places.items():
            topic = f"{source}/{number}"
            cells = [
                "null" if it is None else "same" if it == value else show(it) for at, it in stored[name] if at == topic
            ]
            for letter in letters:
                if (letter.connector, letter.topic) == (name, topic):
                    cells.append(f"dead letter {reasons.setdefault(letter.reason, len(reasons) + 1)}")
            rows[-1].append(" and ".join(cells) or "MISSING")
            if len(cells) != 1:
                problems.append(f"{label}, {name}: {rows[-1][-1]}")
    problems += [f"{name} contains the topic {at!r}" for name in places for at, _ in stored[name] if at not in sent]
    print(f"\n{target.name}: {'FAILED' if problems else 'passed'}")
    print_table(rows)
    for reason, number in reasons.items():
        print(f"dead letter {number}: {reason if reason.isprintable() else repr(reason)}")
    for problem in problems:
        print(f"problem: {problem}")
    return not problems
