"""Checks the pages of the manual, and the links in all Markdown files and in the built book.

usage: python3 -m tools.check BOOK
"""

import html
import os
import re
import subprocess
import sys
from collections.abc import Callable, Iterator
from functools import cache
from pathlib import Path
from urllib.parse import unquote

from .markdown import MAX_LINES, anchors, is_relative, links
from .preprocessor import DECISIONS

MANUAL = Path(__file__).resolve().parents[1]
REPOSITORY = MANUAL.parents[1]


def repository_files() -> set[Path]:
    """Returns the files that a commit would contain."""
    command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    names = subprocess.run(command, cwd=REPOSITORY, stdout=subprocess.PIPE, text=True, check=True).stdout.split("\0")
    return {REPOSITORY / name for name in names if (REPOSITORY / name).is_file()}


def page_problems(pages: list[Path], summary: Path) -> Iterator[str]:
    listed = {summary, *(summary.parent / target for _, target in links(summary.read_text()))}
    for page in pages:
        if page not in listed:
            yield f"{page}: not listed in {summary.name}"
        if (count := len(page.read_text().splitlines())) > MAX_LINES:
            yield f"{page}: {count} lines, but a page may have {MAX_LINES}"


def html_links(text: str) -> list[tuple[int, str]]:
    found = re.finditer(r'<\w[^<>]*? (?:href|src)="([^"]+)"', text)
    return [(text.count("\n", 0, link.start()) + 1, html.unescape(link[1])) for link in found]


@cache
def anchors_of(file: Path) -> set[str]:
    text = file.read_text()
    return anchors(text) if file.suffix == ".md" else set(re.findall(r'<\w[^<>]*? id="([^"]+)"', text))


def link_problems(pages: list[Path], files: set[Path], read: Callable[[str], list[tuple[int, str]]]) -> Iterator[str]:
    existing = files | {folder for file in files for folder in file.parents}
    for page in pages:
        for line, target in read(page.read_text()):
            if not is_relative(target):
                continue
            path, _, fragment = map(unquote, target.partition("#"))
            file = Path(os.path.normpath(page.parent / path)) if path else page
            if file not in existing:
                yield f"{page}:{line}: no such file: {target}"
            elif fragment:
                # A forge shows the README of a folder below its files.
                file = file / "README.md" if file.is_dir() else file
                if file.suffix in (".md", ".html") and (file not in files or fragment not in anchors_of(file)):
                    yield f"{page}:{line}: no such heading: {target}"


def main() -> None:
    files = repository_files()
    markdown = sorted(file for file in files if file.suffix == ".md")
    book = {file for file in Path(sys.argv[1]).resolve().rglob("*") if file.is_file()}
    # The page for missing files has the root of the web server as its base, and the page for printing repeats all others.
    built = sorted(file for file in book if file.suffix == ".html" and file.name not in ("404.html", "print.html"))
    if not built:
        sys.exit(f"no book in {sys.argv[1]}")
    records = [page for page in markdown if page.parent == DECISIONS.with_suffix("")]
    problems = [
        *page_problems([page for page in markdown if page.is_relative_to(MANUAL) and page not in records], MANUAL / "SUMMARY.md"),
        *page_problems(records, DECISIONS),
        *link_problems(markdown, files, links),
        *link_problems(built, book, html_links),
    ]
    if problems:
        sys.exit("\n".join(problems).replace(f"{REPOSITORY}/", ""))
    print(f"Manual: checked {len(markdown)} Markdown files and {len(built)} pages of the book")


if __name__ == "__main__":
    main()
