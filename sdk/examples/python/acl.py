"""ACL plugin in Python. Denies topics that start with a configured prefix and allows all others."""

import json

from wit_world import exports
from wit_world.exports.acl import Answer, Effect, Question
from wit_world.imports.types import Client

MANIFEST = {
    "name": "acl-python",
    "version": "0.1.0",
    "schema": {
        "type": "object",
        "required": ["prefix"],
        "properties": {"prefix": {"type": "string"}},
        "additionalProperties": False,
    },
}

# componentize-py creates a new object for each call, so the configuration is stored in the module.
prefix = ""


class Plugin(exports.Plugin):
    def describe(self) -> str:
        return json.dumps(MANIFEST)

    def configure(self, config: str) -> None:
        # The broker has already validated the configuration against the schema. To reject it for
        # another reason, raise componentize_py_types.Err with a message for the operator.
        global prefix
        prefix = json.loads(config)["prefix"]


class Acl(exports.Acl):
    def authorize(self, who: Client, questions: list[Question]) -> list[Answer]:
        return [
            Answer(
                effect=Effect.DENY if question.topic.startswith(prefix) else Effect.ALLOW,
                ttl_ms=60_000,
                scope=None,
            )
            for question in questions
        ]
