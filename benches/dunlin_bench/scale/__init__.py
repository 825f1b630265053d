"""Measures brokers with many clients, prints tables and writes all results to benches/results/.

    cargo build --release -p dunlin -p dunlin-million
    benches/scale memory --before old/dunlin    bytes per connection over TCP, TLS and WebSocket
    benches/scale reconnect --logins pbkdf2     15,000 clients log in at once
    benches/scale million                       1,000,000 in-memory connections
    benches/scale devices --runs 3              failover and restarts with 1,000,000 offline devices

The machine needs two idle CPUs and 20,000 open files per process. Except for `devices`, brokers
run on CPU 0 and clients on CPU 1. `benches/scale PART --help` describes the set-up of a part.
"""

from .. import command
from ..command import program
from ..report import save
from . import devices, memory, million, reconnect


def main() -> bool:
    parser = command.parser(__doc__)
    for name, part in command.parts(parser, memory, reconnect, million, devices):
        binary = "dunlin-million" if name == "million" else "dunlin"
        default = str(command.RELEASE / binary)
        part.add_argument("--binary", metavar="PATH", type=program, default=default, help=f"{binary} to measure")
        part.add_argument("--before", metavar="PATH", type=program, help=f"earlier {binary} to compare with")
        if name in ("memory", "reconnect"):
            part.add_argument("--mosquitto", metavar="PATH", type=program, help="Mosquitto to compare with")
        part.add_argument("--runs", type=int, default=1, help="number of runs; tables show the median")
    options = parser.parse_args()
    save(f"scale-{options.part}", {"results": options.run(options)})
    return True
