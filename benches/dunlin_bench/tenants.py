"""Measures the latency of one tenant while another one floods the broker.

Both tenants use the same client IDs, user name and topics, so the load generator fails if anything crosses. The quiet tenant has 10
pairs with QoS 1 and 1,000 messages/s. The broker runs on CPU 0, and both load generators on CPU 1.

    benches/tenants --binary target/release/dunlin
"""

import json
import pathlib
import subprocess
import tempfile

from . import command
from .brokers import Dunlin
from .report import Report, Table, median, number

QUIET = "--publishers=10 --qos=1 --rate=1000"
# Arguments for the flooding tenant, its quota, and further arguments for the quiet one.
FLOODS = {
    "none": ("--publishers=10 --rate=10", "", ""),
    "10 pairs, QoS 0": ("--publishers=10 --window=1000", "", ""),
    "500 pairs, QoS 0": ("--publishers=500 --window=1000", "", ""),
    "500 pairs, quota of 100,000/s": ("--publishers=500 --window=200", "messages_per_second = 100000", ""),
    "10 to 500, QoS 0": ("--pattern=fan --publishers=10 --subscribers=500 --window=100", "", ""),
    "100 pairs, both tenants persistent": ("--publishers=100 --qos=1 --window=100 --persistent", "", "--persistent"),
}


def measure(binary: str, seconds: float, flood: str, quota: str, quiet: str) -> Report:
    # The data must be on a disk, and /tmp may be in memory.
    command.RELEASE.parent.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory(prefix="dunlin-tenants-", dir=command.RELEASE.parent) as directory:
        tables = f'[[tenants]]\nname = "quiet"\n[[tenants]]\nname = "loud"\n{quota}\n'
        with Dunlin(binary, pathlib.Path(directory), {}, tables=tables, cpus="0") as broker:
            broker.wait_until_ready()

            def start(tenant: str, arguments: str, niceness: int) -> subprocess.Popen[bytes]:
                load = ["traffic", *arguments.split(), f"--username=ada@{tenant}", "--password=unused", f"--seconds={seconds}"]
                prefix = ["taskset", "-c", "1", "nice", "-n", str(niceness)]
                return subprocess.Popen([*prefix, *broker.load_command(binary, load)], stdout=subprocess.PIPE)

            with start("loud", flood, 19) as loud, start("quiet", f"{QUIET} {quiet}", 0) as other:
                outputs = [it.communicate()[0] for it in (loud, other)]
            if loud.returncode or other.returncode:
                raise SystemExit(f"a load generator has failed: {outputs}")
    flooded, report = map(json.loads, outputs)
    return {**report, "flood": flooded["deliveries"] / flooded["seconds"]}


def main() -> bool:
    parser = command.parser(__doc__)
    parser.add_argument("--binary", metavar="PATH", type=command.program, required=True, help="Dunlin, as broker and load generator")
    parser.add_argument("--seconds", type=float, default=3, help="duration of each measurement")
    parser.add_argument("--runs", type=int, default=3, help="number of runs, of which the median is shown")
    options = parser.parse_args()
    table = Table("<36", ">14", ">12", ">12", ">16")
    table.print("flood", "deliveries/s", "p50, us", "p99, us", "lost or foreign")
    total = 0
    for name, scenario in FLOODS.items():
        reports = [measure(options.binary, options.seconds, *scenario) for _ in range(options.runs)]
        wrong = sum(it["lost"] + it["repeated"] for it in reports)
        table.print(name, *(number(median(reports, it)) for it in ("flood", "latency.p50_us", "latency.p99_us")), wrong)
        total += wrong
    return total == 0
