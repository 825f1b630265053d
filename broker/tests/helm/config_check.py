"""Runs the hook that checks the configuration as a local process, with the files and variables that Kubernetes provides."""

import base64
import subprocess
import tempfile
from pathlib import Path
from typing import Any

from chart import DUNLIN, Objects, Values, pod_of, render

ROOTS = ["/etc/dunlin/", "/awaited/", "/data/"]


def contents(objects: Objects, kind: str, reference: Any) -> dict[str, str]:
    """Returns the keys of a ConfigMap or Secret. Kubernetes does not start a pod if a required one is missing."""
    found = objects.get((kind, reference.get("secretName") or reference["name"]))
    assert found or reference.get("optional"), f"the pod would wait for {reference}"
    data: dict[str, str] = (found or {}).get("data", {})
    if kind == "Secret":
        data = {key: base64.b64decode(value).decode() for key, value in data.items()} | (found or {}).get("stringData", {})
    return data


def environment(objects: Objects, container: Any) -> dict[str, str]:
    variables: dict[str, str] = {}
    for source in container["envFrom"]:
        [(field, reference)] = source.items()
        variables |= contents(objects, "Secret" if field == "secretRef" else "ConfigMap", reference)
    for variable in container["env"]:
        source = variable.get("valueFrom", {})
        if reference := source.get("secretKeyRef"):
            if value := contents(objects, "Secret", reference).get(reference["key"]):
                variables[variable["name"]] = value
        else:
            variables[variable["name"]] = variable.get("value", "pod").replace("$(DUNLIN__CLUSTER__NAME)", "pod")
    return variables


def node_variables(objects: Objects) -> dict[str, str]:
    """Returns the variables with which the job checks the running nodes."""
    [container] = pod_of(objects["Job", "dunlin-check"])["spec"]["containers"]
    return {it["name"]: it["value"] for it in container["env"] if it["name"].startswith("DUNLIN_CHECK_NODES")}


def run_hook(values: Values, secrets: dict[str, dict[str, str]] | None = None) -> tuple[bool, str]:
    """Runs the job in a namespace with only these Secrets and the earlier hooks. Returns its success and output."""
    rendered = render(values)
    job = rendered["Job", "dunlin-check"]
    objects: Objects = {("Secret", name): {"stringData": data} for name, data in (secrets or {}).items()}
    for key, object in rendered.items():
        annotations = object["metadata"].get("annotations", {})
        if annotations.get("helm.sh/hook") == "pre-install,pre-upgrade" and object is not job:
            assert int(annotations["helm.sh/hook-weight"]) < int(job["metadata"]["annotations"]["helm.sh/hook-weight"])
            objects[key] = object
    pod = pod_of(job)["spec"]
    [container] = pod["containers"]
    with tempfile.TemporaryDirectory() as directory:

        def local(text: str) -> str:
            for root in ROOTS:
                text = text.replace(root, directory + root)
            return text

        volumes = {volume["name"]: volume for volume in pod["volumes"]}
        for mount in container["volumeMounts"]:
            path = Path(directory + mount["mountPath"])
            (path / "..data").mkdir(parents=True)
            for kind, field in [("Secret", "secret"), ("ConfigMap", "configMap")]:
                if reference := volumes[mount["name"]].get(field):
                    for name, text in contents(objects, kind, reference).items():
                        (path / name).write_text(local(text))
        variables = {name: local(value) for name, value in environment(objects, container).items()}
        # No pods exist, and the test must not depend on a DNS server.
        variables["DUNLIN_CHECK_NODES"] = ""
        done = subprocess.run([DUNLIN, *container["args"]], env=variables, text=True, capture_output=True, check=False)
    return done.returncode == 0, done.stdout + done.stderr


def hook_checks_configuration() -> None:
    """Tests that the hook accepts valid configurations before their Secrets exist, and explains invalid ones."""
    complete, partial = "The configuration is valid", "is still empty"
    too_small = {"config.limits.packet_size": "1 B"}
    bridge = {"name": "a", "addresses": ["b.example:1"], "topics": [{}], "remote_username": "ada"}
    from_file: Values = {
        "config.bridges": [bridge | {"remote_password_file": "/etc/dunlin/keys/key"}],
        "files.keys": {"secret": {"secretName": "app"}},
    }
    level = "DUNLIN__LOGGING__LEVEL"
    from_env: Values = {"envFrom": [{"secretRef": {"name": "app"}}]}
    variable = {"name": level, "valueFrom": {"secretKeyRef": {"name": "app", "key": level}}}
    app, other = {"app": {"key": "secret", level: "warn"}}, {"app": {level: "loud"}}
    extra = {"extraManifests": [{"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "app"}, "stringData": app["app"]}]}
    own = {"secrets": {"cluster": "c", "admin": "a", "metrics": "m", "users": "u"}}
    secret_keys = ["DUNLIN__ADMIN__OIDC__CLIENT_SECRET", "DUNLIN__ADMIN__TOKENS__0__TOKEN"]
    logins: Values = {
        "config.admin.oidc": {"issuer": "https://id.example", "client_id": "dunlin", "roles": [{"value": "staff"}]},
        "config.admin.tokens": [{"name": "ci", "role": "operate"}],
        "env": [{"name": key, "valueFrom": {"secretKeyRef": {"name": "app", "key": "key"}}} for key in secret_keys],
    }
    cases: list[tuple[Values, dict[str, dict[str, str]], bool, str]] = [
        ({}, {}, True, complete),
        ({"access.users.ada": "secret", "access.acl": "user ada\ntopic readwrite #\n"}, {}, True, complete),
        (too_small, {}, False, "limits.packet_size: needs a size"),
        ({"access.acl": "topik readwrite #"}, {}, False, "topik"),
        ({"env": [{"name": level, "value": "loud"}]}, {}, False, level),
        ({"tls.issuer": "letsencrypt"}, {}, True, partial),
        ({"tls.issuer": "letsencrypt"} | too_small, {}, False, "limits.packet_size"),
        ({"tls.secret": "app"}, app, False, "tls.crt"),
        (own, {}, True, partial),
        (own, {"c": {"secret": "short"}}, False, "DUNLIN__CLUSTER__SECRET: is too short"),
        (from_file, app, True, complete),
        (from_file, {}, True, partial),
        (from_file, other, False, "keys/key"),
        (from_file | extra, other, True, complete),
        (from_file | {"files.keys": {"persistentVolumeClaim": {"claimName": "new"}}}, {}, True, partial),
        (from_env, app, True, 'level = "warn"'),
        (from_env, {}, True, partial),
        (from_env, other, False, level),
        (from_env | extra, other, True, 'level = "warn"'),
        ({"env": [variable]}, other, False, level),
        (logins, {"app": {"key": "x" * 16}}, True, "client_secret = "),
    ]
    for values, secrets, is_valid, part in cases:
        passed, output = run_hook(values, secrets)
        assert passed == is_valid and part in output, f"{values} with {secrets}: {output}"
    assert not [name for _, name in render({"configCheck.enabled": False}) if "check" in name]
