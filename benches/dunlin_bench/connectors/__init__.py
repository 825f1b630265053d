#!/usr/bin/env python3
"""Measures connectors with real servers: their speed, their behaviour in faults, and unusual payloads.

    benches/connectors speed target/release/dunlin kafka postgres --repeat 3
    benches/connectors faults target/release/dunlin kafka --fault network
    benches/connectors payloads target/release/dunlin

Needs the servers that .ci/setup installs, kcat, psql and mosquitto_sub. Each run uses free
loopback ports and its own directory, so several can run at once.
"""

import argparse
import pathlib
import signal
import sys
import tempfile

sys.dont_write_bytecode = True


def main() -> None:
    from connector_bench import faults, payloads, speed
    from connector_bench.processes import ROOT, Failure
    from connector_bench.targets import TARGETS

    formatter = argparse.RawDescriptionHelpFormatter
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=formatter)
    commands = parser.add_subparsers(required=True)
    for name, module in {"speed": speed, "faults": faults, "payloads": payloads}.items():
        summary = str(module.__doc__).splitlines()[0]
        command = commands.add_parser(name, help=summary, description=module.__doc__, formatter_class=formatter)
        command.add_argument("binary")
        command.add_argument("systems", nargs="*", help=f"any of {', '.join(TARGETS)} (default: all)")
        command.add_argument("--plugins", metavar="DIRECTORY", type=pathlib.Path, default=ROOT / "plugins" / "dist")
        command.add_argument("--keep", metavar="DIRECTORY", type=pathlib.Path, help="new directory for data and logs")
        command.add_argument(
            "--set", metavar="KEY=VALUE", action="append", default=[], help="key of the connector, in TOML"
        )
        module.add_options(command)
        command.set_defaults(run=module.run)
    options = parser.parse_args()
    if unknown := set(options.systems) - set(TARGETS):
        parser.error(f"unknown system {min(unknown)}, expected one of {', '.join(TARGETS)}")
    # An exception stops the processes that were started.
    for number in (signal.SIGTERM, signal.SIGHUP, signal.SIGINT):
        signal.signal(number, lambda received, _: sys.exit(128 + received))
    has_passed = True
    with tempfile.TemporaryDirectory(prefix="dunlin-connectors-") as temporary:
        # PostgreSQL runs as another user if this script runs as root.
        pathlib.Path(temporary).chmod(0o755)
        for system in options.systems or TARGETS:
            directory = pathlib.Path(options.keep or temporary, system).resolve()
            directory.mkdir(parents=True)
            try:
                has_passed &= options.run(options, TARGETS[system], directory)
            except Failure as failure:
                print(f"{system}: FAILED: {failure}", flush=True)
                has_passed = False
    sys.exit(0 if has_passed else 1)


if __name__ == "__main__":
    main()
