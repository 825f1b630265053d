"""Authentication of clients."""

from abc import ABC, abstractmethod
from collections.abc import Sequence
from dataclasses import KW_ONLY, dataclass, field
from types import EllipsisType
from typing import Literal

from ._values import Pairs, check_choice, check_seconds, check_text, check_type, to_list


@dataclass(frozen=True, kw_only=True)
class Certificate:
    """Verified client certificate. If a proxy has only sent its common name, it has no alternative names or fingerprint."""

    subject: str = ""
    """Complete subject in RFC 2253 format."""
    common_name: str | None = None
    fingerprint: str | None = None
    """SHA-256 hash, as 64 lower-case hexadecimal digits."""
    dns_names: Sequence[str] = ()
    email_addresses: Sequence[str] = ()
    uris: Sequence[str] = ()
    ip_addresses: Sequence[str] = ()


@dataclass(frozen=True)
class Request:
    """Authentication request from a CONNECT packet, or from an AUTH packet that starts a re-authentication."""

    client_id: str
    _: KW_ONLY
    username: str | None = None
    """User name sent by the client, not verified."""
    password: bytes | None = field(default=None, repr=False)
    address: str | None = None
    """IP address and port of the client. None for Unix sockets."""
    listener: str = ""
    certificate: Certificate | None = None
    user_properties: Sequence[tuple[str, str]] = ()
    method: str | None = None
    """Authentication Method. None without enhanced authentication."""
    data: bytes = field(default=b"", repr=False)
    """Authentication Data of the packet."""


@dataclass(frozen=True)
class Rule:
    """Access rule, evaluated by the broker. A `deny` takes precedence over all other rules."""

    permission: Literal["deny", "read", "write", "read-write"]
    filter: str
    """Topic filter. The levels `%c` and `%u` safely stand for the client ID and the user name."""

    def __post_init__(self) -> None:
        check_choice("permission", self.permission, ("deny", "read", "write", "read-write"))
        check_text("filter", self.filter)


@dataclass(frozen=True)
class Grant:
    """Accepts the client.

    Restrictions can be omitted, but can't be None, so that a key that a service has left out never widens access.
    """

    username: str | None
    """Verified user name. None makes the client anonymous."""
    _: KW_ONLY
    rules: Sequence[Rule] | EllipsisType = ...
    """At most 1,024 rules. If there is a list, the client may only do what they allow."""
    attributes: Pairs = ()
    """Information for ACL and filter plugins, at most 64 attributes."""
    expires_in: float | EllipsisType = ...
    """Seconds until the client must authenticate again."""
    recheck_every: float | EllipsisType = ...
    """Seconds between calls of `Auth.resume` while the client is connected."""
    data: bytes = field(default=b"", repr=False)
    """Authentication Data for the CONNACK or final AUTH packet."""

    def __post_init__(self) -> None:
        if self.username is not None:
            check_text("username", self.username)
        if self.rules is not ...:
            check_type("rules", self.rules, list, tuple)
            for index, rule in enumerate(self.rules):
                check_type(f"rules[{index}]", rule, Rule)
        to_list("attributes", self.attributes)
        if self.expires_in is not ...:
            check_seconds("expires_in", self.expires_in)
        if self.recheck_every is not ...:
            check_seconds("recheck_every", self.recheck_every)
        check_type("data", self.data, bytes)


@dataclass(frozen=True)
class Denied:
    """Refuses the client without calling other authenticators."""

    reason: Literal["bad-credentials", "not-authorized", "bad-method"]

    def __post_init__(self) -> None:
        check_choice("reason", self.reason, ("bad-credentials", "not-authorized", "bad-method"))


@dataclass(frozen=True)
class Unavailable:
    """Refuses the client because the plugin cannot decide now, for example while a server is down."""

    reason: str
    """Text for the broker's log."""

    def __post_init__(self) -> None:
        check_text("reason", self.reason)


@dataclass(frozen=True)
class Next:
    """Leaves the decision to the next authenticator."""


@dataclass(frozen=True)
class Continue:
    """Requests more data from the client (MQTT 5, 4.12). An exchange has at most 8 steps."""

    data: bytes
    """Authentication Data for the AUTH packet to the client."""
    state: bytes = field(default=b"", repr=False)
    """At most 16 KiB for `Auth.resume`, which may run in another instance."""

    def __post_init__(self) -> None:
        check_type("data", self.data, bytes)
        check_type("state", self.state, bytes)


# Not a `type` statement, whose value `isinstance` would refuse.
Outcome = Grant | Denied | Unavailable | Next | Continue
"""Result of an authentication request."""


class Auth(ABC):
    """Base class of plugins that authenticate clients."""

    @abstractmethod
    def authenticate(self, request: Request) -> Outcome:
        """Authenticates a connecting client."""

    def resume(self, request: Request, state: bytes, data: bytes) -> Outcome:
        """Continues an enhanced authentication with the `state` of `Continue` and the client's response `data`.

        Also performs the checks of `Grant.recheck_every`. Their request has the granted user name, and no password or
        method. The denials `bad-credentials` and `not-authorized` then disconnect the client.
        """
        return Denied("bad-method")
