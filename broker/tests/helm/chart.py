"""Renders the Helm chart."""

import json
import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import yaml  # type: ignore[import-untyped]

CHART = Path(__file__).parents[3] / "helm"
HELM = str(Path(sys.executable).parent / "helm")
DUNLIN = os.environ["DUNLIN"]
NAMESPACE = "iot"

# Values of the chart by path, such as {"storage.size": "5Gi"}.
Values = dict[str, Any]
# Kubernetes objects by kind and name.
Objects = dict[tuple[str, str], Any]


def run(*command: str | Path, **options: Any) -> str:
    """Runs a command that must succeed. Returns its output."""
    done = subprocess.run(
        command, text=True, stdin=subprocess.DEVNULL, capture_output=True, timeout=120, check=False, **options
    )
    assert done.returncode == 0, f"{command}: {done.returncode}\n{done.stdout}{done.stderr}"
    return str(done.stdout)


def refusal(*command: str | Path, **options: Any) -> str:
    """Runs a command that must fail. Returns its error output."""
    done = subprocess.run(command, text=True, capture_output=True, timeout=120, check=False, **options)
    assert done.returncode != 0, f"{command} should fail\n{done.stdout}"
    return str(done.stderr)


def arguments(values: Values) -> list[str]:
    """Converts values to arguments for Helm."""
    return [part for key, value in values.items() for part in ("--set-json", f"{key}={json.dumps(value)}")]


def parse(text: str) -> Objects:
    """Parses the output of `helm template`."""
    objects = [object for object in yaml.load_all(text, yaml.CSafeLoader) if object]
    named = {(object["kind"], object["metadata"]["name"]): object for object in objects}
    assert len(named) == len(objects), f"objects with the same name: {sorted(named)}"
    return named


def render(values: Values | None = None, release: str = "dunlin", chart: Path = CHART) -> Objects:
    """Returns the rendered objects."""
    return parse(run(HELM, "template", release, chart, "-n", NAMESPACE, *arguments(values or {})))


def pod_of(object: Any) -> Any:
    """Returns the metadata and specification of a pod, or of the pods of a job or StatefulSet."""
    return object["spec"].get("template", object)
