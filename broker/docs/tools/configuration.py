"""Reference of the configuration, from the table of `dunlin config reference`."""

import re
import sys
from pathlib import Path

from .brokers import config_errors, run
from .markdown import anchor, escape, listing
from .pages import Chapter, Reference, Section

INTRODUCTION = """\
These pages list all keys of `dunlin.toml`. To search them in a terminal, run `dunlin config reference WORD`, for example
`dunlin config reference rate`. `dunlin check` validates a configuration, and prints the values of `"auto"` limits on your machine.

- A dot separates a table from its key: `limits.packet_size` is `packet_size` in `[limits]`.
- `[]` marks a list of tables: `listeners[].address` is `address` in each `[[listeners]]`.
- Environment variables can set every key, with two underscores between its levels: `DUNLIN__LISTENERS__0__ADDRESS`.
- A key without a default is empty unless you set it. A required key is only needed if its table exists.
- A duration is text with a unit, such as `"500ms"`, `"10s"`, `"5m"`, `"12h"` or `"7d"`.
- A size is a number of bytes, such as `65536`, or text with a unit, such as `"64 KiB"`.
- Changes take effect on reload, some of them only for new connections, unless the key is marked with **Needs a restart**.
"""

# Titles that aren't the capitalized name of their table.
TITLES = {
    "": "General",
    "admin": "Admin API",
    "backup": "Scheduled backups",
    "managed": "Managed settings",
    "opentelemetry": "OpenTelemetry",
    "outbound_proxy": "Outbound proxy",
    "rate_limits": "Rate limits",
    "sys": "System topics",
}
# Examples that the introduction gives once.
EXAMPLES = re.compile(r'(?<=a duration), such as .*? or "7d"|(?<=a size), such as 65536 or "64 KiB"')
# Tables without their keys, so that `dunlin check` names the required ones. It checks the topics of a queue or stream only with a name.
INCOMPLETE_TABLES = """
    listeners = [{ tls = {} }]
    plugins = [{ key_sets = [{}] }]
    bridges = [{}]
    webhooks = [{}]
    connectors = [{}]
    queues = [{}, { name = "queue" }]
    streams = [{}, { name = "stream" }]
    tenants = [{}]
    admin = { tokens = [{}], tls = {} }
"""
# Keys that `dunlin check` reports as missing, although another key can replace them.
ALTERNATIVES = {"connectors[].topics": "incoming_topics"}
PLURALS = {"text": "text values", "a path": "paths", "an IP address or range": "IP addresses or ranges"}
# A repeated description with fewer words is quicker to read than a link.
MIN_WORDS_FOR_LINK = 16


def required_keys(errors: str) -> set[str]:
    """Returns the keys in errors such as `dunlin.toml:3: queues[0].name: is missing`."""
    return {re.sub(r"\[\d+\]", "[]", key) for key in re.findall(r"^dunlin\.toml:\d+: (\S+\w): ", errors, re.MULTILINE)}


def describe_values(values: str) -> str:
    """Rewords the values of a key, which the broker phrases for error messages, as a sentence."""
    values = EXAMPLES.sub("", values)
    if element := re.match(r'a list, each ([^,"]*)', values):
        name = element[1]
        values = (f"a list of {PLURALS[name]}" if name in PLURALS else f"a list of values, each {name}") + values[element.end() :]
    # The range belongs to the number, not to the keywords that follow it.
    if ranged := re.fullmatch(r"(a \w+)(.*), (from .*|of at least .*)", values):
        values = f"{ranged[1]} {ranged[3]}{ranged[2]}"
    # In a single enumeration, keywords would look like further examples.
    if "such as" not in values:
        values = re.sub(r'"[^"]*"(?:,? or "[^"]*")+', lambda found: listing(re.split(",? or ", found[0]), "or"), values)
    values = re.sub(r'"[^"]*"|\b(?:true|false)\b', r"`\g<0>`", re.sub(r"^an? ", "", values))
    return values[0].upper() + values[1:] + "."


def facts(key: str, values: str, default: str, reload: str, required: set[str]) -> str:
    parts = [describe_values(values)]
    if key in required:
        parts.append(f"**Required** unless `{ALTERNATIVES[key]}` is set." if key in ALTERNATIVES else "**Required.**")
    elif default not in ("", '`""`', "`[]`"):
        parts.append(f"**Default:** {default}.")
    if reload == "restart":
        parts.append("**Needs a restart.**")
    return " ".join(parts)


def chapters_of(keys: str, required: set[str]) -> list[Chapter]:
    """Describes the keys in the output of `dunlin config reference`."""
    chapters: dict[str, Chapter] = {}
    first_keys: dict[str, str] = {}
    # The lines after the table depend on the machine.
    for line in re.findall(r"^\| (`.*) \|$", keys, re.MULTILINE):
        title, values, default, reload, meaning = (cell.replace("\\|", "|") for cell in line.split(" | "))
        key = title.strip("`")
        table = key.split(".")[0] if "." in key else ""
        name = table.removesuffix("[]")
        chapter = chapters.setdefault(name, Chapter(TITLES.get(name, name.capitalize()), [f"Keys of {header(table)}.", ""]))
        parent = key.rpartition("[].")[0]
        if parent in required and (note := f"`{parent}` needs at least one entry.") not in chapter.lines:
            chapter.lines += [note, ""]
        first = first_keys.setdefault(meaning, title)
        is_repeated = first != title and len(meaning.split()) >= MIN_WORDS_FOR_LINK
        text = f"Works like [{first}](#{anchor(first)})." if is_repeated else escape(meaning)
        # A backslash at the end of a line is a line break.
        chapter.sections.append(Section(title, [text + "\\", facts(key, values, default, reload, required), ""]))
    return list(chapters.values())


def reference(binary: Path) -> Reference:
    errors = config_errors(binary, INCOMPLETE_TABLES)
    required = required_keys(errors)
    if not required >= {"queues[].name", *ALTERNATIVES}:
        sys.exit(f"cannot find the required keys in the output of `dunlin check`:\n{errors}")
    chapters = chapters_of(run(binary, "config", "reference"), required)
    return Reference("configuration", "Configuration reference", INTRODUCTION.split("\n"), chapters)


def header(table: str) -> str:
    if table.endswith("[]"):
        return f"each `[[{table.removesuffix('[]')}]]`"
    return f"`[{table}]`" if table else "the top level, before the first table"
