#!/usr/bin/env python3
"""The manual's sources. `manual.py check` checks links, the index and the length."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from functools import cache
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
INDEX = Path("docs/README.md")
# For docs/*.md together, as `wc -w` counts.
MAX_GUIDE_WORDS = 25_000
# For all pages that are not generated.
MAX_WORDS = 70_000
GENERATED = "<!-- Generated from the binary"

FENCED = r"^ *```(?s:.*?)^ *```"
# Also matches code, without a target, so that nothing in it is taken for a link.
LINK = re.compile(rf"{FENCED}|`[^`]*`|\]\((?!\w+:)(?P<target>[^)\s]+)\)", re.M)
HEADING = re.compile(rf"{FENCED}|^#+ (.+)", re.M)
# How messages, comments and scripts name a page.
MENTION = r"\bdocs/[a-z/-]+\.md(#[a-z0-9-]+)?"


def git(*arguments: str) -> list[str]:
    return subprocess.check_output(["git", *arguments], cwd=ROOT, text=True, timeout=60).splitlines()


def files(pattern: str) -> list[Path]:
    names = git("ls-files", "--cached", "--others", "--exclude-standard", "--", pattern)
    return sorted(Path(name) for name in names if (ROOT / name).is_file())


def read(page: Path) -> str:
    return (ROOT / page).read_text(encoding="utf-8")


def resolve(page: Path, target: str) -> tuple[Path, str]:
    """A link's file, relative to the repository, and its anchor."""
    path, _, anchor = target.partition("#")
    return Path(os.path.normpath(page.parent / path)) if path else page, anchor


def headings(page: Path) -> list[str]:
    return [heading for heading in HEADING.findall(read(page)) if heading]


@cache
def anchors(page: Path) -> set[str]:
    """As GitHub derives them."""
    slugs = Counter(re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings(page))
    return {f"{slug}-{n}" if n else slug for slug, count in slugs.items() for n in range(count)}


def contents() -> Iterator[tuple[str, str, Path]]:
    """The section, title and page of each of the index's table rows that links to a whole page."""
    section = ""
    for line in read(INDEX).splitlines():
        if line.startswith("## "):
            section = line[3:]
        elif row := re.match(r"\| \[(.+?)\]\(([^)#]+)\) \|", line):
            yield section, row[1], resolve(INDEX, row[2])[0]


def references() -> Iterator[tuple[str, Path, str]]:
    """The place, file and anchor of every link and mention."""
    for page in files("*.md"):
        text = read(page)
        for link in LINK.finditer(text):
            if link["target"]:
                line = text.count("\n", 0, link.start()) + 1
                yield (f"{page}:{line}", *resolve(page, link["target"]))
    for found in git("grep", "--no-color", "--no-column", "-InoE", MENTION, "--", ":!*.md"):
        place, _, target = found.rpartition(":")
        yield (place, *resolve(Path(), target))


def problems() -> Iterator[str]:
    for place, path, anchor in references():
        if path.is_absolute() or ".." in path.parts or not (ROOT / path).exists():
            yield f"{place}: {path} is not in the repository"
        elif anchor and (path.suffix != ".md" or anchor not in anchors(path)):
            yield f"{place}: {path} has no heading #{anchor}"
    pages, rows = files("docs/*.md"), Counter(page for _, _, page in contents())
    for page in pages:
        if page != INDEX and rows[page] != 1:
            yield f"{INDEX}: {page} needs one row, and has {rows[page]}"
    words = sum(len(read(page).split()) for page in pages if page.parent == INDEX.parent)
    if words > MAX_GUIDE_WORDS:
        yield f"docs/*.md: {words} words exceed {MAX_GUIDE_WORDS}; move exact rules to docs/reference/"
    words = sum(len(text.split()) for text in map(read, pages) if GENERATED not in text)
    if words > MAX_WORDS:
        yield f"docs/: {words} words exceed {MAX_WORDS}; state each rule once"


if __name__ == "__main__":
    if sys.argv[1:] != ["check"]:
        sys.exit("usage: manual.py check")
    sys.exit("\n".join(problems()) or 0)
