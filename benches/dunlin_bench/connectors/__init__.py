"""Measures connectors with real servers: their speed, their behaviour in faults, and unusual payloads.

    benches/connectors speed target/release/dunlin kafka postgres --repeat 3
    benches/connectors faults target/release/dunlin kafka --fault network
    benches/connectors payloads target/release/dunlin

Needs the servers that .ci/setup installs, kcat, psql and mosquitto_sub. Each run uses free
loopback ports and its own directory, so several can run at once.
"""

import pathlib
import tempfile

from .. import command
from ..brokers import PLUGINS
from ..processes import Failure
from . import faults, payloads, speed
from .targets import TARGETS


def main() -> bool:
    parser = command.parser(__doc__)
    for _, part in command.parts(parser, speed, faults, payloads):
        part.add_argument("binary")
        part.add_argument("systems", nargs="*", help=f"any of {', '.join(TARGETS)} (default: all)")
        part.add_argument("--plugins", metavar="DIRECTORY", type=pathlib.Path, default=PLUGINS)
        part.add_argument("--keep", metavar="DIRECTORY", type=pathlib.Path, help="new directory for data and logs")
        part.add_argument(
            "--set", metavar="KEY=VALUE", action="append", default=[], help="key of the connector, in TOML"
        )
    options = parser.parse_args()
    if unknown := set(options.systems) - set(TARGETS):
        parser.error(f"unknown system {min(unknown)}, expected one of {', '.join(TARGETS)}")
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
    return has_passed
