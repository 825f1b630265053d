"""Encoding of ordered rules."""

from typing import Any

import pytest
from dunlin import OrderedRule, Rule, ordered_rules


def test_order_and_conditions_are_encoded_as_denials() -> None:
    publish = [OrderedRule("allow", "a", qos=[1, 0], retain=False), OrderedRule("deny", "b"), OrderedRule("allow", "#")]
    receive = [OrderedRule("deny", "c"), OrderedRule("allow", "#")]
    assert ordered_rules(publish=publish, receive=receive) == [
        Rule("deny", "$ordered/write"),
        Rule("deny", "$ordered/allow/qos=0,1/retain=false"),
        Rule("deny", "a"),
        Rule("deny", "$ordered/write"),
        Rule("deny", "b"),
        Rule("write", "#"),
        Rule("deny", "$ordered/read"),
        Rule("deny", "c"),
        Rule("read", "#"),
    ]


@pytest.mark.parametrize(
    ("fields", "cause"),
    [
        ({"filter": "$ordered/allow/qos=0"}, "reserves"),
        ({"filter": "a", "qos": []}, "qos"),
        ({"filter": "a", "qos": [3]}, "qos"),
        ({"filter": "a", "retain": True}, "retain"),
    ],
)
def test_rules_that_the_broker_would_misread_are_errors(fields: dict[str, Any], cause: str) -> None:
    with pytest.raises(ValueError, match=cause):
        ordered_rules(receive=[OrderedRule("deny", **fields)])
