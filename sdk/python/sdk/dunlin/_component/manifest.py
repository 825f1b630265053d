"""Manifest that `dunlin plugin build` has derived from plugin.json."""

import json
import os
import sys


def _read() -> str:
    # The build can only read the directories of the module path, and knows them under other names.
    for directory in sys.path:
        path = os.path.join(directory, ".build", "manifest.json")
        if os.path.isfile(path):
            with open(path, encoding="utf-8") as file:
                return file.read()
    raise RuntimeError(".build/manifest.json not found; build the plugin with `dunlin plugin build`")


TEXT = _read()
GRANTS: list[str] = json.loads(TEXT).get("grants", [])
