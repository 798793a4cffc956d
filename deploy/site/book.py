"""Writes mdBook's source directory: the pages of docs/README.md, and everything that they link to.

docs/ is the site's root, and other files go below repository/.
"""

from __future__ import annotations

import os
import re
import shutil
import sys
from pathlib import Path

from manual import INDEX, LINK, ROOT, contents, git, read, resolve


def site_path(path: Path) -> Path:
    placed = path.relative_to("docs") if path.is_relative_to("docs") else "repository" / path
    if (ROOT / path).is_dir():
        return placed / "files.md"
    if path.name == "README.md":
        return placed.with_name("index.md")
    if path.suffix in (".md", ".png", ".svg"):
        return placed
    # So that browsers display it, and web servers do not hide it.
    return placed.with_name(f"{path.name.lstrip('.')}.txt")


def listing(directory: Path) -> str:
    # Only tracked files: an example's directory may hold the publisher's .env.
    names = (Path(file).relative_to(directory) for file in git("ls-files", "--", str(directory)))
    return f"# {directory}\n\n" + "".join(f"- [`{name}`]({directory.name}/{name})\n" for name in names)


def stage(path: Path, out: Path) -> list[Path]:
    """Copies a file or lists a directory, and returns what it links to."""
    placed = site_path(path)
    linked = []

    def rewrite(link: re.Match[str]) -> str:
        if not link["target"]:
            return link[0]
        target, anchor = resolve(path, link["target"])
        linked.append(target)
        return f"]({os.path.relpath(site_path(target), placed.parent)}{anchor and '#'}{anchor})"

    (out / placed).parent.mkdir(parents=True, exist_ok=True)
    if placed.suffix == ".md":
        text = listing(path) if (ROOT / path).is_dir() else read(path)
        (out / placed).write_text(LINK.sub(rewrite, text), encoding="utf-8")
    else:
        shutil.copyfile(ROOT / path, out / placed)
    return linked


def main(out: Path) -> None:
    rows = [("", "Manual", INDEX), *contents()]
    seen = {page for _, _, page in rows}
    summary, previous, queue = ["# Summary\n"], "", []
    for section, title, page in rows:
        if section != previous:
            summary.append(f"\n# {section}\n")
        previous = section
        summary.append(f"- [{title}]({site_path(page)})")
        queue += stage(page, out)
    others = []
    for path in queue:
        if path not in seen:
            seen.add(path)
            queue.extend(stage(path, out))
            if site_path(path).suffix == ".md":
                others.append(f"  - [{path}]({site_path(path)})")
    # mdBook renders only what the table of contents lists.
    summary += ["- [Other linked pages]()", *sorted(others)]
    (out / "SUMMARY.md").write_text("\n".join(summary) + "\n", encoding="utf-8")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
