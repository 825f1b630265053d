"""Checks and conversions of values for the broker.

Python doesn't enforce annotations, and the generated bindings fail without naming the wrong value. Type errors only name
the type of a value, because it may be a secret.
"""

from collections.abc import Mapping, Sequence

type Pairs = Mapping[str, str] | Sequence[tuple[str, str]]
"""Names and values. A sequence can contain a name more than once."""

U32_MAX = 2**32 - 1


def check_type(name: str, value: object, *expected: type) -> None:
    """Raises TypeError unless the value has one of the expected types."""
    if not isinstance(value, expected):
        names = " or ".join(kind.__name__ for kind in expected)
        raise TypeError(f"`{name}` must be {names}, not {type(value).__name__}")


def check_text(name: str, value: str) -> None:
    """Raises an exception unless the value is a string that UTF-8 can encode."""
    check_type(name, value, str)
    value.encode()


def check_choice(name: str, value: str, choices: tuple[str, ...]) -> None:
    """Raises an exception unless the value is one of the choices."""
    check_type(name, value, str)
    if value not in choices:
        raise ValueError(f"`{name}` must be one of {', '.join(choices)}, not {value!r}")


def check_seconds(name: str, value: float, *, allows_zero: bool = False) -> None:
    """Raises an exception unless the value is a positive number."""
    check_type(name, value, int, float)
    # Both comparisons are false for NaN.
    if value > 0 or (allows_zero and value == 0):
        return
    raise ValueError(f"`{name}` must be a positive number of seconds, not {value}")


def to_list(name: str, pairs: Pairs) -> list[tuple[str, str]]:
    """Checks names and values, and returns them as a list."""
    check_type(name, pairs, Mapping, list, tuple)
    result = list(pairs.items() if isinstance(pairs, Mapping) else pairs)
    for pair in result:
        if not isinstance(pair, tuple) or len(pair) != 2:
            raise TypeError(f"`{name}` must be a dict, or a list of (name, value) tuples")
        check_text(f"{name}: name", pair[0])
        check_text(f"{name}: {pair[0]}", pair[1])
    return result
