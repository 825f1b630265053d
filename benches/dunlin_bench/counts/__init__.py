"""Compares the instructions and system calls per message of a few short loads with the recorded counts.

    benches/counts             prints the recorded counts, the current ones and the difference
    benches/counts --record    also rewrites benches/counts.json

The recorded counts are those of the test build that .ci/run leaves in target/debug, on x86-64. The broker runs under
Valgrind's Callgrind with one worker. Each load has a fixed number of messages or connections, and runs several times.
The lowest count is shown, because timers of the broker add work to some runs.

Fails only if the measurement fails. A difference never does.
"""

import json
import os
import pathlib
import shutil
import tempfile

from .. import command
from ..brokers import Dunlin
from ..callgrind import Callgrind
from ..command import RELEASE, program
from ..features.rows import all_rows, check_plugins
from ..processes import HOST, ROOT, TIMEOUT, free_port, output
from ..report import Report, print_table
from ..speed.brokers import SETTINGS, VARIANTS

RECORDED = ROOT / "benches" / "counts.json"
# Compiling the plugins under Valgrind takes most of a minute, and the code of the tests is for another CPU model.
PLUGIN_CODE = pathlib.Path(os.environ.get("XDG_CACHE_HOME") or pathlib.Path.home() / ".cache", "dunlin-tests/counts")
RUNS = 7
# The first run warms up.
FEATURE_RUNS = 2


def pair(messages: int, arguments: str) -> list[str]:
    limits = f"--warm-up=0 --seconds={TIMEOUT} --deliveries={messages}"
    return f"traffic --pattern=pairs --publishers=1 {limits} {arguments}".split()


# Arguments of the load generator.
LOADS = {
    "pipelined, QoS 0": pair(20_000, "--window=100"),
    "pipelined, QoS 1": pair(10_000, "--qos=1 --window=100"),
    "one at a time, QoS 1": pair(500, "--qos=1 --window=1"),
    "persistent, QoS 1": pair(150, "--qos=1 --window=1 --persistent"),
    "new connections": ["visits", "--count=100", "--concurrent=1"],
}
# Rows of benches/features, which share a second broker, and their numbers of messages.
FEATURES = {"filter-json": 200, "rules": 200, "quic": 3000}


def count(callgrind: Callgrind, binary: str, arguments: list[str], run_count: int = RUNS) -> dict[str, float]:
    """Returns the lowest counts of all runs, per message or connection."""
    runs = []
    for _ in range(run_count):
        report = json.loads(output(*callgrind.broker.load_command(binary, arguments)))
        units = report["sent" if arguments[0] == "traffic" else "clients"]
        runs.append([total / units for total in callgrind.take_counts()])
    instructions, calls = map(min, zip(*runs, strict=True))
    return {"instructions": round(instructions), "system calls": round(calls, 4)}


def count_features(binary: str, directory: pathlib.Path) -> Report:
    """Gives each feature its own listener, because a start of the broker takes seconds."""
    rows = all_rows(directory)
    ports = {name: free_port() for name in FEATURES}
    listeners = [{"name": name, "address": f"{HOST}:{ports[name]}", **rows[name].listener} for name in FEATURES]
    plugins = [{**plugin, "listeners": [name]} for name in FEATURES for plugin in rows[name].plugins]
    settings = {**SETTINGS, "listeners": listeners, "plugins": plugins}
    broker = Dunlin(binary, directory / "features", settings, cpus="0")
    code = broker.directory / "data" / "plugins"
    if PLUGIN_CODE.exists():
        shutil.copytree(PLUGIN_CODE, code)
    callgrind = Callgrind(broker)
    counts = {}
    with broker:
        broker.wait_until_ready()
        callgrind.start_counting()
        for name, messages in FEATURES.items():
            broker.port = ports[name]
            load = pair(messages, "--qos=1 --window=100 --json-payload")
            counts[name] = count(callgrind, binary, [*load, *rows[name].arguments], FEATURE_RUNS)
        check_plugins(broker)
    shutil.rmtree(PLUGIN_CODE, ignore_errors=True)
    shutil.copytree(code, PLUGIN_CODE, dirs_exist_ok=True)
    return counts


def measure(binary: str) -> Report:
    # The data must be on a disk, and /tmp may be in memory.
    RELEASE.parent.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory(prefix="dunlin-counts-", dir=RELEASE.parent) as directory:
        broker, _ = VARIANTS["dunlin"].configure(binary, binary, pathlib.Path(directory))
        callgrind = Callgrind(broker)
        with broker:
            broker.wait_until_listening()
            callgrind.start_counting()
            counts = {name: count(callgrind, binary, arguments) for name, arguments in LOADS.items()}
        return counts | count_features(binary, pathlib.Path(directory))


def print_comparison(recorded: Report, current: Report) -> None:
    lines = [["Load", "Per message or connection", "Recorded", "Current", "Difference"]]
    for load, counts in current.items():
        for figure, now in counts.items():
            before = recorded.get(load, {}).get(figure)
            lines.append([load, figure, before or "-", now, f"{now / before - 1:+.1%}" if before else "-"])
    print_table(lines)


def main() -> bool:
    parser = command.parser(__doc__)
    test_build = str(ROOT / "target" / "debug" / "dunlin")
    parser.add_argument("--binary", metavar="PATH", type=program, default=test_build, help="default: the test build")
    parser.add_argument("--record", action="store_true", help="write the current counts to benches/counts.json")
    options = parser.parse_args()
    recorded = json.loads(RECORDED.read_text())
    current = measure(options.binary)
    print_comparison(recorded, current)
    if options.record:
        RECORDED.write_text(json.dumps(current, indent=2) + "\n")
    return True
