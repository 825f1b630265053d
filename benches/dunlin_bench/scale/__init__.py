#!/usr/bin/env python3
"""Measures brokers with many clients, prints tables and writes all results to benches/results/.

    cargo build --release -p dunlin -p dunlin-million
    benches/scale memory --before old/dunlin    bytes per connection over TCP, TLS and WebSocket
    benches/scale reconnect --logins pbkdf2     15,000 clients log in at once
    benches/scale million                       1,000,000 in-memory connections

The machine needs two idle CPUs and 20,000 open files per process. Brokers run on CPU 0
and clients on CPU 1. `benches/scale PART --help` describes the set-up of a part.
"""

import argparse
import os
import resource
import shutil
import signal
import sys

sys.dont_write_bytecode = True


def program(text: str) -> str:
    path = shutil.which(text)
    if path is None:
        raise argparse.ArgumentTypeError(f"{text} is not an executable file")
    return os.path.abspath(path)


def main() -> None:
    from bench_common import ROOT, save
    from connector_bench.processes import Failure
    from scale_bench import memory, million, reconnect

    formatter = argparse.RawDescriptionHelpFormatter
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=formatter)
    commands = parser.add_subparsers(required=True)
    for name, module in {"memory": memory, "reconnect": reconnect, "million": million}.items():
        summary = str(module.__doc__).splitlines()[0]
        command = commands.add_parser(name, help=summary, description=module.__doc__, formatter_class=formatter)
        binary = "dunlin-million" if module is million else "dunlin"
        default = str(ROOT / "target" / "release" / binary)
        command.add_argument("--binary", metavar="PATH", type=program, default=default, help=f"{binary} to measure")
        command.add_argument("--before", metavar="PATH", type=program, help=f"earlier {binary} to compare with")
        if module is not million:
            command.add_argument("--mosquitto", metavar="PATH", type=program, help="Mosquitto to compare with")
        command.add_argument("--runs", type=int, default=1, help="number of runs; tables show the median")
        module.add_options(command)
        command.set_defaults(run=module.run, part=name)
    options = parser.parse_args()
    # An exception stops the processes that were started.
    for number in (signal.SIGTERM, signal.SIGHUP, signal.SIGINT):
        signal.signal(number, lambda received, _: sys.exit(128 + received))
    _, max_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max_files, max_files))
    try:
        save(f"scale-{options.part}", options.run(options))
    except (Failure, OSError) as failure:
        sys.exit(f"FAILED: {failure}")


if __name__ == "__main__":
    main()
