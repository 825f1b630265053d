"""Measures what each feature adds to the CPU time of a message on a single broker.

    benches/features old/dunlin target/release/dunlin
    benches/features target/release/dunlin --rows quic rules --loads pipelined --rounds 1

A cell is the median CPU time per delivery in microseconds, and its ratio to the row `plain` of the same binary. Rounds
alternate between rows and binaries, and each measurement has a new broker. The broker runs on CPU 0. The load generator
of the last binary and the receiver of the webhook run on CPU 1.

All loads have QoS 1, and all but `large` a JSON payload of about 190 bytes. Rows that need JSON skip `large`. The queue
and the stream have no consumer. The webhook queues what its receiver cannot take, and sending that is not measured.
"""

import itertools
import json
import pathlib
import shutil
import statistics
import sys
import tempfile
from collections import defaultdict

from .. import command
from ..brokers import Dunlin, unlimited
from ..processes import output
from ..report import number, print_table
from ..scale.brokers import use_client_cpu
from .rows import Row, all_rows, check_plugins

LOADS = {
    "pipelined": "--publishers=50 --window=40 --json-payload",
    "fleet": "--publishers=2000 --together=200 --json-payload",
    "fan-out": "--pattern=fan --publishers=2 --subscribers=300 --window=4 --json-payload",
    "large": "--publishers=10 --window=4 --payload=32768",
}
SETTINGS = {"logging.connections": False, **unlimited("handshakes_per_second")}


def measure(binary: str, generator: str, directory: pathlib.Path, row: Row, arguments: list[str]) -> float:
    """Returns the CPU time per delivery. Leaves the compiled plugins in `directory` for the next broker."""
    settings = {**SETTINGS, **row.settings, "plugins": list(row.plugins)}
    with Dunlin(binary, directory, settings, row.listener, cpus="0") as broker:
        broker.wait_until_ready()
        report = json.loads(output(*broker.load_command(generator, ["traffic", *arguments, *row.arguments])))
        if not report["broker_cpu_us"]:
            raise broker.failure("nothing was delivered")
        check_plugins(broker)
    old = (directory / "data").rename(directory / "old")
    (directory / "data").mkdir(0o700)
    if (old / "plugins").exists():
        (old / "plugins").move_into(directory / "data")
    shutil.rmtree(old)
    return float(report["broker_cpu_us"])


def main() -> bool:
    # The data must be on a disk, and /tmp may be in memory.
    command.RELEASE.parent.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory(prefix="dunlin-features-", dir=command.RELEASE.parent) as directory:
        compare(pathlib.Path(directory))
    return True


def compare(directory: pathlib.Path) -> None:
    use_client_cpu()
    rows = all_rows(directory)
    parser = command.parser(__doc__, f"rows: {' '.join(rows)}")
    parser.add_argument("binaries", metavar="BINARY", type=command.program, nargs="+")
    parser.add_argument("--rows", metavar="ROW", nargs="+", choices=rows, default=list(rows), help="besides `plain`")
    parser.add_argument("--loads", nargs="+", choices=LOADS, default=["pipelined", "fleet", "large"])
    parser.add_argument("--rounds", type=int, default=3, help="default: 3")
    parser.add_argument("--seconds", type=float, default=0.5, help="duration of a measurement (default: 0.5)")
    options = parser.parse_args()
    names = list(dict.fromkeys(["plain", *options.rows]))
    binaries = list(enumerate(options.binaries, 1))
    costs: dict[tuple[str, str, int], list[float]] = defaultdict(list)
    for load, turn, name in itertools.product(options.loads, range(options.rounds), names):
        if rows[name].needs_json and "--json-payload" not in LOADS[load]:
            continue
        arguments = f"{LOADS[load]} --qos=1 --warm-up=0.2 --seconds={options.seconds}".split()
        for index, binary in reversed(binaries) if turn % 2 else binaries:
            cost = measure(binary, options.binaries[-1], directory / str(index), rows[name], arguments)
            costs[name, load, index].append(cost)
            print(f"{load}, round {turn + 1}, {name}, binary {index}: {number(cost)}", file=sys.stderr)

    def cell(name: str, load: str, index: int) -> str:
        if not costs[name, load, index]:
            return "-"
        cost = statistics.median(costs[name, load, index])
        return f"{number(cost)} ({cost / statistics.median(costs['plain', load, index]):.1f})"

    columns = [(load, index) for load in options.loads for index, _ in binaries]
    heading = ["CPU us per delivery", *(f"{load} {index}" for load, index in columns)]
    print(*(f"{index}: {binary}" for index, binary in binaries), sep="\n")
    print_table([heading, *([name, *(cell(name, *column) for column in columns)] for name in names)])
