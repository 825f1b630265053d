"""Access rules of which the first match decides."""

from collections.abc import Sequence
from dataclasses import KW_ONLY, dataclass
from types import EllipsisType
from typing import Literal

from ._values import check_choice, check_text, check_type
from .auth import Rule

# The plugin API only has unordered rules, so the order and the conditions are encoded as denials with this prefix. Such a
# marker says what the denials after it mean.
_PREFIX = "$ordered/"

_ALL_LEVELS = (0, 1, 2)


@dataclass(frozen=True)
class OrderedRule:
    """Rule for publishing or for receiving, in a list for `ordered_rules`."""

    effect: Literal["allow", "deny"]
    filter: str
    """Topic filter, as in a `Rule`."""
    _: KW_ONLY
    qos: Sequence[int] = _ALL_LEVELS
    """QoS levels of the PUBLISH, will or subscription to which the rule applies."""
    retain: bool | EllipsisType = ...
    """Required RETAIN flag. Only rules for publishing can have one."""

    def __post_init__(self) -> None:
        check_choice("effect", self.effect, ("allow", "deny"))
        check_text("filter", self.filter)
        check_type("qos", self.qos, list, tuple)
        if not self.qos or any(level not in _ALL_LEVELS for level in self.qos):
            raise ValueError("`qos` must have levels from 0 to 2")
        if self.retain is not ...:
            check_type("retain", self.retain, bool)


def ordered_rules(*, publish: Sequence[OrderedRule] = (), receive: Sequence[OrderedRule] = ()) -> list[Rule]:
    """Returns the rules of a `Grant` in which the first match of each list decides.

    Topics without a match are denied. Don't add other rules to the result.
    """
    if any(rule.retain is not ... for rule in receive):
        raise ValueError("only rules for publishing can have `retain`")
    return _section("write", publish) + _section("read", receive)


def _section(direction: Literal["read", "write"], rules: Sequence[OrderedRule]) -> list[Rule]:
    encoded = [Rule("deny", _PREFIX + direction)]
    last_marker: str = direction
    for rule in rules:
        condition = _condition_marker(rule)
        if condition is None and rule.effect == "allow":
            encoded.append(Rule(direction, rule.filter))
            continue
        if rule.filter.startswith(_PREFIX):
            raise ValueError(f"Dunlin reserves the filter {rule.filter[:100]!r}")
        marker = condition or direction
        if marker != last_marker:
            encoded.append(Rule("deny", _PREFIX + marker))
            last_marker = marker
        encoded.append(Rule("deny", rule.filter))
    return encoded


def _condition_marker(rule: OrderedRule) -> str | None:
    """Returns a marker without its prefix, such as `allow/qos=0,1/retain=false`, or None without a condition."""
    levels = [str(level) for level in _ALL_LEVELS if level in rule.qos]
    marker = f"{rule.effect}/qos={','.join(levels)}"
    if rule.retain is not ...:
        return f"{marker}/retain={str(rule.retain).lower()}"
    return marker if len(levels) < len(_ALL_LEVELS) else None
