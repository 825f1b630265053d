"""Tests of the Helm chart. `python cases.py NAME` runs one of the functions. The variable DUNLIN is the path of the
binary."""

import base64
import itertools
import json
import os
import re
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import kubernetes_validate
import yaml

from chart import CHART, DUNLIN, HELM, NAMESPACE, arguments, pod_of, refusal, render, run
from config_check import hook_checks_configuration, node_variables
from config_values import schema_matches_broker
from dashboard import dashboard, scrape
from kube_api import Cluster
from monitoring import alerts
from options import EXTENSIONS, options
from plugin_images import IMAGE, PLUGIN_IMAGES, plugin_images
from pods import Pods
from schema import CHART_KEYS, schema
from slos import slos

KUBERNETES = ["1.30", "1.33", "1.35", "1.37"]
# Kinds of custom resources, for which there are no Kubernetes schemas.
FOREIGN = {"PodMonitor", "PrometheusRule", "Certificate"}

FEEDS = {"queues": [{"name": "jobs", "topics": ["jobs/#"]}], "streams": [{"name": "history", "topics": ["sensors/#"]}]}
# Other features whose panels need data. The webhook gets no messages.
MONITORED = {
    "backup.interval": "1d",
    "config.tenants": [{"name": "acme", "max_stored_bytes": "1 MiB"}],
    "config.webhooks": [{"name": "app", "url": f"http://dunlin-0.dunlin-peers.{NAMESPACE}.svc:9883/", "topics": ["unused"]}],
    "config.plugins": [{"name": "json", "path": "builtin:filter-json", "config": {"rules": [{"topics": ["unused"]}]}}],
}

# Groups of chart values that are tested in all combinations.
CHOICES = [
    {"replicas": 1, "access.anonymous": True},
    {"tls.issuer": "letsencrypt", "external.enabled": True, "ports.quic": 14567},
    {"access.users": {"ada": "secret", "eve": "$6$x$y"}, "access.acl": "user ada\ntopic readwrite #\n"},
    {"monitoring": {"podMonitor": True, "rules": True, "dashboard": True, "disabledRules": ["DunlinRestarts"]}},
    {
        "config": {
            "limits": {"packet_size": 5000000, "queued_messages": 20000},
            "bridges": [{"name": "a", "addresses": ["b.example:1"], "topics": [{"filter": "<a>/#"}], "tls": {}}],
        },
        "queues": [{"name": "jobs", "topics": ["jobs/#"], "max_bytes": "1 GiB", "max_deliveries": 3}],
        "streams": [{"name": "history", "topics": ["sensors/#"], "max_age": "1d"}],
        "ports.ws": 0,
        "listeners.mqtt": {"max_connections": 5},
    },
    {
        "pod": {"labels": {"team": "1"}, "annotations": {"a": "true"}, "nodeSelector": {"disk": "ssd"}},
        "files.keys": {"secret": {"secretName": "keys"}},
        "networkPolicy": False,
        "secrets": {"cluster": "c", "admin": "a", "users": "u"},
        "storage": {"size": "5Gi", "class": "fast"},
    },
]


def every_combination():
    """Tests that all combinations of values are valid, both for Kubernetes and for the broker."""
    objects, configurations, count = {}, {}, 0
    combinations = [
        {key: value for take, choice in zip(chosen, CHOICES) if take for key, value in choice.items()}
        for chosen in itertools.product([False, True], repeat=len(CHOICES))
    ]
    for values in [*combinations, EXTENSIONS, PLUGIN_IMAGES, combinations[-1] | EXTENSIONS | {"ports.ws": 80}]:
        count += 1
        for (kind, name), object in render(values).items():
            if kind not in FOREIGN:
                # Generated secrets are random but always have the same structure.
                shown = {**object, "data": {}, "stringData": {}} if kind == "Secret" else object
                objects[json.dumps(shown, sort_keys=True)] = values
            # The test plugin_images checks configurations that need the files of an image.
            if (kind, name) == ("ConfigMap", "dunlin") and values is not PLUGIN_IMAGES:
                configurations[json.dumps(object["data"], sort_keys=True)] = values
    for text, values in objects.items():
        for version in KUBERNETES:
            try:
                kubernetes_validate.validate(json.loads(text), version, strict=True)
            except kubernetes_validate.ValidationError as error:
                raise AssertionError(f"{values}: {error.message} at {list(error.path)} of {text}") from None
    with tempfile.TemporaryDirectory() as directory:
        for text, values in configurations.items():
            check(json.loads(text), directory, values)
    print(f"{count} combinations, {len(objects)} objects on Kubernetes {', '.join(KUBERNETES)}")
    print(f"{len(configurations)} configurations accepted")


def check(files, directory, values):
    """Checks the contents of a ConfigMap with `dunlin check`."""
    for name in ["config", "users", "tls", "data"]:
        (Path(directory) / name).mkdir(exist_ok=True)
    (Path(directory) / "users/users").write_text("")
    if not (Path(directory) / "tls/tls.crt").exists():
        certificate(Path(directory) / "tls")
    for name, text in files.items():
        text = text.replace("/etc/dunlin", directory).replace("/data/", f"{directory}/data/")
        (Path(directory) / "config" / name).write_text(text)
    output = run(DUNLIN, "check", "--config", f"{directory}/config/dunlin.toml", env={"DUNLIN__ADMIN__TOKEN": "x" * 16})
    assert "warning" not in output, f"{values}: {output}"


def certificate(directory):
    """Creates a certificate with its key, like cert-manager does."""
    request = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
    names = ["-subj", "/CN=dunlin", "-addext", "subjectAltName=DNS:dunlin", "-addext", "basicConstraints=critical,CA:FALSE"]
    run(*request, *names, "-keyout", directory / "tls.key", "-out", directory / "tls.crt")


def lints():
    """Tests that the chart passes `helm lint`, and that its version and schema match the broker."""
    run(HELM, "lint", "--strict", CHART)
    chart = yaml.safe_load((CHART / "Chart.yaml").read_text())
    assert f"dunlin {chart['appVersion']}" in run(DUNLIN, "--version"), "appVersion in Chart.yaml"
    reference = run(DUNLIN, "config", "reference")
    have = json.loads((CHART / "values.schema.json").read_text())
    assert have == schema(reference), "helm/values.schema.json is outdated, see schema.py for the command that generates it"
    # Only changes of keys that are read at startup may restart the pods.
    values = {"config.limits.packet_size": 1000}
    annotation = lambda values: pod_template(values)["metadata"]["annotations"]["checksum/static-config"]
    unchanged = annotation({})
    assert annotation(values) == unchanged, "a key that supports reloads restarts the pods"
    for key, default in re.findall(r"\| `([a-z_.0-9]+)` \| .*? \| `(.*?)` \| restart \|", reference):
        if not CHART_KEYS.match(key):
            assert annotation({f"config.{key}": json.loads(default)}) != unchanged, f"{key} requires a restart, but the pods do not restart"
    for key in re.findall(r"^\| `([^`]+)`", reference, re.MULTILINE):
        if CHART_KEYS.match(key):
            assert f"config.{key} is managed by the chart: " in refusal(HELM, "template", CHART, "--set", f"config.{key}=a")


def pod_template(values):
    return render(values)["StatefulSet", "dunlin"]["spec"]["template"]


def mistakes():
    """Tests that invalid values are rejected with a helpful error."""
    wrong = [
        ({"replica": 3}, "replica"),
        ({"replicas": 0}, "replicas"),
        ({"config.limits.packetsize": 3}, "packetsize"),
        ({"config.limits.packet_size": "lots"}, "packet_size"),
        ({"config.listeners": []}, "use ports and listeners"),
        ({"config.access.allow_anonymous": False}, "use access.anonymous"),
        ({"external": {"enabled": True, "ports": ["mqtt"], "type": "NodePort", "allowFrom": ["::/0"]}}, "external.allowFrom"),
        ({"ingress.dashboard.enabled": True}, "ingress.dashboard.hosts"),
        (EXTENSIONS | {"ingress.websocket.path": "/mqtt"}, "the dashboard also uses a.example/mqtt"),
        (EXTENSIONS | {"ports.ws": 0}, "needs the port ws"),
        ({"extraManifests": [{"kind": "Secret"}]}, "extraManifests[0]: needs kind and metadata.name"),
        ({"fullnameOverride": "a" * 43}, "fullnameOverride"),
        ({"external.enabled": True}, "set tls.secret or tls.issuer"),
        ({"access.users": {"a:b": "secret"}}, "access.users"),
        ({"access.users": {"ada": "$ecret"}}, "access.users.ada"),
        ({"access.users": {"ada": "x" * 73}}, "access.users.ada"),
        ({"access.users": {"ada": "é" * 37}}, "up to 72 bytes, but this one has 74"),
        ({"queues": [{"name": "jobs"}]}, "topics is required"),
        ({"queues": [{"name": "jobs", "topics": ["a"], "ack_timeout": "soon"}]}, "ack_timeout"),
        ({"streams": [{"name": "log", "topics": ["a"], "ack_timeout": "1s"}]}, "ack_timeout is not allowed"),
        ({"backup.interval": "daily"}, "backup.interval"),
        ({"backup.interval": "1d", "persistence.enabled": False}, "set backup.existingClaim"),
        ({"files.users": {}}, "files"),
        (PLUGIN_IMAGES | {"pluginImages.acl": "registry.example/acl:1"}, "use REPOSITORY@sha256:DIGEST"),
        (PLUGIN_IMAGES | {"pluginImages.acl": IMAGE[:-1]}, "has no complete digest"),
        (PLUGIN_IMAGES | {"config.plugins": [{"name": "acl", "path": "a.wasm"}]}, "remove `path` and `cases`"),
        ({"pluginImages.acl": IMAGE}, "add { name: acl } to config.plugins"),
    ]
    for values, part in wrong:
        output = refusal(HELM, "template", "dunlin", CHART, *arguments(values))
        assert part in output, f"{values}: {output}"


def upgrade(cluster, values):
    """Returns the objects and notes of `helm upgrade`, based on the existing objects."""
    look = ["--kubeconfig", cluster.kubeconfig, "--dry-run=server", "-n", NAMESPACE, *arguments(values)]
    text = run(HELM, "template", "dunlin", CHART, "--is-upgrade", *look)
    notes = run(HELM, "install", "dunlin", CHART, "--disable-openapi-validation", *look)
    objects = [object for object in yaml.load_all(text, yaml.CSafeLoader) if object]
    return {(object["kind"], object["metadata"]["name"]): object for object in objects}, notes


def upgrades():
    """Tests that upgrades keep generated secrets and immutable fields, and remove nodes before their pods."""
    with tempfile.TemporaryDirectory() as directory:
        cluster = Cluster(Path(directory) / "kubeconfig")
        before, _ = upgrade(cluster, {"replicas": 5})
        cluster.apply(before, "dunlin", NAMESPACE)
        after, notes = upgrade(cluster, {"replicas": 3, "config.limits.sessions": 10})
        for name in ["dunlin-cluster", "dunlin-admin", "dunlin-first-user"]:
            assert before["Secret", name]["data"] == after["Secret", name]["data"], name
        fixed = ["selector", "serviceName", "podManagementPolicy", "volumeClaimTemplates"]
        old, new = (objects["StatefulSet", "dunlin"]["spec"] for objects in (before, after))
        assert [old[key] for key in fixed] == [new[key] for key in fixed]
        assert "labels" not in new["volumeClaimTemplates"][0]["metadata"]
        assert ("Job", "dunlin-scale-down") not in before
        kubernetes_validate.validate(after["Job", "dunlin-scale-down"], KUBERNETES[0], strict=True)
        assert "kubectl -n iot delete pvc data-dunlin-4 data-dunlin-3" in notes, notes
        lose_sessions(cluster)
        immutable_fields(cluster)
        job_account(cluster)
        checked_restarts(cluster)
        # Rollbacks need the generated Secrets in every revision, even if others replace them.
        replaced, _ = upgrade(cluster, {"secrets": {"cluster": "c", "admin": "a", "users": "u"}})
        for name in ["dunlin-cluster", "dunlin-admin", "dunlin-metrics", "dunlin-first-user"]:
            assert replaced["Secret", name] == before["Secret", name], name
        foreign = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "dunlin-admin"}, "stringData": {"token": "x"}}
        cluster.apply({("Secret", "dunlin-admin"): foreign}, "dunlin", NAMESPACE)
        assert ("Secret", "dunlin-admin") not in upgrade(cluster, {"secrets.admin": "dunlin-admin"})[0]
        cluster.apply(before, "dunlin", NAMESPACE)
        # A different Secret restarts the nodes, because they only read tokens at startup.
        assert pod_template({"secrets.admin": "other"}) != pod_template({})
        # Adding nodes does not restart the existing ones.
        assert upgrade(cluster, {"replicas": 7})[0]["StatefulSet", "dunlin"]["spec"]["template"] == old["template"]


def checked_restarts(cluster):
    """Tests that only upgrades that restart the pods check the nodes, and that the override applies to one change."""
    checked = lambda values: node_variables(upgrade(cluster, values)[0])
    assert not checked({"replicas": 7, "config.limits.packet_size": 54321})
    key, value = checked({"image.tag": "next"})["DUNLIN_CHECK_NODES_OVERRIDE"].split("=")
    assert not checked({"image.tag": "next", key: value})
    assert len(checked({"image.tag": "later", key: value})["DUNLIN_CHECK_NODES"].split()) == 3
    assert node_variables(render()), "Argo CD doesn't see the existing pods"


def check_nodes(pods):
    """Runs the check of the running nodes, as before an upgrade that restarts them."""
    variables = node_variables(render({"image.tag": "next", "tls.secret": "own"}))
    variables = {name: pods.local(value.replace("/nodes-tls/", "/etc/dunlin/tls/"), 0) for name, value in variables.items()}
    return subprocess.run([DUNLIN, "check"], env=variables, cwd=pods.directory, text=True, capture_output=True)


def immutable_fields(cluster):
    """Tests that changes of the disks and the name are rejected with advice."""
    for size in ["10240Mi", "0.009765625Ti", 10 << 30]:
        upgrade(cluster, {"storage.size": size})
    for values, part in [
        ({"storage.size": "10G"}, 'from 10Gi to 10G; keep 10Gi, or follow "Enlarge disks"'),
        ({"storage.class": "fast"}, "storage.class: Kubernetes cannot change"),
        ({"persistence.enabled": False}, "persistence.enabled: cannot be changed"),
        ({"fullnameOverride": "mqtt"}, "renaming dunlin to mqtt"),
    ]:
        look = ["--is-upgrade", "--kubeconfig", cluster.kubeconfig, "--dry-run=server", "-n", NAMESPACE]
        output = refusal(HELM, "template", "dunlin", CHART, *look, *arguments(values))
        assert part in output, f"{values}: {output}"


def job_account(cluster):
    """Tests that jobs and tests use the security settings of the nodes, and their service account once it exists."""
    values = {"pod.serviceAccountName": "broker", "openshift": True}
    for account in [None, "broker"]:
        objects, _ = upgrade(cluster, values)
        for key in [("Job", "dunlin-check"), ("Job", "dunlin-scale-down"), ("Pod", "dunlin-test")]:
            pod = pod_of(objects[key])["spec"]
            assert pod.get("serviceAccountName") == account and "runAsUser" not in pod["securityContext"], pod
        made = {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": "broker"}}
        cluster.apply({("ServiceAccount", "broker"): made}, "dunlin", NAMESPACE)


def first_user():
    """Tests that the generated user exists until it is removed, and that pods do not restart when users change."""
    with tempfile.TemporaryDirectory() as directory:
        cluster = Cluster(Path(directory) / "kubeconfig")
        made, _ = upgrade(cluster, {})
        cluster.apply(made, "dunlin", NAMESPACE)
        [first] = passwords(made, "dunlin-first-user")
        ada, eve = {"access.users.ada": "secret"}, {"access.users.eve": "secret"}

        def users(values):
            objects, notes = upgrade(cluster, values)
            template = lambda objects: objects["StatefulSet", "dunlin"]["spec"]["template"]
            assert template(objects) == template(made), f"{values} restarts the pods"
            lines = passwords(objects, "dunlin-users")
            is_there = first in lines
            assert ("generated user dunlin still exists" in notes) == is_there, notes
            assert ("is no longer valid" in notes) != is_there, notes
            assert (objects["Pod", "dunlin-test"]["spec"]["containers"][0]["name"] == "login") == is_there
            return objects, [line.split(":")[0] for line in lines]

        added, names = users(ada)
        assert names == ["dunlin", "ada"]
        cluster.apply(added, "dunlin", NAMESPACE)
        assert users(ada | eve)[1] == ["dunlin", "ada", "eve"]
        line_of_ada = lambda objects: passwords(objects, "dunlin-users")[1]
        assert line_of_ada(users(ada | eve)[0]) == line_of_ada(added), "a new hash would disconnect ada"
        assert line_of_ada(users({"access.users.ada": "other"})[0]) != line_of_ada(added)
        # Enlarging the disks deletes the StatefulSet before the upgrade.
        del cluster.objects[f"apis/apps/v1/namespaces/{NAMESPACE}/statefulsets/dunlin"]
        assert users(ada)[1] == ["dunlin", "ada"]
        assert "Only the users in secrets.users" in upgrade(cluster, {"secrets.users": "own"})[1]
        assert users({"access.users.dunlin": "secret"})[1] == ["dunlin"], "with another password"
        removed, names = users(ada | {"access.firstUser": False})
        assert names == ["ada"]
        cluster.apply(removed, "dunlin", NAMESPACE)
        assert users(ada)[1] == ["ada"], "a removed user must not return"
        # A new release ignores the generated user of an earlier one, whose Secret still exists.
        del cluster.objects[f"api/v1/namespaces/{NAMESPACE}/configmaps/dunlin"]
        del cluster.objects[f"api/v1/namespaces/{NAMESPACE}/secrets/dunlin-users"]
        assert users(ada)[1] == ["ada"]


def passwords(objects, name):
    """Returns the lines of the password file in a Secret."""
    secret = objects["Secret", name]
    encoded = secret.get("data", {}).get("users")
    text = base64.b64decode(encoded).decode() if encoded else secret["stringData"]["users"]
    return text.split()


def lose_sessions(cluster):
    """Tests that scaleDown.loseSessions only applies to the given number of replicas, because Helm keeps the value."""
    for replicas, may in [(4, False), (3, True), (2, False)]:
        values = {"replicas": replicas, "scaleDown.loseSessions": 3}
        job = upgrade(cluster, values)[0]["Job", "dunlin-scale-down"]
        [container] = job["spec"]["template"]["spec"]["containers"]
        assert ("--with-sessions" in container["args"]) == may, f"{values}: {container['args']}"


def nodes():
    """Tests that the pods form a cluster that survives upgrades, restarts, a lost disk and scaling."""
    with tempfile.TemporaryDirectory() as directory:
        cluster = Cluster(Path(directory) / "kubeconfig")
        objects, _ = upgrade(cluster, {})
        cluster.apply(objects, "dunlin", NAMESPACE)
        with Pods(objects, directory) as pods:
            start_cluster(pods)
            helm_test(pods)
            keep_configuration(pods, upgrade(cluster, {"config.limits.packet_size": 54321})[0])
            add_user(pods, upgrade(cluster, {"access.users.ada": "secret"})[0])
            declare_feeds(pods, upgrade(cluster, FEEDS | MONITORED)[0])
            scrape(pods, [0, 1, 2], pods.secret("dunlin-metrics")["token"])
            restart(pods)
            fall_back(pods)
            killed = pods.running.pop(0)
            killed.kill()
            killed.wait()
            error = check_nodes(pods).stderr
            assert pods.at(0, 9883) in error and "configCheck.allowRestart=pods-" in error, error
            pods.wipe(0)
            pods.start(0)
            pods.await_ready(0)
            members(pods, [0, 1, 2])
            print("node 0 joined again after losing its disk")
            scale_down(pods, cluster)


def admin_tls():
    """Tests that probes, commands, `helm test` and the removal of nodes work with HTTPS, also while a node starts."""
    values = {"tls": {"secret": "own", "admin": True, "hosts": ["dunlin"]}, "monitoring.podMonitor": True}
    assert "tls.admin: needs a certificate" in refusal(HELM, "template", CHART, "--set", "tls.admin=true")
    with tempfile.TemporaryDirectory() as directory:
        cluster = Cluster(Path(directory) / "kubeconfig")
        objects, _ = upgrade(cluster, {"tls": values["tls"]})
        cluster.apply(objects, "dunlin", NAMESPACE)
        assert objects["ConfigMap", "dunlin"] == upgrade(cluster, {"tls.secret": "own"})[0]["ConfigMap", "dunlin"]
        [endpoint] = render(values)["PodMonitor", "dunlin"]["spec"]["podMetricsEndpoints"]
        trust = {"ca": {"secret": {"name": "own", "key": "tls.crt"}}, "serverName": "dunlin"}
        assert (endpoint["scheme"], endpoint["tlsConfig"]) == ("https", trust), endpoint
        # The job must use HTTPS even if its upgrade turns TLS off.
        job = upgrade(cluster, {"replicas": 2, "scaleDown.loseSessions": 2})[0]["Job", "dunlin-scale-down"]
        for object in [job, *objects.values()]:
            kubernetes_validate.validate(object, KUBERNETES[0], strict=True)
        certificate(Path(directory))
        files = {name: (Path(directory) / name).read_text() for name in ["tls.crt", "tls.key"]}
        with Pods(objects | {("Secret", "own"): {"stringData": files}}, directory) as pods:
            start_cluster(pods)
            helm_test(pods)
            command = [pods.local(argument, 0) for argument in pod_of(job)["spec"]["containers"][0]["args"]]
            pods.until(lambda: pods.command(0, *command).returncode == 0, lambda: pods.command(0, *command))
            members(pods, [0, 1])


def start_cluster(pods):
    """Starts the first three nodes, which wait for each other, and forwards a message between them."""
    pods.start(0)
    pods.start(1)
    pods.until(lambda: "not in a cluster yet" in pods.log(0), lambda: pods.log(0))
    assert pods.probe(0)[0] != 200 and pods.probe(0, "livenessProbe")[0] == 200, "the node must be alive but not ready"
    pods.start(2)
    pods.await_ready(0, 1, 2)
    members(pods, [0, 1, 2])
    checked = check_nodes(pods)
    assert "ready for a restart" in checked.stdout, checked
    forward_message(pods, 0, 2)


def helm_test(pods):
    """Runs the containers of `helm test`, one after another. The first one must fail while its node is drained."""
    pod = pods.objects["Pod", "dunlin-test"]["spec"]
    steps = pod["initContainers"] + pod["containers"]
    output = {}
    for step in steps:
        sources = {variable["name"]: variable["valueFrom"].get("secretKeyRef") for variable in step["env"]}
        variables = {name: pods.secret(it["name"])[it["key"]] for name, it in sources.items() if it}
        texts = (text.replace(f"dunlin.{NAMESPACE}.svc:1883", pods.at(1, 1883)) for text in step["args"])
        output[step["name"]] = run(DUNLIN, *[pods.local(text, 0) for text in texts], env=variables)
    for number in range(3):
        assert output[f"ready-{number}"].startswith("ok") and output[f"receive-{number}"] == "hello\n", output
    assert "login" in output
    assert pods.command(0, "drain", "dunlin-0").returncode == 0
    error = refusal(DUNLIN, *[pods.local(text, 0).replace("--wait=60", "--wait=1") for text in steps[0]["args"]])
    assert "is not ready: drained" in error, error
    assert pods.command(0, "drain", "dunlin-0", "--resume").returncode == 0


def fall_back(pods):
    """Tests that a node restarts with its last accepted configuration if the ConfigMap is invalid."""
    before = pods.objects
    broken = render({"config.limits.packet_size": "1 B"})["ConfigMap", "dunlin"]
    pods.stop(2)
    pods.roll({**before, ("ConfigMap", "dunlin"): broken})
    pods.start(2)
    pods.await_ready(2)
    metrics = lambda: pods.get(2, "/metrics", pods.secret("dunlin-metrics")["token"])[1]
    assert "\ndunlin_config_fallback 1" in metrics(), pods.log(2)
    pods.roll(before)
    pods.mount(2)
    pods.until(lambda: "\ndunlin_config_fallback 0" in metrics(), lambda: pods.log(2))


def members(pods, numbers):
    """Waits until the cluster consists of exactly these nodes, from the point of view of each."""
    names = [f"dunlin-{number}" for number in numbers]

    def seen():
        answers = [pods.command(number, "cluster", "status", "--json") for number in numbers]
        views = [json.loads(answer.stdout) if answer.returncode == 0 else {"nodes": []} for answer in answers]
        ready = [[node for node in view["nodes"] if node["status"] == "ready"] for view in views]
        return [sorted(node["name"] for node in nodes if not node["failover_instance"]) for nodes in ready]

    pods.until(lambda: all(view == names for view in seen()), lambda: f"{seen()}, not {names} everywhere")


def client(pods, program, number, *more):
    """Starts a client of Mosquitto that connects to a pod as the generated user."""
    user = pods.secret("dunlin-first-user")
    host, port = pods.at(number, 1883).split(":")
    at = ["-h", host, "-p", port, "-u", user["username"], "-P", user["password"]]
    # Disables buffering of the output.
    return subprocess.Popen(["stdbuf", "-oL", program, *at, *more], text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT)


def subscribed(pods, number, *more):
    """Starts a subscriber for a single message. Returns after its SUBACK."""
    subscriber = client(pods, "mosquitto_sub", number, "-t", "greeting", "-C", "1", "-W", "60", "-d", *more)
    while "SUBACK" not in (line := subscriber.stdout.readline()):
        assert line, "the subscriber exited before its SUBACK"
    return subscriber


def forward_message(pods, one, other):
    """Tests that a message reaches a subscriber on another node."""
    subscriber = subscribed(pods, other)
    assert client(pods, "mosquitto_pub", one, "-t", "greeting", "-m", "hello", "-q", "1").wait(30) == 0
    output = subscriber.stdout.read()
    assert "hello" in output and subscriber.wait() == 0, output


def keep_configuration(pods, objects):
    """Tests that a running node applies a changed ConfigMap."""
    pods.roll(objects)
    pods.mount(1)
    pods.until(lambda: "setting changed: limits.packet_size" in pods.log(1), lambda: pods.log(1))


def add_user(pods, objects):
    """Tests that an additional user can log in without a restart, and that the generated user still can."""
    before = pods.objects
    pods.roll({**before, **objects})
    pods.mount(1)
    host, port = pods.at(1, 1883).split(":")
    ada = ["mosquitto_pub", "-h", host, "-p", port, "-u", "ada", "-P", "secret", "-t", "t", "-n"]
    pods.until(lambda: subprocess.run(ada, capture_output=True).returncode == 0, lambda: pods.log(1))
    forward_message(pods, 1, 2)
    pods.roll(before)
    pods.mount(1)


def declare_feeds(pods, objects):
    """Tests that running nodes add a queue and a stream, which store messages for later consumers on any node."""
    pods.roll(objects)
    for number in range(3):
        pods.mount(number)
    for number in range(3):
        pods.until(lambda: "setting changed: queues" in pods.log(number), lambda: pods.log(number))
    for topic, subscription in [("jobs/1", "$queue/jobs"), ("sensors/1", "$stream/history@earliest")]:
        # The SUBACK shows that the queue or stream is ready.
        assert client(pods, "mosquitto_sub", 0, "-t", subscription, "-q", "1", "-E").wait(30) == 0
        assert client(pods, "mosquitto_pub", 1, "-t", topic, "-m", "stored", "-q", "1").wait(30) == 0
        output = client(pods, "mosquitto_sub", 2, "-t", subscription, "-q", "1", "-C", "1", "-W", "30").communicate()[0]
        assert output == "stored\n", f"{subscription}: {output}"


def restart(pods):
    """Restarts the nodes one after another, like Kubernetes does, and checks that clients are redirected."""
    for number in [2, 1, 0]:
        subscriber = subscribed(pods, number, "-V", "5")
        seconds = pods.stop(number)
        # Reason code 0x9C: Use another server.
        while "DISCONNECT (156)" not in (line := subscriber.stdout.readline()):
            assert line, "the client was not redirected"
        subscriber.kill()
        pods.start(number)
        pods.await_ready(number)
        forward_message(pods, number, (number + 1) % 3)
        print(f"dunlin-{number} drained and stopped within {seconds:.0f} s")
    members(pods, [0, 1, 2])


def scale_down(pods, cluster):
    """Removes the last node, and tests that a persistent session continues on another node."""
    sleeper = ["-i", "sleeper", "-c", "-q", "1", "-t", "later"]
    assert client(pods, "mosquitto_sub", 2, *sleeper, "-E").wait(30) == 0

    def leave():
        job = upgrade(cluster, {"replicas": 2})[0]["Job", "dunlin-scale-down"]
        [container] = job["spec"]["template"]["spec"]["containers"]
        return pods.command(0, *[pods.local(argument, 0) for argument in container["args"]])

    # Removing the node fails until its sessions are replicated.
    done = []
    pods.until(lambda: done.append(leave()) or done[-1].returncode == 0, lambda: done[-1])
    assert pods.running.pop(2).wait(60) != 0, "a removed node must exit with an error"
    members(pods, [0, 1])
    assert leave().returncode == 0, "removing the node again must succeed"
    assert client(pods, "mosquitto_pub", 0, "-t", "later", "-m", "kept", "-q", "1").wait(30) == 0
    output = []

    def wakes():
        output.append(client(pods, "mosquitto_sub", 1, *sleeper, "-C", "1", "-W", "5").communicate()[0])
        return "kept" in output[-1]

    pods.until(wakes, lambda: output[-1])
    print(done[-1].stdout.strip())


def release():
    """Installs the chart in a real Kubernetes cluster, and tests scaling and a lost disk. KUBECONFIG selects the cluster,
    which must already have the image."""

    def install(replicas):
        small = {"replicas": replicas, "resources.requests.cpu": "50m", "resources.requests.memory": "128Mi"}
        small["podAntiAffinityPreset"] = "soft"
        begin = time.monotonic()
        run(HELM, "upgrade", "--install", "dunlin", CHART, *arguments(small), "--wait", "--timeout=4m")
        expect(replicas)
        print(f"{replicas} nodes after {time.monotonic() - begin:.0f} s")

    def expect(replicas):
        # The command from NOTES.txt.
        look = ["kubectl", "exec", "dunlin-0", "--", "dunlin", "cluster", "status", "--json"]
        wanted = sorted(f"dunlin-{number}" for number in range(replicas))
        for _ in range(60):
            output = subprocess.run(look, text=True, capture_output=True)
            nodes = json.loads(output.stdout)["nodes"] if output.returncode == 0 else []
            if sorted(node["name"] for node in nodes if node["status"] == "ready") == wanted:
                return
            time.sleep(1)
        raise AssertionError(f"not {wanted}: {output.stdout}{output.stderr}")

    install(3)
    run(HELM, "test", "dunlin")
    # When scaling up again, nodes find their previous disks.
    for replicas in [5, 1, 3]:
        install(replicas)
    run(HELM, "test", "dunlin")
    run("kubectl", "delete", "pvc", "data-dunlin-2", "--wait=false")
    run("kubectl", "delete", "pod", "dunlin-2", "--grace-period=1")
    run("kubectl", "rollout", "status", "statefulset/dunlin", "--timeout=3m")
    expect(3)
    run(HELM, "uninstall", "dunlin", "--wait")


if __name__ == "__main__":
    globals()[sys.argv[1]]()
    print("passed")
