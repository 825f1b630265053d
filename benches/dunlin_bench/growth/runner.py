"""Runs the cases of a stage, and observes their broker meanwhile."""

import os
import pathlib
import signal
import tempfile
import time
from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass
from multiprocessing.connection import Connection

from .. import mqtt
from ..observers import PROCESSES, Observer, Samples, connect_clients, exchange_messages
from ..processes import Failure
from .broker import Broker
from .case import Case, Context, Run, Stage
from .data import DataSets
from .report import Row

# Maximum seconds for a start that isn't measured, and for the preparations of a case.
SETUP_TIMEOUT = 180
MESSAGE_INTERVAL = 0.01


def observe_pair(control: Connection, port: int) -> Samples:
    publisher, subscriber = mqtt.Client(port, "pair-publisher"), mqtt.Client(port, "pair-subscriber")
    subscriber.subscribe("pair/x")
    return exchange_messages(control, publisher, subscriber, "pair/x", MESSAGE_INTERVAL)


@dataclass(frozen=True)
class Runner:
    binary: str
    scratch: pathlib.Path
    data: DataSets
    size: int
    runs: int
    cap: float

    def run(self, stage: Stage, names: Collection[str]) -> Iterator[Row]:
        cases = [case for case in stage.cases if case.name in names]
        if not cases:
            return
        with tempfile.TemporaryDirectory(dir=self.scratch) as temporary:
            directory = pathlib.Path(temporary)
            if stage.data:
                self.data.copy(stage.data, self.size, directory / "data")
            broker = Broker(self.binary, directory, stage.settings, stage.files(self.size))
            try:
                for case in cases:
                    try:
                        rows = self.observe(case.name, case.run, broker) if case.run else [self.restart(case, broker)]
                    except (Failure, OSError) as error:
                        rows = [Row(case.name, "", error=str(error))]
                    # The broker may still be busy with an unfinished operation.
                    if any(row.error or row.is_capped for row in rows):
                        broker.kill()
                    yield from rows
            finally:
                broker.kill()

    def restart(self, case: Case, broker: Broker) -> Row:
        broker.kill()
        start = time.monotonic()
        if not broker.starts_within(self.cap):
            return Row(case.name, "start", seconds=self.cap, runs=1, is_capped=True)
        seconds = time.monotonic() - start
        return Row(case.name, "start", seconds=seconds, runs=1, figures={"rss_mib": broker.resident_mib()})

    def observe(self, name: str, function: Callable[[Context], None], broker: Broker) -> list[Row]:
        if not broker.is_running and not broker.starts_within(SETUP_TIMEOUT):
            raise Failure(f"the broker is not ready after {SETUP_TIMEOUT} s")
        pair = Observer(lambda control: observe_pair(control, broker.ports["pair"]))
        probe = Observer(lambda control: connect_clients(control, broker.ports["probe"]))
        try:
            runs = self.execute(function, broker)
        finally:
            messages, connects = pair.finish(), probe.finish()
        operations: dict[str, list[Run]] = {}
        for run in runs:
            operations.setdefault(run.operation, []).append(run)
        return [Row.of(name, runs, messages, connects, self.cap) for runs in operations.values()]

    def execute(self, function: Callable[[Context], None], broker: Broker) -> list[Run]:
        """Runs a case in a new process. If an operation exceeds the cap, it is the last one and has no end."""
        results, sender = PROCESSES.Pipe(duplex=False)

        def run_case() -> None:
            signal.signal(signal.SIGTERM, signal.SIG_DFL)
            # The load must not take the processor from the broker or the observers.
            os.nice(10)
            try:
                function(Context(broker, self.size, self.runs, self.cap, sender))
                sender.send(None)
            except (Failure, OSError) as error:
                sender.send(Failure(str(error)))

        process = PROCESSES.Process(target=run_case, daemon=True)
        process.start()
        sender.close()
        runs: list[Run] = []
        current: Run | None = None
        try:
            while results.poll(self.cap if current else SETUP_TIMEOUT):
                match results.recv():
                    case Run(end=None) as started:
                        current = started
                    case Run() as finished:
                        runs.append(finished)
                        current = None
                    case Failure() as failure:
                        raise failure
                    case _:
                        return runs
        except EOFError:
            raise Failure("the case has crashed") from None
        finally:
            process.kill()
            process.join()
        if not current:
            raise Failure(f"the case is not prepared after {SETUP_TIMEOUT} s")
        return [*runs, current]
