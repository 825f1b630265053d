"""Reference of the configuration, from the table of `dunlin config reference`."""

import re
from pathlib import Path

from .brokers import run
from .markdown import escape, table
from .pages import Chapter, Reference, Section

INTRODUCTION = """\
These pages list all keys of `dunlin.toml`. To search them in a terminal, run `dunlin config reference WORD`, for example
`dunlin config reference rate`. `dunlin check` validates a configuration, and prints the values of `"auto"` limits on your machine.

- A dot separates a table from its key: `limits.packet_size` is `packet_size` in `[limits]`.
- `[]` marks a list of tables: `listeners[].address` is `address` in each `[[listeners]]`.
- Environment variables can set every key, with two underscores between its levels: `DUNLIN__LISTENERS__0__ADDRESS`.
- A duration is text with a unit, such as `"500ms"`, `"10s"`, `"5m"`, `"12h"` or `"7d"`.
- A size is a number of bytes, such as `65536`, or text with a unit, such as `"64 KiB"`.
- Changes take effect on reload, some of them only for new connections, unless the key is marked with **Needs a restart**.
"""

# Titles that aren't the capitalized name of their table.
TITLES = {"": "General", "admin": "Admin API", "opentelemetry": "OpenTelemetry", "sys": "System topics"}
# Examples that the introduction gives once.
EXAMPLES = re.compile(r'(?<=a duration), such as .*? or "7d"|(?<=a size), such as 65536 or "64 KiB"')


def reference(binary: Path) -> Reference:
    tables: dict[str, list[list[str]]] = {}
    # The lines after the table depend on the machine.
    for line in re.findall(r"^\| (`.*) \|$", run(binary, "config", "reference"), re.MULTILINE):
        key, values, default, reload, meaning = (cell.replace("\\|", "|") for cell in line.split(" | "))
        restart = " **Needs a restart.**" if reload == "restart" else ""
        values = re.sub(r'"[^"]*"', r"`\g<0>`", EXAMPLES.sub("", values))
        tables.setdefault(key.strip("`").rpartition(".")[0], []).append([key, values, default, escape(meaning) + restart])
    chapters: dict[str, Chapter] = {}
    for path, rows in tables.items():
        name = re.split(r"[.\[]", path)[0]
        chapter = chapters.setdefault(name, Chapter(TITLES.get(name, name.capitalize())))
        lines = table(["Key", "Value", "Default", "Meaning"], rows)
        if "." in path:
            chapter.sections.append(Section(f"`{path}`", lines))
        else:
            chapter.lines += [f"Keys of {header(path)}.", "", *lines]
    return Reference("configuration", "Configuration reference", INTRODUCTION.split("\n"), list(chapters.values()))


def header(path: str) -> str:
    if path.endswith("[]"):
        return f"each `[[{path.removesuffix('[]')}]]`"
    return f"`[{path}]`" if path else "the top level, before the first table"
