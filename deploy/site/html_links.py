"""Checks a built site: its links and anchors resolve, and no page embeds another server's files."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from html.parser import HTMLParser
from pathlib import Path
from urllib.parse import unquote, urlsplit


class Page(HTMLParser):
    def __init__(self, path: Path) -> None:
        super().__init__()
        self.ids: set[str] = set()
        self.links: list[tuple[str, str]] = []
        self.feed(path.read_text(encoding="utf-8"))

    def handle_starttag(self, tag: str, attrs: list[tuple[str, str | None]]) -> None:
        self.ids.update(value for name, value in attrs if value and name == "id")
        self.links += [(tag, value) for name, value in attrs if value and name in ("href", "src")]


def problems(site: Path) -> Iterator[str]:
    pages = {path: Page(path) for path in sorted(site.rglob("*.html"))}
    for path, page in pages.items():
        for tag, link in page.links:
            url, place = urlsplit(link), path.relative_to(site)
            target = (path.parent / unquote(url.path)).resolve() if url.path else path
            if url.scheme or url.netloc:
                if tag != "a":
                    yield f"{place}: loads {link}; add the file to docs/"
            elif not (target.is_relative_to(site) and target.is_file()):
                yield f"{place}: {link} is not in the site"
            elif url.fragment and (target not in pages or unquote(url.fragment) not in pages[target].ids):
                yield f"{place}: {link} has no such anchor"


if __name__ == "__main__":
    sys.exit("\n".join(problems(Path(sys.argv[1]).resolve())) or 0)
