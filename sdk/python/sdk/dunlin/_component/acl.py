"""Exports of an ACL plugin. componentize-py creates one object of each class that `guest` registers."""

from wit.exports.dunlin.plugin_v0_1 import acl as wit
from wit.exports.dunlin.plugin_v0_1 import plugin
from wit.imports.dunlin.plugin_v0_1 import types

from .. import acl
from .._values import U32_MAX
from .faults import traps
from .lifecycle import Lifecycle

ACTIONS: dict[wit.Action, acl.Action] = {
    wit.Action.PUBLISH: "publish",
    wit.Action.RECEIVE: "receive",
    wit.Action.SUBSCRIBE: "subscribe",
}
EFFECTS = {"allow": wit.Effect.ALLOW, "deny": wit.Effect.DENY, "next": wit.Effect.NEXT}

# The class is abstract, but only serves to check the author's subclass.
_lifecycle = Lifecycle(acl.Acl)  # type: ignore[type-abstract]


@plugin.guest
class Plugin:
    describe = _lifecycle.describe
    configure = _lifecycle.configure


@wit.guest
class Acl:
    @traps
    def authorize(self, who: types.Client, questions: list[wit.Question]) -> list[wit.Answer]:
        client = acl.Client(
            who.client_id, username=who.username, attributes=who.attributes, address=who.address, listener=who.listener
        )
        return [_answer(_lifecycle.instance.authorize(client, _question(question))) for question in questions]


def _question(question: wit.Question) -> acl.Question:
    return acl.Question(
        ACTIONS[question.action],
        question.topic,
        qos=question.qos.value,
        retain=question.retain,
        user_properties=question.user_properties,
    )


def _answer(answer: object) -> wit.Answer:
    if not isinstance(answer, acl.Answer):
        raise TypeError(f"`authorize` must return an instance of Answer, not {type(answer).__name__}")
    return wit.Answer(EFFECTS[answer.effect], int(min(answer.ttl * 1000, U32_MAX)), answer.scope)
