"""Generates helm/values.schema.json. It describes the values of the chart, and in `config` all configuration keys of the
broker.

usage: dunlin config reference | python schema.py > helm/values.schema.json
"""

import json
import re
import sys
from collections.abc import Callable
from typing import Any

Schema = dict[str, Any]

# Keys that the chart sets itself. The schema accepts any value, so that the templates can name the value to use instead.
CHART_KEYS = re.compile(
    r"(data_dir|drain_timeout|pid_file|admin\.(address|token|tls\.(certificate|key))"
    r"|access\.(allow_anonymous|password_file|acl_file)"
    r"|cluster\.(address|advertise|name|join|secret|instance|token|token_file))$"
)

# The broker accepts all Unicode spaces. This class contains them in every dialect of regular expressions.
SPACES = "[^!-~]*"
SIZE = f"[0-9]+{SPACES}([KkMmGg][Ii]?)?[Bb]{SPACES}"
DURATION = f"{SPACES}([0-9]+{SPACES}(ms|s|m|h|d){SPACES})+"
UNIT_BYTES = {"": 1, "B": 1, "KiB": 1 << 10, "MiB": 1 << 20, "GiB": 1 << 30}

TEXT = {"type": "string"}
TEXTS = {"type": "array", "items": TEXT}
FLAG = {"type": "boolean"}
FREE = {"type": "object"}
OBJECTS = {"type": "array", "items": FREE}
NAMED = {"type": "array", "items": {"type": "object", "required": ["name"]}}
LABELS = {"type": "object", "additionalProperties": TEXT}


# A password hash in a supported format, or a password that Helm can hash.
PASSWORD = {
    "type": "string",
    "anyOf": [
        {"pattern": r"^\$(6|7|argon2id|2[aby])\$[^\n]+$"},
        {"pattern": r"^[^$\n][^\n]*$", "maxLength": 72},
    ],
}


def closed(**properties: Schema) -> Schema:
    return {"type": "object", "additionalProperties": False, "properties": properties}


def one_of(*values: str) -> Schema:
    return {"enum": list(values)}


def number(least: int, most: int) -> Schema:
    return {"type": "integer", "minimum": least, "maximum": most}


def bounds_of(kind: str) -> Schema:
    """Returns the bounds for integers in the description of a number or size."""
    found = re.search(r", (?:from|of at least) (\d+) ?(\w*B)?(?: to (\d+) ?(\w*B)?)?$", kind)
    if not found:
        return {"minimum": 0}
    bounds = {"minimum": int(found[1]) * UNIT_BYTES[found[2] or ""]}
    return bounds | ({"maximum": int(found[3]) * UNIT_BYTES[found[4] or ""]} if found[3] else {})


def value_of(kind: str) -> Schema:
    """Converts a description such as 'a number, or "unlimited", from 1 to 9' to a schema. The schema accepts all values that
    the broker accepts, and null, which removes a key. `dunlin check` finds the remaining errors, such as "1 B" out of bounds."""
    if kind.startswith("a list, each "):
        return {"type": ["array", "null"], "items": value_of(kind.removeprefix("a list, each "))}
    # Examples contain digits, unlike words such as "auto".
    words = re.findall(r'"([a-z]+)"', kind)
    if kind.startswith("a duration"):
        return {"type": ["string", "null"], "pattern": f"^({'|'.join([DURATION, *words])})$"}
    if kind.startswith(("a size", "a number")):
        texts = [SIZE, *words] if kind.startswith("a size") else words
        if not texts:
            return {"type": ["integer", "null"], **bounds_of(kind)}
        return {"type": ["integer", "string", "null"], "pattern": f"^({'|'.join(texts)})$", **bounds_of(kind)}
    if re.fullmatch(r'(("[^"]*"|true|false)(,? or |, |$))+', kind):
        return {"enum": [*map(json.loads, re.findall(r'"[^"]*"|true|false', kind)), None]}
    if kind.startswith(("text", "a path", "an address", "an IP address", "a SHA-256", '"')):
        return {"type": ["string", "null"]}
    return {"type": ["object", "null"]} if kind == "a table" else {}


def keys_of(reference: str, wanted: Callable[[str], bool]) -> Schema:
    """Converts the output of `dunlin config reference` to a schema."""
    root = closed()
    for line in reference.splitlines():
        row = re.match(r"\| `([^`]+)` \| (.*?) \|", line)
        if not row or not wanted(row[1]):
            continue
        *path, last = row[1].split(".")
        table = root
        for step in path:
            name = step.removesuffix("[]")
            inner = closed()
            made = {"type": "array", "items": inner} if step.endswith("[]") else inner
            found = table["properties"].setdefault(name, made)
            table = found.get("items", found)
        table["properties"][last] = {} if CHART_KEYS.match(row[1]) else value_of(row[2])
    return root


def ingress(**more: Schema) -> Schema:
    return closed(enabled=FLAG, className=TEXT, annotations=FREE, hosts=TEXTS, tls=OBJECTS, **more)


def feeds(config: Schema, key: str) -> Schema:
    """Returns the schema of the value `queues` or `streams`, whose entries have the keys of the configuration."""
    return {"type": "array", "items": {**config["properties"][key]["items"], "required": ["name", "topics"]}}


def schema(reference: str) -> Schema:
    config = keys_of(reference, lambda key: not key.startswith("listeners[]."))
    config["properties"]["listeners"] = {}
    listener = keys_of(reference, lambda key: key.startswith("listeners[]."))
    listener = listener["properties"]["listeners"]["items"]
    for own in ["name", "address", "protocol"]:
        del listener["properties"][own]
    ports = ["mqtt", "ws", "mqtts", "wss", "quic"]
    quantity = {"type": ["string", "number"]}
    secret_name = {"type": "string", "maxLength": 253}
    values = closed(
        replicas=number(1, 100),
        resources=closed(requests=FREE, limits=FREE, claims={"type": "array"}),
        storage=closed(size=quantity, **{"class": TEXT}),
        access=closed(
            users={
                "type": "object",
                "propertyNames": {"pattern": "^[^:#\\s][^:\\n]*$"},
                "additionalProperties": PASSWORD,
            },
            firstUser=FLAG,
            acl=TEXT,
            anonymous=FLAG,
        ),
        tls=closed(secret=secret_name, issuer=TEXT, hosts=TEXTS, admin=FLAG),
        external=closed(
            enabled=FLAG,
            ports={"type": "array", "items": one_of(*ports)},
            annotations=FREE,
            allowFrom=TEXTS,
            type=one_of("LoadBalancer", "NodePort"),
            loadBalancerClass=TEXT,
            loadBalancerIP=TEXT,
            externalTrafficPolicy=one_of("Local", "Cluster"),
            servicePorts=closed(**{port: number(1, 65535) for port in ports}),
            nodePorts=closed(**{port: number(1, 65535) for port in ports}),
            labels=LABELS,
        ),
        monitoring=closed(
            podMonitor=FLAG, rules=FLAG, dashboard=FLAG, labels=FREE, disabledRules=TEXTS
        ),
        backup=closed(
            interval={"type": "string", "pattern": f"^({DURATION})?$"},
            keep=config["properties"]["backup"]["properties"]["keep"],
            existingClaim=TEXT,
        ),
        queues=feeds(config, "queues"),
        streams=feeds(config, "streams"),
        # The templates check the digest, because a schema cannot name the fix.
        pluginImages={
            "type": "object",
            "propertyNames": {"pattern": "^[-a-z0-9]{1,64}$"},
            "additionalProperties": {"type": ["string", "null"]},
        },
        config=config,
        image=closed(
            repository={"type": "string", "minLength": 1},
            tag=TEXT,
            pullPolicy=one_of("Always", "IfNotPresent", "Never"),
        ),
        ports=closed(**{port: number(0, 65535) for port in ports}),
        listeners=closed(**{port: listener for port in ports}),
        tlsClientCertificates=one_of("", "optional", "required"),
        secrets=closed(cluster=secret_name, admin=secret_name, metrics=secret_name, users=secret_name),
        files={
            "type": "object",
            "propertyNames": {
                "pattern": "^[a-z0-9]([-a-z0-9]{0,40}[a-z0-9])?$",
                "not": one_of("config", "users", "tls"),
            },
            "additionalProperties": FREE,
        },
        scaleDown=closed(loseSessions=number(0, 100)),
        drainSeconds=number(1, 600),
        networkPolicy=FLAG,
        preStopSeconds={**number(0, 600), "type": ["integer", "string"], "pattern": "^auto$"},
        podAntiAffinityPreset=one_of("soft", "hard"),
        persistence=closed(enabled=FLAG),
        configCheck=closed(enabled=FLAG, podAnnotations=LABELS, allowRestart=TEXT),
        ingress=closed(
            dashboard=ingress(**{"from": OBJECTS}), websocket=ingress(path={"type": "string", "pattern": "^/"})
        ),
        openshift=FLAG,
        podSecurityContext=FREE,
        securityContext=FREE,
        fullnameOverride={"type": "string", "pattern": "^([a-z]([-a-z0-9]{0,40}[a-z0-9])?)?$"},
        commonLabels=LABELS,
        env=NAMED,
        envFrom=OBJECTS,
        initContainers=NAMED,
        sidecars=NAMED,
        extraVolumes=NAMED,
        extraManifests={"type": "array", "items": {"type": ["object", "string"]}},
        pod=closed(
            affinity=FREE,
            annotations=FREE,
            dnsConfig=FREE,
            hostAliases={"type": "array"},
            imagePullSecrets={"type": "array"},
            labels=FREE,
            nodeSelector=FREE,
            priorityClassName=TEXT,
            runtimeClassName=TEXT,
            schedulerName=TEXT,
            serviceAccountName=TEXT,
            tolerations={"type": "array"},
            topologySpreadConstraints={"type": "array"},
        ),
    )
    # Helm passes global values to subcharts.
    values["properties"]["global"] = FREE
    return {"$schema": "http://json-schema.org/draft-07/schema#", **values}


if __name__ == "__main__":
    print(json.dumps(schema(sys.stdin.read()), indent=1))
