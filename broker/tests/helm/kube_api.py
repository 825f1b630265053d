"""Minimal Kubernetes API server, with the functions that Helm needs to look up existing objects."""

import base64
import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

KINDS = {
    "v1": {"Secret": "secrets", "ConfigMap": "configmaps", "Service": "services", "Pod": "pods", "ServiceAccount": "serviceaccounts"},
    "apps/v1": {"StatefulSet": "statefulsets"},
    "batch/v1": {"Job": "jobs"},
    "policy/v1": {"PodDisruptionBudget": "poddisruptionbudgets"},
    "networking.k8s.io/v1": {"NetworkPolicy": "networkpolicies"},
}


def groups():
    """Returns the response to /apis."""
    names = [name for name in KINDS if "/" in name]
    versions = [{"groupVersion": name, "version": "v1"} for name in names]
    listed = [{"name": it["groupVersion"].split("/")[0], "versions": [it], "preferredVersion": it} for it in versions]
    return {"kind": "APIGroupList", "apiVersion": "v1", "groups": listed}


def resources(group):
    """Returns the response to /api/v1 and /apis/GROUP/v1."""
    names = [
        {"name": plural, "singularName": "", "namespaced": True, "kind": kind, "verbs": ["get", "list"]}
        for kind, plural in KINDS[group].items()
    ]
    return {"kind": "APIResourceList", "groupVersion": group, "resources": names}


class Api(BaseHTTPRequestHandler):
    def do_GET(self):
        path = self.path.partition("?")[0].strip("/")
        group = path.removeprefix("apis/").removeprefix("api/")
        fixed = {
            "version": {"major": "1", "minor": "34", "gitVersion": "v1.34.0"},
            "api": {"kind": "APIVersions", "versions": ["v1"]},
            "apis": groups(),
        }
        if path in fixed:
            self.answer(fixed[path])
        elif group in KINDS:
            self.answer(resources(group))
        elif path in self.server.objects:
            self.answer(self.server.objects[path])
        elif path.endswith("/statefulsets"):
            items = [object for at, object in self.server.objects.items() if at.startswith(path)]
            self.answer({"kind": "StatefulSetList", "apiVersion": "apps/v1", "metadata": {}, "items": items})
        elif path.endswith("/secrets"):
            # Helm stores its releases in Secrets. There are none.
            self.answer({"kind": "SecretList", "apiVersion": "v1", "metadata": {}, "items": []})
        else:
            missing = {"kind": "Status", "apiVersion": "v1", "status": "Failure", "reason": "NotFound", "code": 404}
            self.answer(missing, 404)

    def answer(self, value, code=200):
        body = json.dumps(value).encode()
        self.send_response(code)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


class Cluster:
    """API server with its objects and kubeconfig file."""

    def __init__(self, kubeconfig):
        self.kubeconfig = kubeconfig
        server = ThreadingHTTPServer(("127.0.0.1", 0), Api)
        server.objects = self.objects = {}
        threading.Thread(target=server.serve_forever, daemon=True).start()
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "it", "cluster": {"server": f"http://127.0.0.1:{server.server_port}"}}],
            "contexts": [{"name": "it", "context": {"cluster": "it", "user": ""}}],
            "current-context": "it",
        }
        kubeconfig.write_text(json.dumps(config))

    def apply(self, objects, release, namespace):
        """Stores rendered objects as part of a release."""
        owner = {"meta.helm.sh/release-name": release, "meta.helm.sh/release-namespace": namespace}
        for (kind, name), object in objects.items():
            metadata = object["metadata"]
            metadata = {**metadata, "annotations": {**metadata.get("annotations", {}), **owner}}
            if texts := object.get("stringData"):
                encoded = {key: base64.b64encode(text.encode()).decode() for key, text in texts.items()}
                object = {**object, "data": {**object.get("data", {}), **encoded}}
            for group, kinds in KINDS.items():
                if kind in kinds and group == object["apiVersion"]:
                    root = f"apis/{group}" if "/" in group else f"api/{group}"
                    self.objects[f"{root}/namespaces/{namespace}/{kinds[kind]}/{name}"] = {**object, "metadata": metadata}
