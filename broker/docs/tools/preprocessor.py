"""Preprocessor for mdBook that adds the decision records, and adapts links, which are written for a forge, to the book.

Files outside the manual aren't part of the book. Links to them lead to DUNLIN_SOURCE_URL, the address of the repository's
files on a forge. Without this variable, they become text with the path of the file. Images are embedded.
"""

import base64
import json
import mimetypes
import os
import re
import sys
from pathlib import Path
from typing import Any

from .markdown import is_relative, links, replace_targets

MANUAL = Path(__file__).resolve().parents[1]
REPOSITORY = MANUAL.parents[1]
# Page whose links become its subchapters.
DECISIONS = MANUAL / "internals/decisions.md"
# Marks the links that become text.
UNPUBLISHED = "unpublished:"


def adapt(text: str, page: Path, pages: set[Path], source_url: str) -> str:
    def replace(target: str) -> str:
        path, separator, fragment = target.partition("#")
        if not path or not is_relative(target):
            return target
        file = (page.parent / path).resolve()
        if file / "README.md" in pages:
            file /= "README.md"
        if file in pages:
            # mdBook renames README.md to index.html, but not in links.
            file = file.with_name("index.md") if file.name == "README.md" else file
            return os.path.relpath(file, page.parent) + separator + fragment
        kind = mimetypes.guess_type(file)[0] or ""
        if kind.startswith("image/"):
            return f"data:{kind};base64,{base64.b64encode(file.read_bytes()).decode()}"
        name = os.path.relpath(file, REPOSITORY)
        return f"{source_url}/{name}{separator}{fragment}" if source_url else UNPUBLISHED + name

    link = rf"\[((?:[^\[\]`]|`[^`]*`)*)\]\({UNPUBLISHED}([^)]*)\)"
    return re.sub(link, r"\1 (`\2` in the repository)", replace_targets(text, replace))


def chapters(items: list[Any]) -> list[dict[str, Any]]:
    found = [item["Chapter"] for item in items if isinstance(item, dict) and "Chapter" in item]
    return found + [below for chapter in found for below in chapters(chapter["sub_items"])]


def add_decisions(index: dict[str, Any]) -> None:
    for number, target in enumerate(sorted({target for _, target in links(index["content"])}), 1):
        file = DECISIONS.parent / target
        path = str(file.relative_to(MANUAL))
        content = file.read_text()
        place = {"path": path, "source_path": path, "number": [*index["number"], number], "parent_names": [index["name"]]}
        name = content.partition("\n")[0].removeprefix("# ")
        index["sub_items"].append({"Chapter": {"name": name, "content": content, "sub_items": [], **place}})


def main() -> None:
    # mdBook first asks whether a renderer is supported.
    if sys.argv[1:2] == ["supports"]:
        return
    _, book = json.load(sys.stdin)
    index = str(DECISIONS.relative_to(MANUAL))
    add_decisions(next(chapter for chapter in chapters(book["items"]) if chapter["source_path"] == index))
    pages = {MANUAL / chapter["source_path"]: chapter for chapter in chapters(book["items"]) if chapter["source_path"]}
    for page, chapter in pages.items():
        chapter["content"] = adapt(chapter["content"], page, set(pages), os.environ.get("DUNLIN_SOURCE_URL", ""))
    json.dump(book, sys.stdout)


if __name__ == "__main__":
    main()
