"""Hooks for Schemathesis, which give operations an example that must succeed, and the tag `example`.

Few random requests name an existing object or meet all rules. `admin/schema.rs` creates the objects that the examples name.
"""

from base64 import b64encode

import schema_hooks  # noqa: F401
import schemathesis
from schemathesis.generation.meta import TestPhase

YEAR_2100 = 4_102_444_800_000
PROFILE = {"attributes": {"site": "north"}, "expires_at": YEAR_2100}
IMPORT = {"users": [{"name": name, "generate": True, **PROFILE} for name in ["pump", "imported"]], "keep_old_seconds": 3600}
# Parameters and body by operation. The examples run in any order.
EXAMPLES = {
    "list_users": {"attribute": ["site=n*"]},
    "get_user": {"name": "pump"},
    "create_user": {"body": {"name": "created", "generate": True, **PROFILE}},
    "set_password": {"name": "pump", "body": {"generate": True, "keep_old_seconds": 3600}},
    "update_user": {"name": "pump", "body": {"attributes": {"floor": "2", "room": None}, "expires_at": YEAR_2100}},
    "delete_user": {"name": "valve"},
    "check_user_import": {"body": IMPORT},
    "read_user_file": {"generate": True, "body": {"content_base64": b64encode(b"name,password\nchosen,x\nrandom,").decode()}},
    "hash_passwords": {"body": {"passwords": ["x"]}},
    "import_users": {"replace": True, "body": IMPORT},
    "export_users": {"limit": 2},
    "delete_users": {"body": {"names": ["lamp", "unknown"]}},
    "create_rule": {"body": {"clients": "user", "user": "pump", "access": "read", "topic": "pumps/#"}},
    "delete_rule": {"rule": 2},
    "create_token": {"body": {"name": "created", "role": "publish", "topics": ["pumps/+"], "expires_at": YEAR_2100}},
    "delete_token": {"name": "revoked"},
    "list_clients": {"property": ["fw=1.*"], "attribute": ["site"], "sort": "received"},
    "get_client": {"id": "pump"},
    "disconnect_clients": {"property": ["fw=2.*"], "session": True, "confirm": True},
    "create_ban": {"confirm": True, "body": {"kind": "client", "value": "cp-*", "pattern": True}},
    "ban_clients": {"property": ["fw=3.*"], "confirm": True, "body": {"seconds": 3600, "reason": "floods the broker"}},
    "unban_clients": {"property": ["fw=4.*"]},
    "list_bans": {"all": True},
    "list_tokens": {},
}


@schemathesis.hook
def before_load_schema(_context, document):
    operations = {operation["operationId"]: operation for path in document["paths"].values() for operation in path.values()}
    for operation_id, example in EXAMPLES.items():
        operation = operations[operation_id]
        operation["tags"].append("example")
        # A random version or node would end most requests before they change anything.
        parameters = {entry["name"]: entry for entry in operation["parameters"] if entry["name"] not in ("version", "node")}
        operation["parameters"] = list(parameters.values())
        for name, value in example.items():
            target = operation["requestBody"]["content"]["application/json"] if name == "body" else parameters[name]
            target["example"] = value


@schemathesis.check
def example_succeeds(_context, response, case):
    if case.meta.phase.name == TestPhase.EXAMPLES:
        assert response.status_code == 200, "the example has failed"
