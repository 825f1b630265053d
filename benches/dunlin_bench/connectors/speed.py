"""Measures messages per second and CPU time per message, next to shell pipelines.

One publisher sends JSON messages of 200 bytes at QoS 1 on 100 topics. Each variant has a new
broker with the default durability. The time lasts from the first message until the target
has confirmed the last one. Afterwards, the IDs are counted at the target.

The pipelines read from a persistent QoS 1 session. They guarantee less than a connector:
mosquitto_sub acknowledges messages before they are stored, and COPY commits only at the end.

The exit code is 1 if the target doesn't have every message exactly once.
"""

import argparse
import contextlib
import json
import os
import pathlib
import shutil
import statistics
import time
from dataclasses import dataclass

from ..brokers import Dunlin
from ..processes import HOST, Failure, Process, wait_until
from ..report import Table
from .broker import SETTINGS, connector_table, wait_for_connectors, wait_until_drained
from .clients import WINDOW, Readings, publish_all
from .targets import Target

CONNECTOR, PIPELINE, BASELINE = "connector", "pipeline", "no subscriber"
CHUNK_MESSAGES = WINDOW // 4
# Interval in seconds at which the end of a run is detected.
POLL_INTERVAL = 0.05
TABLE = Table("<24", ">11", *[">10"] * 4, gap="")


@dataclass
class Result:
    """Messages per second, and CPU time in µs per message."""

    rate: float
    broker: float
    pipeline: float
    server: float


def add_options(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--messages", type=int, default=1_000_000)
    parser.add_argument("--repeat", type=int, default=1, help="runs of each variant, which alternate")
    parser.add_argument("--variant", action="append", choices=[CONNECTOR, PIPELINE, BASELINE], help="default: all")


def start_pipeline(stack: contextlib.ExitStack, broker: Dunlin, writer: list[str], messages: int) -> list[Process]:
    subscriber = ["mosquitto_sub", "-h", HOST, "-p", str(broker.port), "-t", "sensors/#", "-q", "1"]
    subscriber += ["-c", "-i", "pipeline", "-F", "%t\t%p", "-C", str(messages)]
    reading, writing = os.pipe()
    processes = [
        stack.enter_context(Process(subscriber, broker.log.with_name("subscriber.log"), stdout=writing)),
        stack.enter_context(Process(writer, broker.log.with_name("writer.log"), stdin=reading)),
    ]
    os.close(reading)
    os.close(writing)

    def has_subscribed() -> bool:
        return any(it["subscription_count"] for it in json.loads(broker.get("/api/v1/clients"))["clients"])

    processes[0].wait_until("mosquitto_sub has subscribed", has_subscribed)
    return processes


def wait_for_exit(process: Process) -> None:
    wait_until(f"{process.command[0]} exits", lambda: process.exit_status() is not None, POLL_INTERVAL)
    if process.exit_status() != 0:
        raise process.failure(f"{process.command[0]} failed")


def measure(
    options: argparse.Namespace, target: Target, variant: str, directory: pathlib.Path, chunks: list[tuple[int, bytes]]
) -> Result:
    name, messages, tables = directory.name, options.messages, ""
    if variant != BASELINE:
        config = target.create_for_readings(name)
        if variant == CONNECTOR:
            tables = connector_table(options, target, "bench", "sensors/#", config)
    with contextlib.ExitStack() as stack:
        broker = stack.enter_context(Dunlin(options.binary, directory, SETTINGS, tables=tables, has_session=True))
        broker.wait_until_ready()
        pipeline = start_pipeline(stack, broker, target.writer(name), messages) if variant == PIPELINE else []
        if variant == CONNECTOR:
            wait_for_connectors(broker)

        def cpu_seconds() -> list[float]:
            return [broker.cpu_seconds(), sum(it.cpu_seconds() for it in pipeline), target.cpu_seconds()]

        before, begin = cpu_seconds(), time.monotonic()
        publish_all(broker.port, chunks)
        if variant == CONNECTOR:
            wait_until_drained(broker, POLL_INTERVAL)
        for process in pipeline:
            wait_for_exit(process)
        seconds, after = time.monotonic() - begin, cpu_seconds()
    shutil.rmtree(directory / "data")
    if variant != BASELINE:
        ids = target.ids(name)
        if sorted(ids) != list(range(messages)):
            raise broker.failure(f"{variant}: {len(ids):,} messages with {len(set(ids)):,} of {messages:,} IDs arrived")
    return Result(messages / seconds, *((end - start) * 1e6 / messages for start, end in zip(before, after)))


def print_row(label: str, results: list[Result]) -> None:
    rows = [(it.rate, it.broker, it.pipeline, it.broker + it.pipeline, it.server) for it in results]
    rate, *cpu = (statistics.median(column) for column in zip(*rows))
    TABLE.print(label, f"{rate:,.0f}", *(f"{it:.2f}" for it in cpu))


def run(options: argparse.Namespace, system: type[Target], directory: pathlib.Path) -> bool:
    readings, ids = Readings(topics=100), range(options.messages)
    parts = (ids[it : it + CHUNK_MESSAGES] for it in ids[::CHUNK_MESSAGES])
    chunks = [(len(it), readings.packets(it)) for it in parts]
    with system(directory) as target:
        target.wait_until_ready()
        variants = [
            it for it in options.variant or (CONNECTOR, PIPELINE, BASELINE) if it != PIPELINE or target.writer("")
        ]
        if not variants:
            raise Failure("there is no pipeline for this system")
        print(f"\n{target.name}: {options.messages:,} messages, CPU in µs per message")
        TABLE.print("", "messages/s", "broker", "pipeline", "both", "target")
        results: dict[str, list[Result]] = {it: [] for it in variants}
        for repetition in range(options.repeat):
            for number, variant in enumerate(variants):
                result = measure(options, target, variant, directory / f"run_{repetition}_{number}", chunks)
                results[variant].append(result)
                print_row(variant, [result])
    if options.repeat > 1:
        for variant in variants:
            print_row(f"median: {variant}", results[variant])
    return True
