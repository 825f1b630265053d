"""Clients that don't keep up with their messages."""

import time

from .. import mqtt
from ..processes import Failure, wait_until
from .load import CLIENT_TIMEOUT, Consumer, Publisher, abandon_session
from .measure import Drill, Result
from .site import Disk, Site, wait_for_progress

# Age of its oldest message from which a consumer is lagging.
LAG_SECONDS = 60
QUOTA_EXCEEDED = 0x97


def wait_for_lag(consumer: Consumer) -> float:
    """Returns the Unix time at which the message that the consumer works on has become too old."""
    wait_until("the consumer lags", lambda: time.time() - consumer.published_at > LAG_SECONDS)
    return consumer.published_at + LAG_SECONDS


def catch_up(site: Site, client_id: str, topic_filter: str) -> None:
    """Starts a fast consumer, and waits until it gets new messages."""
    start = time.time()
    consumer = Consumer(site.ports, client_id, topic_filter)
    wait_until("the consumer has caught up", lambda: consumer.successes and consumer.published_at > start)


def slow_consumers(site: Site) -> Result:
    site.start({"queues": [{"name": "jobs", "topics": ["jobs/#"], "max_inflight": 1}]})
    workers = [Consumer([port], f"worker-{port}", "$queue/jobs") for port in site.ports[1:]]
    site.load.append(Publisher(site.ports, "dispatcher", "jobs/print", rate=5))
    wait_for_progress(*workers)
    drill = Drill(site, f"Workers are too slow, from an age of {LAG_SECONDS} s")
    for worker in workers:
        worker.work_seconds = 5
    drill.expect("work_queue_lagging", ["jobs"], wait_for_lag(workers[0]))
    return drill.resolve("Add a worker", lambda: catch_up(site, "fast-worker", "$queue/jobs"))


def frozen_subscriber(site: Site) -> Result:
    site.start()
    subscriber = Consumer(site.ports[2:], "billing", "sensors/0")
    wait_for_progress(subscriber)
    drill = Drill(site, f"A persistent subscriber is frozen, from an age of {LAG_SECONDS} s")
    # It stays connected, but neither reads nor acknowledges.
    subscriber.work_seconds = 86_400
    drill.expect("subscriber_lagging", ["billing"], wait_for_lag(subscriber))
    return drill.resolve("Restart the client", lambda: catch_up(site, "billing", "sensors/0"))


def publish_until_refused(port: int, topic: str) -> None:
    message = mqtt.publish(topic, bytes(64_000), packet_id=1)
    with mqtt.Client(port, "camera", timeout=CLIENT_TIMEOUT) as client:
        reason = 0
        while reason == 0:
            client.send(message)
            reason = client.expect_puback()
    if reason != QUOTA_EXCEEDED:
        raise Failure(f"expected a full queue, got reason {reason:#x}")


def abandoned_session(site: Site) -> Result:
    node = site.nodes[2]
    # The default budget is a share of the disk.
    Disk(node.directory / "data", 256)
    site.start()
    abandon_session(node.port, "retired", "images/#")
    drill = Drill(site, "An abandoned session fills its budget, from the first refused message")
    publish_until_refused(node.port, "images/door")
    drill.expect("queue_nearly_full", ["retired"], time.time())
    return drill.resolve("`dunlin purge`", lambda: site.manage(site.nodes[0], "purge", "retired"))


SCENARIOS = {
    "slow-consumers": slow_consumers,
    "frozen-subscriber": frozen_subscriber,
    "abandoned-session": abandoned_session,
}
