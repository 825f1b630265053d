"""Measures how much the large operations of one client or operator delay all other clients.

    benches/growth --binary target/release/dunlin --size 20000
    benches/growth --binary target/release/dunlin --before OLD --data /var/tmp/growth

During each operation, an unrelated pair of clients exchanges 100 messages per second, and a new
client connects 20 times per second. The table shows the median duration of the operation, the
latency of the pair over all runs, and the longest wait of a new client. Brokers have two workers
and use free loopback ports. The full size needs about 6 GiB of memory.
"""

import pathlib
import tempfile

from .. import command
from ..report import save
from .data import DataSets
from .report import Row, print_header, print_row
from .runner import Runner
from .stages import STAGES


def main() -> bool:
    cases = {case.name: case for stage in STAGES for case in stage.cases}
    epilog = "cases:\n" + "\n".join(f"  {name:18}{case.summary}" for name, case in cases.items())
    parser = command.parser(__doc__, epilog)
    parser.add_argument("--binary", metavar="PATH", type=pathlib.Path, required=True)
    parser.add_argument("--before", metavar="PATH", type=pathlib.Path, help="earlier binary to compare with")
    parser.add_argument("--size", type=int, default=1_000_000, help="number of sessions, retained messages or filters")
    parser.add_argument("--cases", metavar="CASE", nargs="+", choices=cases, default=list(cases))
    parser.add_argument("--runs", type=int, default=5, help="repetitions of each operation (default: 5)")
    parser.add_argument(
        "--cap", metavar="SECONDS", type=float, default=20, help="time after which a case ends early (default: 20)"
    )
    parser.add_argument("--data", metavar="DIRECTORY", type=pathlib.Path, help="keeps prepared data for later runs")
    parser.add_argument("--no-save", action="store_true", help="write no file to benches/results")
    options = parser.parse_args()
    if options.size < 1000 or options.runs < 1:
        parser.error("--size must be at least 1000, and --runs at least 1")
    given = {"before": options.before, "binary": options.binary}
    binaries = {label: str(path.resolve()) for label, path in given.items() if path}
    results: dict[str, list[Row]] = {}
    with tempfile.TemporaryDirectory(prefix="dunlin-growth-") as temporary:
        scratch = pathlib.Path(temporary)
        # The earlier binary writes the data, because both can read it.
        data = DataSets((options.data or scratch / "prepared").resolve(), next(iter(binaries.values())), scratch)
        for label, binary in binaries.items():
            print_header(binary)
            runner = Runner(binary, scratch, data, options.size, options.runs, options.cap)
            results[label] = []
            for stage in STAGES:
                for row in runner.run(stage, options.cases):
                    print_row(row)
                    results[label].append(row)
    if not options.no_save:
        rows = {label: [row.to_json() for row in rows] for label, rows in results.items()}
        content = {"size": options.size, "runs": options.runs, "cap_seconds": options.cap, **rows}
        save("growth", {"results": content})
    return not any(row.error for row in results["binary"])
