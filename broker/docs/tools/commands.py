"""Reference of the command line, from `--help` of all commands."""

import re
import textwrap
from collections.abc import Iterator
from pathlib import Path

from .brokers import run
from .markdown import anchor, escape, table
from .pages import Chapter, Reference, Section

INTRODUCTION = """\
Without a command, `dunlin` starts the broker, and accepts the options of [`dunlin serve`](#dunlin-serve).
`dunlin COMMAND --help` prints the same text as these pages, and `dunlin --version` prints the version.
"""

# A command with more subcommands gets a page of its own.
MAX_SUBCOMMANDS_IN_GROUP = 2
# A name, and its description next to it or on the following lines, which are indented further.
ENTRY = re.compile(r"^ {2,6}(\S.*?)(?: {2,}(.*))?$((?:\n+ {7,}.*)*)", re.MULTILINE)


def blocks(text: str) -> list[str]:
    """Splits help at each unindented line that follows an empty one."""
    return re.split(r"\n\n+(?=\S)", text.strip())


def entries(block: str) -> list[tuple[str, str]]:
    """Returns the names and descriptions in a list of commands, arguments or options."""
    found = []
    for name, beside, below in ENTRY.findall(block):
        paragraphs = [part.strip() for part in re.split(r"\n\s*\n", beside + below) if part.strip()]
        # Each possible value is on a line of its own: "- name: description".
        parts = [re.sub(r"\n +- ([\w.-]+)(:?)", r"; `\1`\2", part).replace("values:;", "values:") for part in paragraphs]
        found.append((name, escape(". ".join(part.removesuffix(".") for part in parts))))
    return [(name, text) for name, text in found if name != "help" and not name.endswith("--help")]


def link(command: str) -> str:
    return f"[`{command}`](#{anchor(command)})"


def sections(binary: Path, command: str) -> Iterator[Section]:
    """Describes a command such as `dunlin cluster`, followed by its subcommands."""
    lines: list[str] = []
    subcommands: list[str] = []
    for block in blocks(run(binary, *command.split()[1:], "--help")):
        heading, _, body = block.partition("\n")
        if heading.startswith("Usage: "):
            # The usage starts with the file name of the binary.
            usage = re.sub(r"^(Usage:)? +\S+", "dunlin", block, flags=re.MULTILINE)
            lines += ["```text", *usage.split("\n"), "```", ""]
        elif heading == "Commands:":
            rows = [(f"{command} {name}", text) for name, text in entries(body)]
            subcommands = [name for name, _ in rows]
            lines += table(["Command", "Purpose"], [(link(name), text) for name, text in rows])
        elif heading.endswith(":") and re.match(r" +[-<\[]", body):
            if rows := [(f"`{name}`", text) for name, text in entries(body)]:
                lines += table([heading.removesuffix(":"), "Meaning"], rows)
        elif body.startswith(" "):
            lines += [escape(heading), "", "```text", *textwrap.dedent(body).split("\n"), "```", ""]
        else:
            lines += [escape(block).removesuffix(".") + ".", ""]
    yield Section(f"`{command}`", lines)
    for subcommand in subcommands:
        yield from sections(binary, subcommand)


def reference(binary: Path) -> Reference:
    chapters, overview = [], []
    for block in blocks(run(binary, "--help")):
        heading, _, body = block.partition("\n")
        if re.match(r"  [a-z]", body):
            commands = [(f"dunlin {name}", text) for name, text in entries(body)]
            group = Chapter(heading.removesuffix(":"))
            chapters.append(group)
            for name, _ in commands:
                first, *others = sections(binary, name)
                if len(others) > MAX_SUBCOMMANDS_IN_GROUP:
                    chapters.append(Chapter(first.title, first.lines, others))
                else:
                    group.sections += [first, *others]
            overview += table([heading.removesuffix(":"), "Purpose"], [(link(name), text) for name, text in commands])
    return Reference("commands", "Commands", INTRODUCTION.split("\n") + overview, chapters)
