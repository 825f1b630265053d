"""Tests plugins from OCI images. The init containers run as local processes."""

import json
import re
import subprocess
import tarfile
import tempfile
import tomllib
from pathlib import Path
from typing import Any

from chart import CHART, DUNLIN, Values, pod_of, render, run

IMAGE = "registry.example/acl@sha256:" + "0" * 64
ENTRY = {"name": "acl", "config": {"rules": [{"topic": "a/#"}]}}
PLUGIN_IMAGES: Values = {"pluginImages.acl": IMAGE, "config.plugins": [ENTRY]}
CASE = {"name": "publish", "authorize": {"client": {"client_id": "a"}, "questions": [{"action": "publish", "topic": "a/1"}]}}


def plugin_images() -> None:
    """Tests that plugins get from their images to the broker, and that only working versions let a pod start."""
    rendered_objects()
    with tempfile.TemporaryDirectory() as directory:
        rollout(Path(directory))


def rendered_objects() -> None:
    helper = {"name": "helper", "image": "busybox"}
    long_name = "c" * 63 + "-"
    values = PLUGIN_IMAGES | {
        f"pluginImages.{long_name}": IMAGE,
        "pluginImages.removed": None,
        "config.connectors": [{"name": long_name, "cases": ""}],
        "initContainers": [helper],
        "pod.imagePullSecrets": [{"name": "registry"}],
    }
    objects = render(values)
    config = tomllib.loads(objects["ConfigMap", "dunlin"]["data"]["dunlin.toml"])
    assert config["plugins"] == [ENTRY | {"path": "/plugin-images/acl/plugin.wasm", "cases": "/plugin-images/acl/cases.jsonl"}]
    assert config["connectors"] == [{"name": long_name, "path": f"/plugin-images/{long_name}/plugin.wasm", "cases": ""}]
    names = ["plugins-prepare", "plugin-0-acl", "plugin-1-" + "c" * 54, "helper"]
    for key, last in [(("StatefulSet", "dunlin"), ["plugins-check"]), (("Job", "dunlin-check"), [])]:
        pod = pod_of(objects[key])["spec"]
        [broker] = pod["containers"]
        assert [container["name"] for container in pod["initContainers"]] == names + last
        assert pod["imagePullSecrets"] == [{"name": "registry"}]
        for container in pod["initContainers"]:
            assert container["securityContext"] == broker["securityContext"], container
            assert container["name"] == "helper" or container["resources"] == broker["resources"], container
            assert {it["name"] for it in container.get("volumeMounts", [])} <= {it["name"] for it in pod["volumes"]} | {"data"}
    # A new version replaces the pods, but the running ones must not notice it.
    updated = render(values | {"pluginImages.acl": IMAGE.replace("0", "1")})
    assert updated["ConfigMap", "dunlin"] == objects["ConfigMap", "dunlin"]
    assert pod_of(updated["StatefulSet", "dunlin"]) != pod_of(objects["StatefulSet", "dunlin"])
    assert "plugin" not in str(render({"pluginImages.removed": None})["StatefulSet", "dunlin"])


def image_root(directory: Path, component: bytes, expected: str | None) -> Path:
    """Packages a plugin with a test case that expects this answer. Returns the root directory of the image."""
    project = Path(tempfile.mkdtemp(dir=directory))
    (project / "acl.wasm").write_bytes(component)
    if expected:
        (project / "cases.jsonl").write_text(json.dumps(CASE | {"expect": [{"effect": expected}]}))
    output = run(DUNLIN, "plugin", "package", project / "acl.wasm")
    render(PLUGIN_IMAGES | {"pluginImages": dict(re.findall(r"(\S+): (\S+@sha256:\S+)", output))})
    with tarfile.open(project / "acl.image.tar") as archive:
        archive.extractall(project / "archive")
    [layer] = filter(tarfile.is_tarfile, (project / "archive/blobs/sha256").iterdir())
    with tarfile.open(layer) as files:
        files.extractall(project / "root")
    return project / "root"


class Node:
    """Pod of a single node without a cluster. Its volumes are in a directory."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.config = directory / "dunlin.toml"
        self.environment = {"DUNLIN_CONFIG": str(self.config), "DUNLIN_FALLBACK_CONFIG": "true"}
        (directory / "plugin-copier").mkdir()

    def initialize(self, image: Path, entry: Any = ENTRY) -> tuple[bool, str]:
        """Runs the init containers. Returns the success and the output of the last one that ran."""
        objects = render(PLUGIN_IMAGES | {"config.plugins": [entry]})
        plugins = re.search(r"^plugins = \[$.*?^\]$", objects["ConfigMap", "dunlin"]["data"]["dunlin.toml"], re.MULTILINE | re.DOTALL)
        assert plugins
        own = f'data_dir = "{self.directory}/data"\nadmin.address = "off"\nlisteners = [{{ address = "127.0.0.1:0" }}]\n'
        self.config.write_text(own + self.local(plugins[0]))
        for container in pod_of(objects["StatefulSet", "dunlin"])["spec"]["initContainers"]:
            [program] = container.get("command", [DUNLIN])
            program = re.sub("^/lib/", f"{self.directory}/plugin-copier/", program)
            arguments = [str(image) if text == "/" else self.local(text) for text in container["args"]]
            done = subprocess.run([program, *arguments], env=self.environment, text=True, capture_output=True, check=False)
            if done.returncode != 0:
                break
        return done.returncode == 0, done.stdout + done.stderr

    def local(self, text: str) -> str:
        return text.replace("/plugin-", f"{self.directory}/plugin-")

    def serve(self) -> str:
        """Runs the broker until it is ready. Returns its log."""
        log = ""
        options: Any = {"text": True, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        with subprocess.Popen([DUNLIN, "serve"], env=self.environment, **options) as broker:
            assert broker.stdout
            while "ready for clients" not in log:
                line = broker.stdout.readline()
                assert line, log
                log += line
            broker.kill()
        return log


def rollout(directory: Path) -> None:
    first = (CHART.parent / "plugins/dist/acl-pattern.wasm").read_bytes()
    # The second version has an additional, empty custom section.
    second = first + b"\x00\x02\x01x"
    old, new = image_root(directory, first, None), image_root(directory, second, "allow")
    node = Node(directory)
    assert node.initialize(old)[0] and "plugin loaded" in node.serve()

    invalid = ENTRY | {"config": {"unknown": 1}}
    for image, entry, part in [
        (directory, ENTRY, "needs a readable /plugin.wasm"),
        (image_root(directory, first[:1000], None), ENTRY, "acl/plugin.wasm"),
        (image_root(directory, first, "deny"), ENTRY, "test case publish failed"),
        (new, invalid, "unknown"),
    ]:
        passed, output = node.initialize(image, entry)
        assert not passed and part in output, output

    # A pod with the accepted version still falls back to the settings that fit it.
    assert node.initialize(old, invalid)[0] and "starting with the last accepted one" in node.serve()
    assert node.initialize(new) == (True, "The new plugins work with the configuration.\n")
    log = node.serve()
    assert "compiled=false" in log and "last accepted" not in log, log
