"""Compares MQTT over QUIC with TLS over TCP on a network with delay and packet loss.

Each packet between a client and the broker is delayed by 50 ms, so a round trip takes 100 ms. Packets are lost
at random, with the same probability in each direction. Each run measures:

- Time to CONNACK, including all handshakes, of clients that connect one after the other without TLS resumption.
- Message latency from publisher to subscriber, with QoS 1 and 10 messages/s per publisher. Each message crosses
  the network twice, so the minimum is 100 ms.

All runs happen at the same time, in a new network namespace. The table shows their medians, and all results
are written to benches/results/. Needs unshare, ip, openssl and access to /dev/net/tun. Includes Mosquitto if
it is installed.

    benches/quic                                        less than 3 minutes, after a release build
    benches/quic --runs 1 --connects 5 --seconds 5      a quick look
"""

import argparse
import concurrent.futures
import contextlib
import itertools
import os
import pathlib
import sys
import tempfile
import time

from .. import command
from ..brokers import MOSQUITTO, Certificate
from ..processes import Failure
from ..report import RESULTS, Report, save
from .network import Network
from .report import errors, medians_ms, print_table
from .runs import COLUMNS, Run

FIRST_PORT = 20_000
# Time between the starts of two runs, so that their handshakes don't compete for the CPU.
STAGGER_SECONDS = 0.023


def parse_options() -> argparse.Namespace:
    parser = command.parser(__doc__)
    parser.add_argument("--binary", metavar="PATH", help="dunlin binary (default: a new release build)")
    parser.add_argument("--runs", type=int, default=5, help="runs per transport and loss rate (default: 5)")
    parser.add_argument("--delay", metavar="MS", type=float, default=50, help="one-way delay (default: 50)")
    parser.add_argument("--loss", metavar="PERCENT", type=float, nargs="+", default=[0, 1, 5], help="default: 0 1 5")
    parser.add_argument("--connects", type=int, default=100, help="connections per run (default: 100)")
    parser.add_argument("--pairs", type=int, default=2, help="publishers and subscribers per run (default: 2)")
    parser.add_argument("--seconds", type=float, default=100, help="duration of the traffic (default: 100)")
    parser.add_argument("--results", metavar="DIRECTORY", type=pathlib.Path, default=RESULTS)
    parser.add_argument("--in-namespace", action="store_true", help=argparse.SUPPRESS)
    options = parser.parse_args()
    if min(options.runs, options.connects, options.pairs, options.seconds) <= 0:
        parser.error("--runs, --connects, --pairs and --seconds must be positive")
    options.loss = sorted(set(options.loss))
    return options


def enter_namespace(binary: str | None) -> None:
    """Builds the binary if necessary, and restarts this script in a new network namespace."""
    if not binary:
        command.build("dunlin")
        binary = str(command.RELEASE / "dunlin")
    script = [sys.executable, "-B", *sys.argv, "--binary", binary, "--in-namespace"]
    os.execvp("unshare", ["unshare", "--net", "--map-root-user", *script])


def measure(options: argparse.Namespace, directory: pathlib.Path) -> Report:
    certificate = Certificate(directory)
    columns = [column for column in COLUMNS if column != "mosquitto" or MOSQUITTO]
    conditions = itertools.product(range(options.runs), options.loss, columns)
    runs = [
        Run(options.binary, column, loss, port, directory, certificate)
        for port, (_, loss, column) in enumerate(conditions, FIRST_PORT)
    ]
    reports: dict[float, dict[str, list[Report]]] = {loss: {it: [] for it in columns} for loss in options.loss}
    # The brokers stop first, which ends the load generators after an interruption.
    with (
        Network(options.delay / 1000, options.loss) as network,
        concurrent.futures.ThreadPoolExecutor(len(runs)) as pool,
        contextlib.ExitStack() as brokers,
    ):
        for run in runs:
            brokers.enter_context(run.broker)
        for run in runs:
            run.wait_for_broker()
        futures = []
        for run in runs:
            address = network.address(run.loss_percent)
            futures.append(pool.submit(run.measure, address, options.connects, options.pairs, options.seconds))
            time.sleep(STAGGER_SECONDS)
        for run, future in zip(runs, futures):
            reports[run.loss_percent][run.column].append(future.result())
    results = [
        {
            "row": f"{loss:g} % loss",
            "packets": network.packets[path],
            "dropped_packets": network.dropped[path],
            "medians_ms": {column: medians_ms(reports[loss][column]) for column in columns},
            "runs": reports[loss],
        }
        for path, loss in enumerate(options.loss)
    ]
    return {"one_way_delay_ms": options.delay, "relay_lateness_p99_ms": network.lateness_p99_ms(), "results": results}


def main() -> bool:
    options = parse_options()
    if not options.in_namespace:
        enter_namespace(options.binary)
    with tempfile.TemporaryDirectory(prefix="dunlin-quic-") as directory:
        content = measure(options, pathlib.Path(directory))
    print(f"One-way delay of {options.delay:g} ms, medians of {options.runs} runs")
    print_table(content["results"])
    print(f"The relay delayed 99 % of the packets by at most {content['relay_lateness_p99_ms']} ms more.")
    congestion_control = pathlib.Path("/proc/sys/net/ipv4/tcp_congestion_control").read_text().strip()
    save("quic", content, options.results, tcp_congestion_control=congestion_control)
    if failed := errors(content["results"]):
        raise Failure("\n".join(["the medians exclude these measurements:", *failed]))
    return True
