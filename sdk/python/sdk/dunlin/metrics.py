"""Counters and gauges in the broker's metric `dunlin_plugin_value`. The broker accepts 64 names, and ignores others."""

from . import _host
from ._values import check_text, check_type


def add(name: str, amount: int = 1) -> None:
    """Adds to a counter."""
    check_text("name", name)
    check_type("amount", amount, int)
    if not 0 <= amount < 2**64:
        raise ValueError(f"`amount` must be between 0 and 2**64 - 1, not {amount}")
    _host.current().add_metric(name, amount)


def set(name: str, value: float) -> None:
    """Sets a gauge."""
    check_text("name", name)
    check_type("value", value, int, float)
    _host.current().set_metric(name, float(value))
