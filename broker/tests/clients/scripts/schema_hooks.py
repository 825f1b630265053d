"""Hooks for Schemathesis, which accept the refusals that `openapi.json` can't predict.

All other checks still apply to these responses.
"""

import re

import schemathesis
from schemathesis.core.failures import AcceptedNegativeData
from schemathesis.openapi.checks import RejectedPositiveData

# Beginnings of the errors for rules that the schemas don't have.
RULES = [
    # These depend on the settings or the time.
    r"(attribute|property): the broker doesn't keep ",
    r"expires_at: must be in the future",
    # These combine several parameters or fields.
    r"the filter (needs a condition|must have at most)",
    r"the request has no filter",
    r"set either `password`",
    r"user: (only allowed|required) if ",
    r"users\[\d+\]\.name: an earlier user",
    # These texts have a syntax of their own, or a length in bytes.
    r"address: must be an IP address",
    r"(attribute|property): the name must ",
    r"(users\[\d+\]\.)?(name: must|password_hash: |attributes)",
    r"(user|topic): (must not|.* is not a topic filter)",
    r"topics: ",
    r"content_base64: must be Base64",
]


@schemathesis.hook
def filter_failure(_context, failure, _case, response):
    """Returns whether a failure counts."""
    match failure, response.status_code:
        case RejectedPositiveData(), 400:
            return not any(re.match(rule, response.json()["error"]) for rule in RULES)
        case RejectedPositiveData(), 428:
            return response.json()["code"] != "confirmation_required"
        case AcceptedNegativeData(), 413:
            # The limits of a body apply before its types.
            return False
    return True
