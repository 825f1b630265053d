"""Causes failures in a cluster, and checks that Prometheus names each of them within a minute.

Each scenario has three new nodes with default settings and a light load, and a Prometheus with
the shipped rules that scrapes every 15 s. A failure lasts at least 90 s, so that the alerts for
its consequences are counted too. Then the drill applies the remedy that the alarm names.

    Alert after    time from the threshold until DunlinAlarm fires with the right kind and subject.
                   The threshold is the start of the failure, unless the table names another one
    Other alerts   all others that fire at any time in the scenario
    Clear after    time from the start of the remedy until no alert fires

The exit code is 1 if an alert takes more than 60 s, more than one other fires, or one still fires
three minutes after the remedy. No alert may fire in `quiet`, and `scrape` must stay below 100 ms.

Needs root, because each scenario has its own namespaces, and the tools that .ci/setup installs.

    benches/drill --jobs 9                 all scenarios, in about 11 minutes
    benches/drill killed-node full-disk
"""

import argparse
import contextlib
import json
import os
import pathlib
import shutil
import sys
import tempfile
import time
from collections.abc import Iterator

from .. import command
from ..processes import ROOT, Failure, Process, output
from . import clients, integrations, nodes, normal, storage
from .measure import HEADINGS, Result
from .site import Site

# In the order of the table.
SCENARIOS = nodes.SCENARIOS | integrations.SCENARIOS | clients.SCENARIOS | storage.SCENARIOS | normal.SCENARIOS
# These start first, so that they don't prolong a run.
LONGEST = ("quiet", "slow-consumers", "frozen-subscriber", "failover-connector")
# The kernel ends all processes and mounts of a scenario with its first process, and that one with this command.
ISOLATE = [
    *("setpriv", "--pdeathsig=KILL"),
    *("unshare", "--net", "--mount", "--ipc", "--pid", "--fork", "--kill-child", "--mount-proc"),
]


def parse_options() -> argparse.Namespace:
    parser = command.parser(__doc__)
    parser.add_argument("scenarios", nargs="*", choices=SCENARIOS, metavar="SCENARIO", help="%(choices)s; default: all")
    parser.add_argument("--binary", metavar="PATH", type=command.program, default=str(command.RELEASE / "dunlin"))
    parser.add_argument("--rules", metavar="FILE", type=os.path.abspath, default=str(ROOT / "helm/files/alerts.yaml"))
    parser.add_argument("--jobs", metavar="N", type=int, default=1, help="number of scenarios at the same time")
    parser.add_argument("--keep", action="store_true", help="also keep the logs of scenarios that pass")
    parser.add_argument("--inside", type=pathlib.Path, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.jobs < 1:
        parser.error("--jobs must be at least 1")
    return options


def run_inside(options: argparse.Namespace) -> None:
    """Runs the scenario after which a directory is named, as the first process of new namespaces."""
    output("ip", "link", "set", "lo", "up")
    with contextlib.ExitStack() as stack:
        site = Site(stack, options.binary, options.inside, options.rules)
        try:
            result = SCENARIOS[options.inside.name](site)
        finally:
            site.print_state("At the end")
    (options.inside / "result.json").write_text(json.dumps(result))


def run_all(options: argparse.Namespace, names: list[str], root: pathlib.Path) -> Iterator[str]:
    """Yields the name of each scenario that has ended."""
    waiting = sorted(names, key=lambda name: name not in LONGEST)
    running: dict[str, Process] = {}
    with contextlib.ExitStack() as stack:
        while waiting or running:
            if waiting and len(running) < options.jobs:
                name = waiting.pop(0)
                (root / name).mkdir()
                arguments = [sys.executable, "-Bu", *sys.argv, f"--inside={root / name}"]
                running[name] = stack.enter_context(Process([*ISOLATE, *arguments], root / name / "drill.log"))
            # Also keeps the clusters from starting at the same moment.
            time.sleep(2)
            for name in [name for name, process in running.items() if process.child.poll() is not None]:
                del running[name]
                yield name


def read_result(directory: pathlib.Path) -> Result:
    """Prints the outcome of a scenario, with its alerts and alarms if it is a miss."""
    try:
        result = Result(*json.loads((directory / "result.json").read_text()))
    except FileNotFoundError:
        result = Result([directory.name, *["-"] * (len(HEADINGS) - 1)], ["the scenario did not finish"])
    if result.misses:
        print(f"{directory.name}: MISSED: {'; '.join(result.misses)}", file=sys.stderr)
        print(f"{(directory / 'drill.log').read_text()}logs: {directory}\n", file=sys.stderr)
    else:
        print(f"{directory.name}: passed", file=sys.stderr)
    return result


def main() -> bool:
    options = parse_options()
    if options.inside:
        run_inside(options)
        return True
    if os.geteuid() != 0:
        raise Failure("the drill needs root")
    names = [name for name in SCENARIOS if name in (options.scenarios or SCENARIOS)]
    root = pathlib.Path(tempfile.mkdtemp(prefix="dunlin-drill-"))
    # PostgreSQL runs as another user.
    root.chmod(0o711)
    results: dict[str, Result] = {}
    try:
        for name in run_all(options, names, root):
            results[name] = read_result(root / name)
    finally:
        if options.keep or any(result.misses for result in results.values()):
            print(f"logs: {root}", file=sys.stderr)
        else:
            shutil.rmtree(root)
    for cells in (HEADINGS, ["---"] * len(HEADINGS), *(results[name].cells for name in names)):
        print(f"| {' | '.join(cells)} |")
    return not any(result.misses for result in results.values())
