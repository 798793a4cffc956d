"""Reads the JUnit files in a directory.

    report.py list DIRECTORY     prints the names of the tests that ran
    report.py judge DIRECTORY    prints the failures and the totals of the tests in DIRECTORY/selected

`judge` writes the log of each failed test to DIRECTORY/failed, and succeeds only if all tests passed.
"""

import re
import sys
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from xml.etree import ElementTree


def cases(directory: Path) -> Iterator[ElementTree.Element]:
    for file in sorted(directory.glob("junit_*.xml")):
        for case in ElementTree.parse(file).iter("testcase"):
            if case.find("skipped") is None:
                yield case


def group(name: str) -> str:
    """The tests without a tag are all about the node."""
    tag = re.search(r"\[sig-([\w-]+)\]", name)
    return tag[1] if tag else "node"


def summary(failure: str) -> str:
    """Drops the source locations and Go's dumps of error values."""
    lines = (line for line in failure.splitlines() if not re.fullmatch(r"\S+\.go:\d+", line.strip()))
    text = re.sub(r"^    <[^\n]*[{\[]$.*?^    [}\]]$", "", "\n".join(lines), flags=re.M | re.S)
    return " ".join(text.split())[:300]


def judge(directory: Path) -> bool:
    selected = (directory / "selected").read_text().splitlines()
    failures = dict.fromkeys(selected, "skipped itself, or has no result")
    for number, case in enumerate(cases(directory)):
        name, failure = case.attrib["name"], case.findtext("failure")
        if failure is None:
            failures.pop(name, None)
            continue
        log = directory / "failed" / f"{group(name)}-{number}.log"
        log.parent.mkdir(exist_ok=True)
        log.write_text(f"{name}\n\n{failure}\n\n{case.findtext('system-out', '')}")
        failures[name] = f"{summary(failure)} ({log.relative_to(directory)})"

    for name, reason in sorted(failures.items()):
        print(f"FAIL  {name}: {reason}")
    run = Counter(group(name) for name in selected)
    passed = Counter(group(name) for name in selected if name not in failures)
    for name in sorted(run):
        print(f"{name:16} {passed[name]:3} of {run[name]:3} passed")
    print(f"{'total':16} {sum(passed.values()):3} of {len(selected):3} passed")
    return not failures


if __name__ == "__main__":
    command, results = sys.argv[1], Path(sys.argv[2])
    if command == "list":
        print("\n".join(sorted(case.attrib["name"] for case in cases(results))))
    else:
        sys.exit(0 if judge(results) else 1)
