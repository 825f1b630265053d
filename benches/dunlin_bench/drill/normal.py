"""Scenarios without a failure."""

import re
import statistics
import time

from .. import mqtt
from ..brokers import Dunlin
from ..processes import wait_until
from .certificates import DatedCertificate
from .load import CLIENT_TIMEOUT, Consumer, Visitors
from .measure import Result, names
from .site import READINGS, Site, wait_for_progress

QUIET_SECONDS = 600
# Time in seconds for which each node stays down. It is longer than the scrape interval, so Prometheus notices.
DOWN_SECONDS = 20
OBJECTS = 1000
SCRAPES = 11
MAX_SCRAPE_MS = 100


def quiet(site: Site) -> Result:
    site.add_listener("tls", DatedCertificate(site.directory, days=6).listener)
    site.start({"queues": [{"name": "jobs", "topics": [READINGS]}]})
    end = time.monotonic() + QUIET_SECONDS
    site.load.append(Consumer(site.ports, "worker", "$queue/jobs"))
    site.load += [Visitors(port, rate=0.5) for port in site.ports]
    time.sleep(QUIET_SECONDS / 5)
    for node in site.nodes:
        print(f"--- Restart of {node.name}, {time.strftime('%T')}")
        node.stop()
        time.sleep(DOWN_SECONDS)
        node.start()
        site.wait_until_healthy()
    time.sleep(max(end - time.monotonic(), 0))
    wait_for_progress(*site.load)
    alerts = site.prometheus.history()
    title = "Ten minutes with a rolling restart and a fresh six-day certificate"
    return Result([title, "-", "-", names(alerts), "-", "-"], [f"alert {alert}" for alert in alerts])


def scrape_ms(node: Dunlin) -> float:
    """Returns the median duration of a scrape."""
    durations = []
    for _ in range(SCRAPES):
        time.sleep(1)
        start = time.perf_counter()
        size = len(node.get("/metrics"))
        durations.append((time.perf_counter() - start) * 1000)
    print(f"{node.name}: {size:,} bytes in {', '.join(f'{duration:.0f}' for duration in durations)} ms")
    return statistics.median(durations)


def has_all_objects(site: Site) -> bool:
    metrics = "".join(node.get("/metrics").decode() for node in site.nodes)
    return len(set(re.findall(r'(?:queue="queue|tenant="tenant)-\d+"', metrics))) == 2 * OBJECTS


def scrape(site: Site) -> Result:
    queues = [{"name": f"queue-{number}", "topics": [f"jobs/{number}"]} for number in range(OBJECTS)]
    tenants = [{"name": f"tenant-{number}"} for number in range(OBJECTS)]
    site.start({"queues": queues, "tenants": tenants})
    with mqtt.Client(site.ports[0], "dispatcher", timeout=CLIENT_TIMEOUT) as dispatcher:
        for number in range(OBJECTS):
            dispatcher.send(mqtt.publish(f"jobs/{number}", b"job", packet_id=1))
            dispatcher.expect_accepted()
            port = site.ports[number % len(site.ports)]
            login = [f"user@tenant-{number}", "a password"]
            site.stack.enter_context(mqtt.Client(port, "device", login, timeout=CLIENT_TIMEOUT))
    wait_until("the metrics have all queues and tenants", lambda: has_all_objects(site), 1)
    slowest = max(scrape_ms(node) for node in site.nodes)
    title = f"A scrape with {OBJECTS:,} queues and {OBJECTS:,} tenants takes {slowest:.0f} ms"
    misses = [f"a scrape takes {slowest:.0f} ms"] if slowest >= MAX_SCRAPE_MS else []
    return Result([title, "-", "-", "-", "-", "-"], misses)


SCENARIOS = {"quiet": quiet, "scrape": scrape}
