"""Exports of an auth plugin. componentize-py creates one object of each class that `guest` registers."""

import math

from wit.exports.dunlin.plugin_v0_1 import auth as wit
from wit.exports.dunlin.plugin_v0_1 import plugin
from wit.imports.dunlin.plugin_v0_1 import client_certificate
from wit.imports.dunlin.plugin_v0_1.client_certificate import (
    NameType,
    alternative_names,
)

from .. import auth
from .._values import U32_MAX, to_list
from .faults import traps
from .lifecycle import Lifecycle

PERMISSIONS = {
    "deny": wit.Permission.DENY,
    "read": wit.Permission.READ,
    "write": wit.Permission.WRITE,
    "read-write": wit.Permission.READ_WRITE,
}
DENIALS: dict[str, wit.Denial] = {
    "bad-credentials": wit.Denial_BadCredentials(),
    "not-authorized": wit.Denial_NotAuthorized(),
    "bad-method": wit.Denial_BadMethod(),
}

# The class is abstract, but only serves to check the author's subclass.
_lifecycle = Lifecycle(auth.Auth)  # type: ignore[type-abstract]


@plugin.guest
class Plugin:
    describe = _lifecycle.describe
    configure = _lifecycle.configure


@wit.guest
class Auth:
    @traps
    def authenticate(self, request: wit.Request) -> wit.Outcome:
        return _outcome("authenticate", _lifecycle.instance.authenticate(_request(request)))

    @traps
    def resume(self, request: wit.Request, state: bytes, data: bytes) -> wit.Outcome:
        return _outcome("resume", _lifecycle.instance.resume(_request(request), state, data))


def _request(request: wit.Request) -> auth.Request:
    return auth.Request(
        request.client_id,
        username=request.username,
        password=request.password,
        address=request.address,
        listener=request.listener,
        certificate=None if request.certificate is None else _certificate(request.certificate),
        user_properties=request.user_properties,
        method=request.method,
        data=request.data,
    )


def _certificate(certificate: wit.Certificate) -> auth.Certificate:
    return auth.Certificate(
        subject=certificate.subject,
        common_name=certificate.common_name,
        fingerprint=client_certificate.fingerprint(),
        dns_names=alternative_names(NameType.DNS),
        email_addresses=alternative_names(NameType.EMAIL),
        uris=alternative_names(NameType.URI),
        ip_addresses=alternative_names(NameType.IP),
    )


def _outcome(method: str, outcome: object) -> wit.Outcome:
    match outcome:
        case auth.Grant():
            return wit.Outcome_Granted(_grant(outcome))
        case auth.Denied():
            return wit.Outcome_Denied(DENIALS[outcome.reason])
        case auth.Unavailable():
            return wit.Outcome_Denied(wit.Denial_Unavailable(outcome.reason))
        case auth.Next():
            return wit.Outcome_Next()
        case auth.Continue():
            _require_resume("Continue")
            return wit.Outcome_Continue(wit.Step(outcome.data, outcome.state))
    raise TypeError(
        f"`{method}` must return an instance of Grant, Denied, Unavailable, Next or Continue, not {type(outcome).__name__}"
    )


def _grant(grant: auth.Grant) -> wit.Grant:
    attributes = to_list("attributes", grant.attributes)
    if grant.recheck_every is not ...:
        _require_resume("recheck_every")
        attributes.append(("$recheck", str(_whole_seconds(grant.recheck_every))))
    return wit.Grant(
        username=grant.username,
        attributes=attributes,
        expires_in=None if grant.expires_in is ... else _whole_seconds(grant.expires_in),
        rules=None if grant.rules is ... else [wit.Rule(PERMISSIONS[rule.permission], rule.filter) for rule in grant.rules],
        data=grant.data,
    )


def _require_resume(feature: str) -> None:
    # With the inherited method, a recheck would never disconnect a removed user.
    if type(_lifecycle.instance).resume is auth.Auth.resume:
        raise TypeError(f"`{feature}` needs the method `resume`; add it next to `authenticate`")


def _whole_seconds(seconds: float) -> int:
    return math.ceil(min(seconds, U32_MAX))
