"""Reference of the configuration, from the table of `dunlin config reference`."""

import re
from pathlib import Path

from .brokers import run
from .markdown import escape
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
TITLES = {"": "General", "admin": "Admin API", "opentelemetry": "OpenTelemetry", "rate_limits": "Rate limits", "sys": "System topics"}
# Examples that the introduction gives once.
EXAMPLES = re.compile(r'(?<=a duration), such as .*? or "7d"|(?<=a size), such as 65536 or "64 KiB"')


def reference(binary: Path) -> Reference:
    chapters: dict[str, Chapter] = {}
    # The lines after the table depend on the machine.
    for line in re.findall(r"^\| (`.*) \|$", run(binary, "config", "reference"), re.MULTILINE):
        key, values, default, reload, meaning = (cell.replace("\\|", "|") for cell in line.split(" | "))
        facts = ["**Value:** " + re.sub(r'"[^"]*"', r"`\g<0>`", EXAMPLES.sub("", values)) + "."]
        facts += [f"**Default:** {default}."] if default else []
        facts += ["**Needs a restart.**"] if reload == "restart" else []
        table = key.strip("`").split(".")[0] if "." in key else ""
        name = table.removesuffix("[]")
        chapter = chapters.setdefault(name, Chapter(TITLES.get(name, name.capitalize()), [f"Keys of {header(table)}.", ""]))
        # A backslash at the end of a line is a line break.
        chapter.sections.append(Section(key, [escape(meaning) + "\\", " ".join(facts), ""]))
    return Reference("configuration", "Configuration reference", INTRODUCTION.split("\n"), list(chapters.values()))


def header(table: str) -> str:
    if table.endswith("[]"):
        return f"each `[[{table.removesuffix('[]')}]]`"
    return f"`[{table}]`" if table else "the top level, before the first table"
