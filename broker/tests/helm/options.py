"""Tests the effect of single values on the rendered objects."""

import shutil
import tempfile
import tomllib
from pathlib import Path
from typing import Any

import yaml  # type: ignore[import-untyped]
from chart import CHART, Objects, Values, pod_of, render

# Sections of values.yaml in the first release of the chart.
FIRST_VALUES = ["replicas", "resources", "storage", "access", "tls", "external", "monitoring", "config", "image", "ports"]
FIRST_VALUES += ["listeners", "tlsClientCertificates", "secrets", "files", "scaleDown", "drainSeconds", "networkPolicy", "pod"]

CONTAINER = {"name": "helper", "image": "busybox"}
# Values for the objects and fields that the chart does not create by default.
EXTENSIONS: Values = {
    "commonLabels": {"team": "iot", "app.kubernetes.io/name": "other"},
    "persistence.enabled": False,
    "backup": {"interval": "1d", "keep": 3, "existingClaim": "saved"},
    "openshift": True,
    "env": [{"name": "A", "value": "1"}, {"name": "DUNLIN_FALLBACK_CONFIG", "value": "false"}],
    "envFrom": [{"secretRef": {"name": "app"}}],
    "initContainers": [CONTAINER],
    "sidecars": [CONTAINER | {"name": "sidecar", "securityContext": {"readOnlyRootFilesystem": False}}],
    "extraVolumes": [{"name": "scratch", "emptyDir": {}}],
    "extraManifests": ["apiVersion: v1\nkind: ConfigMap\nmetadata: { name: '{{ .Release.Name }}-more' }"],
    "ingress.dashboard": {"enabled": True, "className": "nginx", "hosts": ["a.example"], "tls": [{"secretName": "web"}]},
    "ingress.websocket": {"enabled": True, "hosts": ["a.example"], "path": "/ws"},
}


def node(values: Values) -> Any:
    """Returns the specification of a node's pod."""
    return pod_of(render(values)["StatefulSet", "dunlin"])["spec"]


def pods(objects: Objects) -> list[Any]:
    return [pod_of(object) for (kind, _), object in objects.items() if kind in ("StatefulSet", "Job", "Pod")]


def options() -> None:
    """Tests that each value changes the intended fields."""
    tests = [extensions, placement, security, external_service, pre_stop, cluster_keys, feeds, disks, managed, name]
    for test in [*tests, reused_values]:
        test()


def placement() -> None:
    [rule] = node({})["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]
    assert rule["topologyKey"] == "kubernetes.io/hostname"
    assert node({"replicas": 1}) == node({}), "scaling must restart no node"
    assert "affinity" not in node({"podAntiAffinityPreset": "soft"})


def extensions() -> None:
    own_rule = {"topologyKey": "rack"}
    required = "requiredDuringSchedulingIgnoredDuringExecution"
    objects = render(EXTENSIONS | {f"pod.affinity.podAntiAffinity.{required}": [own_rule]})
    nodes = objects["StatefulSet", "dunlin"]["spec"]
    assert nodes["selector"] == render()["StatefulSet", "dunlin"]["spec"]["selector"]
    for object in [*objects.values(), *pods(objects)]:
        assert object["metadata"]["labels"]["team"] == "iot", object
    selected = [pod for pod in pods(objects) if pod["metadata"]["labels"].get("app.kubernetes.io/name") == "dunlin"]
    assert selected == [nodes["template"]], "only nodes may match the selector"
    pod = nodes["template"]["spec"]
    assert pod["affinity"]["podAntiAffinity"][required] == [
        own_rule,
        {"topologyKey": "kubernetes.io/hostname", "labelSelector": nodes["selector"]},
    ]
    assert "volumeClaimTemplates" not in nodes and {"name": "data", "emptyDir": {"sizeLimit": "10Gi"}} in pod["volumes"]
    assert {"name": "scratch", "emptyDir": {}} in pod["volumes"] and ("ConfigMap", "dunlin-more") in objects
    broker, sidecar = pod["containers"]
    assert [it for it in broker["env"] if it["name"] in ("DUNLIN_FALLBACK_CONFIG", "A")] == EXTENSIONS["env"][::-1]
    assert broker["envFrom"] == EXTENSIONS["envFrom"]
    assert sidecar["securityContext"] == broker["securityContext"] | {"readOnlyRootFilesystem": False}
    assert pod["initContainers"] == pod_of(objects["Job", "dunlin-check"])["spec"]["initContainers"]
    assert pod["initContainers"] == [CONTAINER | {"securityContext": broker["securityContext"]}]
    for kind, path, port in [("dashboard", "/", "admin"), ("websocket", "/ws", "ws")]:
        [rule] = objects["Ingress", f"dunlin-{kind}"]["spec"]["rules"]
        [route] = rule["http"]["paths"]
        assert (rule["host"], route["path"]) == ("a.example", path)
        assert route["backend"]["service"] == {"name": "dunlin", "port": {"name": port}}
    assert {"ports": [{"port": "admin"}]} in objects["NetworkPolicy", "dunlin"]["spec"]["ingress"]
    assert {"ports": [{"port": "admin"}]} not in render()["NetworkPolicy", "dunlin"]["spec"]["ingress"]


def security() -> None:
    for pod in pods(render({"openshift": True})):
        context = pod["spec"]["securityContext"]
        assert context["runAsNonRoot"] and not context.keys() & {"runAsUser", "runAsGroup", "fsGroup"}, context
    changed = {"podSecurityContext": {"runAsUser": 7, "fsGroup": 0}, "securityContext.readOnlyRootFilesystem": False}
    for pod in pods(render(changed)):
        context = pod["spec"]["securityContext"]
        assert [context[key] for key in ("runAsUser", "runAsGroup", "fsGroup")] == [7, 65532, 0], context
        for container in pod["spec"]["containers"] + pod["spec"].get("initContainers", []):
            context = container["securityContext"]
            assert context["readOnlyRootFilesystem"] is False and context["capabilities"] == {"drop": ["ALL"]}, context
            assert container["terminationMessagePolicy"] == "FallbackToLogsOnError"


def external_service() -> None:
    def service(**external: Any) -> Any:
        return render({"external": {"enabled": True, "ports": ["mqtt"], **external}})["Service", "dunlin-external"]["spec"]

    default = service()
    assert (default["type"], default["externalTrafficPolicy"]) == ("LoadBalancer", "Local")
    fields = {"loadBalancerClass": "example.org/lb", "loadBalancerIP": "192.0.2.7", "externalTrafficPolicy": "Cluster"}
    assert service(**fields, allowFrom=["192.0.2.0/24"]) == default | fields | {"loadBalancerSourceRanges": ["192.0.2.0/24"]}
    ports = [{"name": "mqtt", "port": 443, "targetPort": "mqtt", "nodePort": 30883}]
    changed = service(type="NodePort", servicePorts={"mqtt": 443}, nodePorts={"mqtt": 30883})
    assert changed == default | {"type": "NodePort", "ports": ports}

    objects = render({"tls.secret": "tls", "ports.quic": 443, "external": {"enabled": True, "ports": ["quic"]}})
    quic = {"name": "quic", "port": 443, "targetPort": "quic", "protocol": "UDP"}
    assert objects["Service", "dunlin-external"]["spec"]["ports"] == [quic]
    assert quic in objects["Service", "dunlin"]["spec"]["ports"]
    [broker] = pod_of(objects["StatefulSet", "dunlin"])["spec"]["containers"]
    assert {"name": "quic", "containerPort": 14567, "protocol": "UDP"} in broker["ports"]
    assert {"port": "quic", "protocol": "UDP"} in objects["NetworkPolicy", "dunlin"]["spec"]["ingress"][0]["ports"]


def pre_stop() -> None:
    external = {"external": {"enabled": True, "ports": ["mqtt"]}}
    cases: list[tuple[Values, int]] = [({}, 5), (external, 30), (external | {"preStopSeconds": 12}, 12), ({"preStopSeconds": 0}, 0)]
    for values, seconds in cases:
        pod = node(values)
        # Kubernetes 1.30 rejects a sleep of 0 seconds.
        assert pod["containers"][0].get("lifecycle") == ({"preStop": {"sleep": {"seconds": seconds}}} if seconds else None)
        assert pod["terminationGracePeriodSeconds"] == seconds + 50, values


def cluster_keys() -> None:
    values = {"config.cluster": {"takeover": "5s", "copies": 1, "zone": "a"}}
    text = render(values)["ConfigMap", "dunlin"]["data"]["dunlin.toml"]
    assert {'cluster.takeover = "5s"', "cluster.copies = 1", 'cluster.zone = "a"'} <= set(text.splitlines()), text
    names = [variable["name"] for variable in node(values)["containers"][0]["env"]]
    assert "DUNLIN__CLUSTER__ZONE" not in names, "the variable would override config.cluster.zone"


def feeds() -> None:
    """Queues and streams are added to those in `config`, and don't restart the pods."""
    values: Values = {
        "queues": [{"name": "jobs", "topics": ["jobs/#"], "max_bytes": 5_000_000_000, "key": "level:2"}],
        "streams": [{"name": "history", "topics": ["a/#", "b/+"], "max_age": "1d"}],
        "config.queues": [{"name": "mail", "topics": ["mail/#"]}],
    }
    objects = render(values)
    config = tomllib.loads(objects["ConfigMap", "dunlin"]["data"]["dunlin.toml"])
    assert config["queues"] == values["queues"] + values["config.queues"], config
    assert config["streams"] == values["streams"], config
    assert pod_of(objects["StatefulSet", "dunlin"]) == pod_of(render()["StatefulSet", "dunlin"])


def config_of(values: Values) -> dict[str, Any]:
    return tomllib.loads(render(values)["ConfigMap", "dunlin"]["data"]["dunlin.toml"])


def disks() -> None:
    """The disk budget follows `storage.size`, and backups can have their own volume."""
    assert config_of({"config.limits.sessions": 5})["limits"] == {"disk": "1696 MiB", "sessions": 5}
    assert config_of({"storage.size": "1Gi", "config.cluster.copies": 2})["limits"] == {"disk": "240 MiB"}
    assert config_of({"config.limits.disk": "auto"})["limits"] == {"disk": "auto"}
    backup = config_of(EXTENSIONS | {"config.backup.node": "dunlin-1"})["backup"]
    assert backup == {"interval": "1d", "keep": 3, "directory": "/backups/dunlin", "node": "dunlin-1"}
    pod = node(EXTENSIONS)
    assert {"name": "backups", "persistentVolumeClaim": {"claimName": "saved"}} in pod["volumes"]
    assert {"name": "backups", "mountPath": "/backups"} in pod["containers"][0]["volumeMounts"]


def managed() -> None:
    """Managed settings can be limited. By default, the chart leaves the backups to them."""
    limits = {"enabled": False, "hosts": [], "directories": ["/etc/dunlin/keys"], "variables": ["KEY"]}
    config = config_of({"config.managed": limits})
    assert config["managed"] == limits and "backup" not in config, config


def name() -> None:
    objects = render({"fullnameOverride": "mqtt"}, release="other")
    assert all(name.startswith("mqtt") for _, name in objects), sorted(objects)
    assert "other-dunlin" not in str(objects)


def reused_values() -> None:
    """With `helm upgrade --reuse-values`, the defaults of the earlier chart replace those in values.yaml."""
    with tempfile.TemporaryDirectory() as directory:
        chart = Path(shutil.copytree(CHART, Path(directory) / "chart"))
        defaults = yaml.safe_load((chart / "values.yaml").read_text())
        (chart / "values.yaml").write_text(yaml.safe_dump({key: defaults[key] for key in FIRST_VALUES}))
        for values in [{}, {"external": {"enabled": True, "ports": ["mqtt"]}}, EXTENSIONS]:
            # Secrets are random.
            old, new = ({key: it for key, it in render(values, chart=path).items() if key[0] != "Secret"} for path in (chart, CHART))
            assert old == new, values
