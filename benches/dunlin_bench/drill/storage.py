"""Failures of disks and files."""

import pathlib
from collections.abc import Sequence

from .. import mqtt
from ..brokers import Dunlin
from ..processes import wait_until
from .certificates import DatedCertificate
from .load import CLIENT_TIMEOUT, abandon_session
from .measure import Drill, Result
from .site import Disk, Site

BACKUP_SECONDS = 10
# Start of the payload that gets damaged, and the same with one bit flipped.
INTACT, DAMAGED = b"drill-marker-0", b"drill-marker-1"
# Start of a file with a backlog's messages, see broker/log/src/format.rs.
BACKLOG_FILE = b"dunlnlog\x02"


def full_disk(site: Site) -> Result:
    node = site.nodes[2]
    disk = Disk(node.directory / "data", 256)
    site.start()
    drill = Drill(site, "A disk is full")
    # Half of the default `limits.disk_reserve`.
    disk.fill(free_mebibytes=32)
    drill.expect("disk_full", [node.name])
    return drill.resolve("Free some space", disk.free)


def backlog_file(node: Dunlin) -> pathlib.Path | None:
    """Returns the node's copy of the backlog file with the marked payload."""
    for path in node.directory.rglob("*.log"):
        with open(path, "rb") as file:
            if file.read(len(BACKLOG_FILE)) == BACKLOG_FILE and INTACT in file.read():
                return path
    return None


def start_with_backlog(site: Site) -> Dunlin:
    """Returns the node on which the client `offline` has a backlog with the marked payload."""
    site.start()
    node = site.nodes[2]
    abandon_session(node.port, "offline", "images/#")
    # A queue keeps its first 8 MiB in memory.
    with mqtt.Client(node.port, "camera", timeout=CLIENT_TIMEOUT) as client:
        for number in range(300):
            client.send(mqtt.publish("images/door", (INTACT if number == 200 else b"").ljust(64_000), packet_id=1))
            client.expect_accepted()
    wait_until("all nodes have the backlog", lambda: all(map(backlog_file, site.nodes)), 1)
    return node


def damage(nodes: Sequence[Dunlin]) -> None:
    for path in [backlog_file(node) for node in nodes]:
        with open(str(path), "r+b") as file:
            file.seek(file.read().index(INTACT))
            file.write(DAMAGED)


def damaged_copy(site: Site) -> Result:
    node = start_with_backlog(site)
    drill = Drill(site, "One copy of a file is damaged, from the start of a scrub")
    damage([node])
    site.manage(node, "store", "scrub")
    drill.expect("disk_unreliable", [node.name])
    # The second scrub fails if damage remains.
    return drill.resolve("None, the node repairs the file", lambda: site.manage(node, "store", "scrub"))


def damaged_data(site: Site) -> Result:
    owner = start_with_backlog(site)
    drill = Drill(site, "All copies of a file are damaged, from the start of a scrub")
    damage(site.nodes)
    site.run(owner, "store", "scrub")
    drill.expect("store_damaged", [node.name for node in site.nodes])
    return drill.resolve("`dunlin purge`", lambda: site.manage(owner, "purge", "offline"))


def failing_backup(site: Site) -> Result:
    disk = Disk(site.directory / "backups", 256)
    site.start({"backup.interval": f"{BACKUP_SECONDS}s", "backup.directory": disk.path})
    wait_until("a backup exists", lambda: list(disk.path.glob("*.backup")))
    drill = Drill(site, "The disk for backups is full, from the next backup")
    disk.fill(free_mebibytes=1)
    due = max(path.stat().st_mtime for path in disk.path.glob("*.backup")) + BACKUP_SECONDS
    drill.expect("backup_failed", [node.name for node in site.nodes], due)
    return drill.resolve("Free some space", disk.free)


def old_certificate(site: Site) -> Result:
    certificate = DatedCertificate(site.directory, days=90)
    site.add_listener("tls", certificate.listener)
    site.start()
    drill = Drill(site, "A certificate has 2 of 90 days left")
    certificate.issue(age_days=88)
    drill.expect("certificate_expiring", [str(certificate.file)])
    return drill.resolve("Replace the file", certificate.issue)


SCENARIOS = {
    "full-disk": full_disk,
    "damaged-copy": damaged_copy,
    "damaged-data": damaged_data,
    "failing-backup": failing_backup,
    "old-certificate": old_certificate,
}
