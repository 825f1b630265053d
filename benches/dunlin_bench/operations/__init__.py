"""Times each command and API operation on a single broker with few and with many objects.

    benches/operations target/release/dunlin
    benches/operations target/release/dunlin --sizes 1000 50000

A size is the number of users, offline sessions and retained messages, and of the messages in each of eight backlogs:
two sessions, queues, streams and webhooks. It is also the number of bans, up to the broker's limit of about 10,000.
There are no dead letters.

The operations in dunlin_bench/operations/list.txt run once each. The table has their time and the broker's CPU time
until it is idle again, sorted by the time at the last size. The exit code is 1 if an operation fails, or if the list
neither times nor excludes an operation of the broker's OpenAPI description or a command of its help.
"""

import json
import pathlib
import re
import string
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator

from .. import command
from ..brokers import PASSWORD, PLUGINS
from ..processes import Failure, output
from ..report import print_table
from ..scale.devices import password_hash
from .site import API, Site

LIST = pathlib.Path(__file__).with_name("list.txt")


def read_list() -> tuple[list[str], set[str]]:
    """Returns the lines to time, and the names of the excluded operations."""
    lines: list[str] = []
    excluded: set[str] = set()
    for line in LIST.read_text().splitlines():
        if exclusion := re.fullmatch(r"not (.+?): .+", line):
            excluded.update(exclusion[1].split(", "))
        elif line and not line.startswith("#"):
            lines.append(line)
    return lines, excluded


def commands(binary: str, *path: str) -> Iterator[str]:
    """Yields the commands in the help that have no subcommands."""
    text = output(binary, *path, "--help").decode()
    if not re.search(r"^Usage: .*[<\[]COMMAND", text, re.MULTILINE):
        yield " ".join(["dunlin", *path])
        return
    for name in re.findall(r"^  (?!help )([a-z][a-z0-9-]*)  ", text, re.MULTILINE):
        yield from commands(binary, *path, name)


def check_coverage(site: Site, lines: list[str], excluded: set[str]) -> None:
    paths = json.loads(site.get(f"{API}openapi.json"))["paths"]
    names = [f"{method.upper()} {path.removeprefix(API)}" for path, methods in paths.items() for method in methods]
    names += commands(site.binary)
    # As in the broker, a literal path takes precedence over one with parameters.
    names.sort(key=lambda name: name.count("{"))
    patterns = {name: re.compile(re.sub(r"{\w+}", "[^/? ]+", name) + "([? ]|$)") for name in names}
    timed = {next((name for name in names if patterns[name].match(line)), None) for line in lines}
    if missing := set(names) - timed - excluded:
        raise Failure(f"{LIST} neither times nor excludes: {', '.join(sorted(missing))}")
    if stale := excluded - (set(names) - timed):
        raise Failure(f"{LIST} excludes operations that are timed or don't exist: {', '.join(sorted(stale))}")


def measure(site: Site, line: str) -> tuple[float, float] | None:
    """Returns the time and the broker's CPU time in milliseconds, or None if the operation fails."""
    expanded = string.Template(line).substitute(hash=password_hash(PASSWORD), plugins=PLUGINS)
    cpu_before = site.settle()
    start = time.monotonic_ns()
    try:
        site.run(expanded)
    except (TimeoutError, subprocess.TimeoutExpired):
        print(f"ended after {site.cap} s: {line}", file=sys.stderr)
    except (Failure, OSError) as failure:
        print(f"FAILED: {line}: {failure}", file=sys.stderr)
        return None
    elapsed = time.monotonic_ns() - start
    return elapsed / 1e6, max(site.settle() - cpu_before, 0) / 1e6


def main() -> bool:
    parser = command.parser(__doc__)
    parser.add_argument("binary", metavar="BINARY", type=command.program)
    parser.add_argument("--sizes", type=int, nargs="+", default=[1000, 1_000_000], help="default: 1000 1000000")
    parser.add_argument("--cap", type=float, default=60, help="seconds after which an operation is ended (default: 60)")
    options = parser.parse_args()
    if min(options.sizes) < 100:
        parser.error("a size must be at least 100")
    lines, excluded = read_list()
    columns = []
    # The data must be on a disk, and /tmp may be in memory.
    command.RELEASE.parent.mkdir(exist_ok=True)
    for size in options.sizes:
        with (
            tempfile.TemporaryDirectory(prefix="dunlin-operations-", dir=command.RELEASE.parent) as directory,
            Site(options.binary, pathlib.Path(directory)) as site,
        ):
            site.wait_until_ready()
            check_coverage(site, lines, excluded)
            start = time.monotonic()
            site.fill(size)
            print(f"created {size:,} objects of each kind in {time.monotonic() - start:.0f} s", file=sys.stderr)
            site.cap = options.cap
            columns.append({line: measure(site, line) for line in lines})
    table = [[*(f"{figure}, {size:,}" for size in options.sizes for figure in ("ms", "CPU ms")), "Operation"]]
    for line in sorted(lines, key=lambda line: columns[-1][line] or (0, 0), reverse=True):
        results = (column[line] for column in columns)
        cells = ([f"{figure:.1f}" for figure in result] if result else ["failed", "-"] for result in results)
        table.append([*(cell for pair in cells for cell in pair), line])
    print_table(table)
    return all(all(column.values()) for column in columns)
