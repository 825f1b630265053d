"""Measures queues that are larger than the memory.

    benches/backlog long target/release/dunlin
    benches/backlog long nats-server --kind nats --messages 500000
    benches/backlog many target/release/dunlin
    benches/backlog faults target/release/dunlin

Clients use MQTT 3.1.1 with QoS 1, and check the order of all messages. The exit code is 1 if one is lost or reordered.
"""

import pathlib
import tempfile

from .. import command
from . import faults, long, many


def main() -> bool:
    parser = command.parser(__doc__)
    for _, part in command.parts(parser, long, many, faults):
        part.add_argument("binary", type=command.program)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="dunlin-backlog-") as temporary:
        # PostgreSQL runs as another user if this script runs as root.
        pathlib.Path(temporary).chmod(0o755)
        options.run(options, pathlib.Path(temporary))
    return True
