"""A network with delay and packet loss, inside one network namespace.

Brokers listen on the address of a TUN device. Clients connect to another address of its subnet, so the kernel passes
their IP packets to a relay. The relay drops some, delays the others, and returns them with source and destination
swapped. Responses take the same path back. TCP and QUIC therefore both have to detect and repair real losses.

The subnet is part of 127.0.0.0/8, because `dunlin bench` only connects to addresses of its own machine.
"""

import collections
import fcntl
import os
import pathlib
import random
import select
import struct
import subprocess
import threading
import time
from typing import Self

DEVICE = "lossy"
SUBNET = "127.1.0"
LISTEN_ADDRESS = f"{SUBNET}.1"
# Last byte of the address of the first path. Each loss rate has its own address.
FIRST_PATH = 2

# From linux/if_tun.h.
TUNSETIFF, IFF_TUN, IFF_NO_PI = 0x400454CA, 0x0001, 0x1000


def create_device() -> int:
    """Creates the TUN device, and returns its file descriptor. Without offloads, each read returns one packet."""
    device = os.open("/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", DEVICE.encode(), IFF_TUN | IFF_NO_PI))
    settings = pathlib.Path("/proc/sys/net/ipv4")
    (settings / "conf" / DEVICE / "route_localnet").write_text("1")
    # Each TCP connection starts without knowledge of the path, like each QUIC connection.
    (settings / "tcp_no_metrics_save").write_text("1")
    subprocess.run(["ip", "address", "add", f"{LISTEN_ADDRESS}/24", "scope", "link", "dev", DEVICE], check=True)
    subprocess.run(["ip", "link", "set", DEVICE, "up", "txqueuelen", "10000"], check=True)
    return device


class Network:
    """Relays packets until the end of a `with` block. Delay and loss apply to each direction separately."""

    def __init__(self, delay_seconds: float, loss_percents: list[float]) -> None:
        self.delay_seconds, self.loss_percents = delay_seconds, loss_percents
        self.packets = [0] * len(loss_percents)
        self.dropped = [0] * len(loss_percents)
        # Number of packets by the time that they left too late, in tenths of a millisecond.
        self.lateness: collections.Counter[int] = collections.Counter()
        # Delayed packets, each with the time when it is due.
        self.queue: collections.deque[tuple[float, bytes]] = collections.deque()
        self.stopping = threading.Event()
        self.thread = threading.Thread(target=self.relay)

    def __enter__(self) -> Self:
        self.device = create_device()
        self.thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stopping.set()
        self.thread.join()
        os.close(self.device)

    def address(self, loss_percent: float) -> str:
        """Returns the address at which clients reach the brokers with this loss rate."""
        return f"{SUBNET}.{FIRST_PATH + self.loss_percents.index(loss_percent)}"

    def lateness_p99_ms(self) -> float:
        """Returns the 99th percentile of the delay that the relay has added unintentionally."""
        remaining = self.lateness.total() * 0.99
        for tenths, count in sorted(self.lateness.items()):
            remaining -= count
            if remaining <= 0:
                return tenths / 10
        return 0

    def relay(self) -> None:
        while not self.stopping.is_set():
            wait = max(self.queue[0][0] - time.monotonic(), 0) if self.queue else 0.1
            if select.select([self.device], [], [], wait)[0]:
                self.accept(os.read(self.device, 2048))
            while self.queue and (late := time.monotonic() - self.queue[0][0]) >= 0:
                os.write(self.device, self.queue.popleft()[1])
                self.lateness[int(late * 10_000)] += 1

    def accept(self, packet: bytes) -> None:
        is_ipv4, path = packet[0] >> 4 == 4, packet[19] - FIRST_PATH
        if not is_ipv4 or path not in range(len(self.loss_percents)):
            return
        self.packets[path] += 1
        if random.random() * 100 < self.loss_percents[path]:
            self.dropped[path] += 1
            return
        # Checksums are sums, so they remain valid when the two addresses are swapped.
        swapped = packet[:12] + packet[16:20] + packet[12:16] + packet[20:]
        self.queue.append((time.monotonic() + self.delay_seconds, swapped))
