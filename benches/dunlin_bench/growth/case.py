"""The interface between cases and the code that runs them."""

import contextlib
import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from multiprocessing.connection import Connection

from ..brokers import Settings
from .broker import Broker
from .data import DataSet

# Seconds of observation for each run of an operation. Five runs then give enough samples for a 99th percentile.
MIN_WINDOW = 0.25
# Seconds of observation after an operation, for work that the broker finishes after its answer.
AFTERMATH = 0.05


@dataclass
class Run:
    """One run of an operation. Times are readings of the monotonic clock, which all processes share."""

    operation: str
    start: float
    end: float | None = None
    figures: dict[str, object] = field(default_factory=dict)

    def observed_until(self) -> float:
        return float("inf") if self.end is None else max(self.start + MIN_WINDOW, self.end + AFTERMATH)


@dataclass(frozen=True)
class Context:
    """Access of a case to its broker. The case runs in a process of its own, and reports through `results`."""

    broker: Broker
    size: int
    run_count: int
    cap: float
    results: Connection

    def runs(self) -> Iterator[int]:
        """Counts the runs. Starts no further one after the cap."""
        deadline = time.monotonic() + self.cap
        for number in range(self.run_count):
            yield number
            if time.monotonic() > deadline:
                return

    @contextlib.contextmanager
    def measure(self, operation: str) -> Iterator[dict[str, object]]:
        """Measures a `with` block, which can add further results to the dictionary."""
        run = Run(operation, time.monotonic())
        self.results.send(run)
        yield run.figures
        run.end = time.monotonic()
        self.results.send(run)
        time.sleep(max(run.observed_until() - time.monotonic(), 0))


@dataclass(frozen=True)
class Case:
    name: str
    summary: str
    # Without a function, the case measures one start of the broker with the data that earlier cases have left.
    run: Callable[[Context], None] | None


@dataclass(frozen=True)
class Stage:
    """Cases that share a broker."""

    cases: list[Case]
    data: DataSet | None = None
    settings: Settings = field(default_factory=dict)
    # Returns the files of the broker for a size.
    files: Callable[[int], Mapping[str, str]] = lambda _: {}
