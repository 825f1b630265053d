"""SDK for auth and ACL plugins of the Dunlin MQTT broker.

A plugin is the class `Plugin` in the module `plugin`, a subclass of `Auth` or `Acl`. The broker passes the keys of its
configuration to the constructor, as keyword arguments. It may create several instances and replace them at any time.

The modules `http`, `crypto`, `metrics` and `topic` have helpers, and `testing` replaces the broker in unit tests. For the
log, clocks and random numbers, use the standard library.
"""

from .acl import Acl, Answer, Client, Question
from .auth import (
    Auth,
    Certificate,
    Continue,
    Denied,
    Grant,
    Next,
    Outcome,
    Request,
    Rule,
    Unavailable,
)
from .errors import ConfigError, HashError, HttpError, TokenError
from .ordered import OrderedRule, ordered_rules

__all__ = [
    "Acl",
    "Answer",
    "Auth",
    "Certificate",
    "Client",
    "ConfigError",
    "Continue",
    "Denied",
    "Grant",
    "HashError",
    "HttpError",
    "Next",
    "OrderedRule",
    "Outcome",
    "Question",
    "Request",
    "Rule",
    "TokenError",
    "Unavailable",
    "ordered_rules",
]
