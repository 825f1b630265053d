"""Compares the schema of `config` and `listeners` with the values that the broker accepts."""

import json
import re
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from chart import CHART, DUNLIN, HELM, run
from schema import CHART_KEYS, bounds_of

SIZES = ["64 KiB", "64KiB", "64kib", "2  MB ", "100 kB", "1 GiB", "1gb", "70000 B", "070000b", "64\u00a0KiB", "20\tMiB"]
DURATIONS = ["30s", "30000ms", "5m", "1h", "1d", "0s", "1m30s", " 1 m 30 s ", "1h\u00a030m", "010s"]
OTHERS: list[Any] = [True, False, "", "auto", "unlimited", "inherit", "any", "file:/tmp/log", "192.0.2.7", "a" * 64]
OTHERS += ["2030-01-01T00:00:00Z", [], ["5"], ["10.0.0.0/8"], {"a": 1}]
# No size, duration, number or enumeration accepts these values.
MISTAKES: list[Any] = ["lots", "64 Ki", "1.5 MiB", "1 TiB", "10", "10 S", "1w", "-1s", "1m30", "AUTO", "true", -1, 1.5, [1]]


def keys() -> dict[str, str]:
    """Returns the descriptions of the values that users of the chart can set, by key."""
    rows = re.findall(r"^\| `([^`]+)` \| (.*?) \|", run(DUNLIN, "config", "reference"), re.MULTILINE)
    own = re.compile(r"listeners\[\]\.(name|address|protocol)$")
    return {key: kind for key, kind in rows if not CHART_KEYS.match(key) and not own.match(key)}


def nested(flat: dict[str, Any]) -> dict[str, Any]:
    """Converts keys such as `bridges[].name` to tables, and lists with one table."""
    root: dict[str, Any] = {}
    for key, value in flat.items():
        *path, last = key.split(".")
        table = root
        for step in path:
            table = table.setdefault(step[:-2], [{}])[0] if step.endswith("[]") else table.setdefault(step, {})
        table[last] = value
    return root


def toml(value: Any) -> str:
    if isinstance(value, dict):
        return "{" + ", ".join(f"{key} = {toml(inner)}" for key, inner in value.items()) + "}"
    if isinstance(value, list):
        return "[" + ", ".join(map(toml, value)) + "]"
    return json.dumps(value)


def rejected_by_broker(flat: dict[str, Any], directory: Path) -> set[str]:
    """Returns the keys whose value has the wrong format or is out of bounds."""
    file = directory / "dunlin.toml"
    file.write_text("".join(f"{key} = {toml(value)}\n" for key, value in nested(flat).items()))
    done = subprocess.run([DUNLIN, "check", "-c", file], text=True, capture_output=True, cwd=directory, check=False)
    found = re.findall(r"dunlin\.toml:\d+: (\S+): needs .*, not ", done.stderr)
    return {key.removesuffix("[0]").replace("[0]", "[]") for key in found}


def rejected_by_helm(flat: dict[str, Any], directory: Path) -> set[str]:
    """Returns the keys whose value does not match the schema."""
    config = nested(flat)
    [listener] = config.pop("listeners")
    file = directory / "values.json"
    file.write_text(json.dumps({"config": config, "listeners": {"mqtt": listener}}))
    done = subprocess.run([HELM, "template", CHART, "-f", file], text=True, capture_output=True, check=False)
    assert done.returncode == 0 or "specifications of the schema" in done.stderr, done.stderr
    found = re.findall(r"^- (\S+): ", done.stderr, re.MULTILINE)
    paths = (path.removesuffix(".0").replace(".0.", "[].").removeprefix("config.") for path in found)
    return {path.replace("listeners.mqtt.", "listeners[].") for path in paths}


def limits(kinds: dict[str, str]) -> Iterator[dict[str, Any]]:
    """Sets all numbers and sizes to their bounds, and to the integers next to them."""
    bounds = {key: bounds_of(kind) for key, kind in kinds.items() if kind.startswith(("a number", "a size"))}
    for side, step in [("minimum", 0), ("minimum", -1), ("maximum", 0), ("maximum", 1)]:
        # The description of `workers` has no bounds.
        yield {key: it[side] + step for key, it in bounds.items() if side in it and key != "workers"}


def schema_matches_broker() -> None:
    """Tests that the schema accepts each value that the broker accepts, and rejects common mistakes."""
    kinds = keys()
    words = sorted({word for kind in kinds.values() for word in re.findall(r'"([\w./]+)"', kind)})
    strict = {key for key, kind in kinds.items() if re.match(r'a (size|duration|number)|true|"[^"]*" or', kind)}
    accepted: set[str] = set()
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        for value in [*SIZES, *DURATIONS, *OTHERS, *words, 1, 100, 70000, 1 << 40, *MISTAKES]:
            flat = dict.fromkeys(kinds, value)
            broker, helm = rejected_by_broker(flat, directory), rejected_by_helm(flat, directory)
            assert helm <= broker, f"only the schema rejects {value!r} for {sorted(helm - broker)}"
            if value in MISTAKES:
                assert strict <= helm, f"the schema accepts {value!r} for {sorted(strict - helm)}"
            accepted |= kinds.keys() - broker
        for flat in limits(kinds):
            broker, helm = rejected_by_broker(flat, directory), rejected_by_helm(flat, directory)
            assert helm == broker, f"different bounds: { {key: flat[key] for key in helm ^ broker} }"
    assert accepted == kinds.keys(), f"no valid example for {sorted(kinds.keys() - accepted)}"
    print(f"{len(kinds)} keys compared")
