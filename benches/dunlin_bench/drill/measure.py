"""Times of the alerts for one failure, and the goals for them."""

import time
from collections.abc import Callable, Collection
from typing import NamedTuple

from .prometheus import SCRAPE_SECONDS, Alert
from .site import Site, wait_for_progress

HEADINGS = ["Scenario", "Alarm", "Alert after", "Other alerts", "Remedy", "Clear after"]
MAX_ALERT_SECONDS = 60
MAX_OTHER_ALERTS = 1
MAX_CLEAR_SECONDS = 180
# Time in which a new alarm reaches an alert: a check of the broker, a scrape, and an evaluation of the rules.
SETTLE_SECONDS = 3 + SCRAPE_SECONDS + 5
# Minimum duration of a failure. Consumers that it holds up count as lagging after 60 s.
FAILURE_SECONDS = 90


class Result(NamedTuple):
    """A row of the table, and the goals that were missed."""

    cells: list[str]
    misses: list[str]


class Drill:
    """Measures one failure. A scenario creates it, causes the failure, and then calls `expect` and `resolve`."""

    def __init__(self, site: Site, title: str) -> None:
        self.site, self.title = site, title
        self.misses: list[str] = []
        if early := site.prometheus.history():
            self.misses.append(f"alerts before the failure: {', '.join(map(str, early))}")
        self.start = time.time()
        print(f"--- Failure, {time.strftime('%T')}")

    def expect(self, kind: str, subjects: Collection[str], threshold: float | None = None) -> None:
        """Waits for the alert about one of the subjects, and then for others. `threshold` is a Unix time."""
        self.kind = kind
        self.wanted = [Alert("DunlinAlarm", kind, subject) for subject in subjects]
        self.threshold = threshold or self.start
        while not self.first_alert() and time.time() < self.threshold + MAX_ALERT_SECONDS:
            time.sleep(1)
        time.sleep(max(self.start + FAILURE_SECONDS - time.time(), SETTLE_SECONDS))
        self.alert = self.first_alert()
        if self.alert is None:
            self.misses.append(f"no alert {' or '.join(map(str, self.wanted))}")
        elif not set(self.wanted) & set(self.site.prometheus.firing()):
            self.misses.append("the alert ended before the remedy")
        self.site.print_state("Before the remedy")

    def first_alert(self) -> Alert | None:
        return next((alert for alert in self.site.prometheus.history() if alert in self.wanted), None)

    def resolve(self, remedy: str, *steps: Callable[[], object]) -> Result:
        """Applies the remedy, and waits until the alerts have cleared and the normal load flows."""
        remedy_start = time.time()
        print(f"--- {remedy}, {time.strftime('%T')}")
        for step in steps:
            step()
        cleared_at = self.wait_until_clear(remedy_start + MAX_CLEAR_SECONDS)
        if cleared_at is None:
            self.misses.append(f"alerts still fire {MAX_CLEAR_SECONDS} s after the remedy")
        else:
            wait_for_progress(*self.site.load)
        history = self.site.prometheus.history()
        delay = history.pop(self.alert) - self.threshold if self.alert else None
        if delay is not None and delay > MAX_ALERT_SECONDS:
            self.misses.append(f"the alert took {delay:.1f} s")
        if len(history) > MAX_OTHER_ALERTS:
            self.misses.append(f"{len(history)} other alerts")
        clear_time = None if cleared_at is None else cleared_at - remedy_start
        cells = [self.title, f"`{self.kind}`", seconds(delay), names(history), remedy, seconds(clear_time)]
        return Result(cells, self.misses)

    def wait_until_clear(self, deadline: float) -> float | None:
        """Returns the Unix time since which no alert fires, once that has lasted. Returns None after the deadline."""
        last_firing = time.time()
        while time.time() < last_firing + SETTLE_SECONDS:
            if self.site.prometheus.firing():
                last_firing = time.time()
            if last_firing > deadline:
                return None
            time.sleep(1)
        return last_firing


def seconds(duration: float | None) -> str:
    return "-" if duration is None else f"{duration:.0f} s"


def names(alerts: Collection[Alert]) -> str:
    return ", ".join(f"`{alert.kind or alert.name}`" for alert in alerts) or "None"
