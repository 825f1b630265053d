"""Authorization of clients: publishing, subscribing and receiving."""

from abc import ABC, abstractmethod
from collections.abc import Sequence
from dataclasses import KW_ONLY, dataclass
from typing import Literal

from ._values import check_choice, check_seconds, check_text

Action = Literal["publish", "receive", "subscribe"]
"""Action that needs authorization. Messages for a subscription are authorized separately, with `receive`."""


@dataclass(frozen=True)
class Client:
    """Connected client."""

    client_id: str
    _: KW_ONLY
    username: str | None = None
    """Verified user name. None for anonymous clients."""
    attributes: Sequence[tuple[str, str]] = ()
    """Information from the authenticator."""
    address: str | None = None
    """IP address and port of the client. None for Unix sockets."""
    listener: str = ""


@dataclass(frozen=True)
class Question:
    """Question whether a client may do something."""

    action: Action
    topic: str
    """Topic name, or topic filter for `subscribe`."""
    _: KW_ONLY
    qos: int = 0
    retain: bool = False
    user_properties: Sequence[tuple[str, str]] = ()
    """User properties of the PUBLISH or SUBSCRIBE packet."""


@dataclass(frozen=True)
class Answer:
    """Answer to a question."""

    effect: Literal["allow", "deny", "next"]
    """`next` leaves the decision to the next authorizer. If none decides, the action is denied."""
    _: KW_ONLY
    ttl: float = 0
    """Seconds for which the broker may cache the answer. Must be 0 if it depends on QoS, RETAIN flag or user properties."""
    scope: str | None = None
    """Topic filter that matches the question's topic. The cached answer applies to all topics that match it."""

    def __post_init__(self) -> None:
        check_choice("effect", self.effect, ("allow", "deny", "next"))
        check_seconds("ttl", self.ttl, allows_zero=True)
        if self.scope is not None:
            check_text("scope", self.scope)


class Acl(ABC):
    """Base class of plugins that authorize clients. They delay other clients while they run, so they cannot use HTTP."""

    @abstractmethod
    def authorize(self, client: Client, question: Question) -> Answer:
        """Decides whether the client may perform the action."""
