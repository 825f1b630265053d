"""The cluster of one scenario, with its Prometheus and its normal load."""

import contextlib
import os
import pathlib
import subprocess
import time

from ..brokers import Dunlin, Settings, cluster, toml_lines
from ..processes import HOST, TIMEOUT, Failure, free_port, output, wait_until
from .load import Actor, Consumer, Publisher
from .prometheus import Prometheus

# Filter for the messages of the normal load.
READINGS = "sensors/#"


class Site:
    """Nothing runs before `start`, so a scenario can add listeners and disks first."""

    def __init__(self, stack: contextlib.ExitStack, binary: str, directory: pathlib.Path, rules: str) -> None:
        self.stack, self.binary, self.directory = stack, binary, directory
        self.nodes = cluster(binary, directory, {})
        self.ports = [node.port for node in self.nodes]
        self.prometheus = Prometheus(directory, self.nodes, rules)
        self.load: list[Actor] = []

    def add_listener(self, name: str, keys: Settings) -> list[int]:
        """Gives each node a second listener, and returns their ports."""
        ports = [free_port() for _ in self.nodes]
        for node, port in zip(self.nodes, ports, strict=True):
            second = {"name": name, "address": f"{HOST}:{port}", **keys}
            node.settings["listeners"] = [{"address": f"{HOST}:{node.port}"}, second]
        return ports

    def start(self, settings: Settings | None = None) -> None:
        """Returns when the load flows and Prometheus has scraped all nodes."""
        for node in self.nodes:
            (node.directory / "dunlin.toml").write_text(toml_lines({**node.settings, **(settings or {})}))
            self.stack.enter_context(node)
        self.wait_until_healthy()
        self.stack.enter_context(self.prometheus)
        for number in range(len(self.nodes)):
            ports = self.ports[number:] + self.ports[:number]
            self.load.append(Publisher(ports, f"sensor-{number}", f"sensors/{number}", rate=1))
            self.load.append(Consumer(ports, f"backend-{number}", READINGS))
        wait_for_progress(*self.load)
        self.prometheus.wait_until("all nodes are scraped", lambda: self.prometheus.query("sum(up) == 3"))

    def wait_until_healthy(self) -> None:
        for node in self.nodes:
            node.wait_until_ready()
        for node in self.nodes:
            node.wait_until(f"{node.name} has all replicas", node.has_all_replicas)

    def run(self, node: Dunlin, *arguments: str) -> subprocess.CompletedProcess[str]:
        """Runs a command of `dunlin` against a node, and prints it with its output."""
        command = [self.binary, *arguments, f"--config={node.directory / 'dunlin.toml'}"]
        result = subprocess.run(
            command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=TIMEOUT, check=False
        )
        print(f"{node.name}$ dunlin {' '.join(arguments)}\n{result.stdout}{result.stderr}", end="")
        return result

    def manage(self, node: Dunlin, *arguments: str) -> None:
        """Runs a command of `dunlin` that must succeed."""
        if self.run(node, *arguments).returncode != 0:
            raise Failure(f"`dunlin {' '.join(arguments)}` failed")

    def print_state(self, heading: str) -> None:
        """Prints the alerts so far, and the alarms of the first node that answers."""
        print(f"--- {heading}, {time.strftime('%T')}")
        try:
            firing = self.prometheus.firing()
            for alert, start in self.prometheus.history().items():
                state = "firing" if alert in firing else "cleared"
                print(f"alert at {time.strftime('%T', time.localtime(start))}, {state}: {alert}")
        except OSError as error:
            print(f"cannot ask Prometheus: {error}")
        for node in self.nodes:
            if self.run(node, "alarms").returncode == 0:
                break


def wait_for_progress(*actors: Actor) -> None:
    """Waits until each of these clients has succeeded once more."""
    before = {actor: actor.successes for actor in actors}
    wait_until("all clients make progress", lambda: all(actor.successes > count for actor, count in before.items()))


class Disk:
    """A small file system in memory, which ends with the scenario's mount namespace."""

    def __init__(self, path: pathlib.Path, mebibytes: int) -> None:
        self.path = path
        path.mkdir()
        output("mount", "-t", "tmpfs", "-o", f"size={mebibytes}m,mode=700", "drill", str(path))

    def fill(self, free_mebibytes: int) -> None:
        with open(self.path / "ballast", "wb") as file:
            space = os.statvfs(self.path)
            os.posix_fallocate(file.fileno(), 0, space.f_bavail * space.f_frsize - (free_mebibytes << 20))

    def free(self) -> None:
        (self.path / "ballast").unlink()
