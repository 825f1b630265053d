"""Results of the cases."""

import dataclasses
import math
import statistics
from dataclasses import dataclass, field
from typing import Self

from ..observers import Samples
from ..report import Table
from .case import Run

TABLE = Table("<17", "<42", ">4", ">10", ">9", ">9", ">7", ">10", "")


@dataclass
class Row:
    """Result of all runs of one operation."""

    case: str
    operation: str
    runs: int = 0
    # Median duration. If `is_capped` is set, the operation takes longer than this.
    seconds: float | None = None
    is_capped: bool = False
    pair_p99_ms: float | None = None
    pair_max_ms: float | None = None
    pair_samples: int = 0
    connect_max_ms: float | None = None
    # Further results of the last run.
    figures: dict[str, object] = field(default_factory=dict)
    error: str | None = None

    @classmethod
    def of(cls, case: str, runs: list[Run], messages: Samples, connects: Samples, cap: float) -> Self:
        def during_runs(samples: Samples) -> list[float]:
            windows = [(run.start, run.observed_until()) for run in runs]
            return sorted(
                took * 1000 for at, took in samples if any(at <= end and at + took >= start for start, end in windows)
            )

        latencies, durations = during_runs(messages), [run.end - run.start for run in runs if run.end]
        is_capped = len(durations) < len(runs)
        return cls(
            case,
            runs[0].operation,
            runs=len(runs),
            seconds=cap if is_capped else statistics.median(durations),
            is_capped=is_capped,
            pair_p99_ms=latencies[math.ceil(len(latencies) * 0.99) - 1] if latencies else None,
            pair_max_ms=max(latencies, default=None),
            pair_samples=len(latencies),
            connect_max_ms=max(during_runs(connects), default=None),
            figures=runs[-1].figures,
        )

    def to_json(self) -> dict[str, object]:
        fields = dataclasses.asdict(self).items()
        return {name: round(it, 4) if isinstance(it, float) else it for name, it in fields if it is not None}


def print_header(binary: str) -> None:
    print(f"\n{binary}")
    TABLE.print("case", "operation", "runs", "duration", "pair p99", "pair max", "samples", "new client", "")


def print_row(row: Row) -> None:
    if row.error or row.seconds is None:
        print(f"{row.case:17} FAILED: {row.error}", flush=True)
        return
    duration = f"> {row.seconds:g} s" if row.is_capped else milliseconds(row.seconds * 1000)
    pair = [milliseconds(row.pair_p99_ms), milliseconds(row.pair_max_ms), row.pair_samples or ""]
    figures = "".join(f" {name}={value}" for name, value in row.figures.items())
    TABLE.print(row.case, row.operation, row.runs, duration, *pair, milliseconds(row.connect_max_ms), figures)


def milliseconds(value: float | None) -> str:
    if value is None:
        return ""
    return f"{value / 1000:.2f} s" if value >= 1000 else f"{value:.1f} ms"
