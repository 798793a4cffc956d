"""Reads excluded.txt, expected-failures.txt and schedule.txt.

    rules.py TESTS    checks the lists against the names in the file TESTS, and prints those not excluded

In each list, a heading applies to the indented regular expressions below it, and the first match wins.
"""

import re
import sys
from functools import cache
from pathlib import Path
from typing import NamedTuple

CONFORMANCE = "[Conformance]"
FAILURE_KINDS = ("choice", "absent", "skew", "environment")
ALONE = "alone"


class Schedule(NamedTuple):
    seconds: int
    workers: float
    lock: str


@cache
def read(file: str) -> list[tuple[str, re.Pattern[str]]]:
    entries, heading = [], ""
    for line in Path(__file__).with_name(file).read_text().splitlines():
        if line.startswith(" "):
            entries.append((heading, re.compile(line.strip())))
        elif line and not line.startswith("#"):
            heading = line
    return entries


@cache
def lookup(file: str, name: str) -> str:
    return next((heading for heading, pattern in read(file) if pattern.search(name)), "")


def expected_failure(name: str) -> str:
    """One of FAILURE_KINDS, or nothing if the test must pass."""
    return lookup("expected-failures.txt", name).partition(":")[0]


def schedule(name: str) -> Schedule:
    seconds, workers, *lock = lookup("schedule.txt", name).split()
    return Schedule(int(seconds), float(workers), "".join(lock))


def group(name: str) -> str:
    """The tests without a tag are all about the node."""
    if name.startswith("[sig-network] NetworkPolicy"):
        return "NetworkPolicy"
    tag = re.search(r"\[sig-([\w-]+)\]", name)
    return tag[1] if tag else "node"


def select(names: list[str]) -> list[str]:
    return [name for name in names if CONFORMANCE in name or not lookup("excluded.txt", name)]


def mistakes(names: list[str]) -> list[str]:
    selected = select(names)
    found = [
        f"{file}: '{pattern.pattern}' matches no test"
        for file, candidates in (("excluded.txt", names), ("schedule.txt", selected))
        for _, pattern in read(file)
        if not any(map(pattern.search, candidates))
    ]
    for heading, pattern in read("expected-failures.txt"):
        kind, _, reason = heading.partition(": ")
        if kind not in FAILURE_KINDS or not reason:
            found.append(f"expected-failures.txt: write '{heading}' as '{'|'.join(FAILURE_KINDS)}: REASON'")
        matches = list(filter(pattern.search, selected))
        if len(matches) != 1 or CONFORMANCE in matches[0]:
            found.append(f"expected-failures.txt: '{pattern.pattern}' must match exactly one further test")
    return found


if __name__ == "__main__":
    tests = Path(sys.argv[1]).read_text().splitlines()
    if errors := mistakes(tests):
        sys.exit("\n".join(errors))
    print("\n".join(select(tests)))
