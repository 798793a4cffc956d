"""Reads Ginkgo's JUnit files, and judges the results of a run.

    report.py list DIRECTORY     prints the names of the tests in its JUnit files
    report.py judge DIRECTORY    prints the summary of a run, and succeeds only if all is as expected
"""

import json
import re
import sys
from collections import Counter, defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple
from xml.etree import ElementTree

import rules

GOOD = ("passed", *rules.FAILURE_KINDS)
COLUMNS = (*GOOD, "FAILED", "not run")


class Result(NamedTuple):
    name: str
    # "passed", "failed", or "error" if the test gave no verdict.
    outcome: str
    message: str
    seconds: int
    log: str


def cases(directory: Path) -> Iterator[ElementTree.Element]:
    for file in sorted(directory.glob("junit_*.xml")):
        for case in ElementTree.parse(file).iter("testcase"):
            if case.find("skipped") is None:
                yield case


def shorten(failure: str) -> str:
    """Drops the source locations and Go's dumps of error values."""
    lines = (line for line in failure.splitlines() if not re.fullmatch(r"\S+\.go:\d+", line.strip()))
    text = re.sub(r"^    <[^\n]*[{\[]$.*?^    [}\]]$", "", "\n".join(lines), flags=re.M | re.S)
    return " ".join(text.split())[:300]


def load(directory: Path) -> dict[str, Result]:
    """The last result of each test."""
    lines = (directory / "results.jsonl").read_text().splitlines()
    return {result.name: result for result in (Result(**json.loads(line)) for line in lines)}


def verdict(result: Result) -> str:
    kind = rules.expected_failure(result.name)
    if kind:
        return kind if result.outcome == "failed" else "FAILED"
    return "passed" if result.outcome == "passed" else "FAILED"


def describe(result: Result) -> str:
    line = f"{verdict(result):6} {result.seconds:4} s  {result.name}"
    if verdict(result) in GOOD:
        return line
    reason = "passed; remove it from expected-failures.txt" if result.outcome == "passed" else result.message
    return f"{line}: {reason} ({result.log})"


def summarize(selected: list[str], results: dict[str, Result]) -> str:
    lines = []
    counts: dict[str, Counter[str]] = defaultdict(Counter)
    for name in selected:
        column = verdict(results[name]) if name in results else "not run"
        if column == "FAILED":
            lines.append(describe(results[name]))
        part = "conformance" if rules.CONFORMANCE in name else "further"
        for row in (part, f"{part}/{rules.group(name)}"):
            counts[row].update(["tests", column])
    header = ("tests", *COLUMNS)
    lines.append(" " * 28 + "  ".join(header))
    for row, count in sorted(counts.items()):
        lines.append(f"{row:28}" + "  ".join(f"{count[column]:{len(column)}}" for column in header))
    return "\n".join(lines) + "\n"


def outstanding(selected: list[str], results: dict[str, Result]) -> list[str]:
    return [name for name in selected if name not in results or verdict(results[name]) not in GOOD]


def judge(directory: Path) -> bool:
    selected, results = (directory / "selected").read_text().splitlines(), load(directory)
    print(summarize(selected, results), end="")
    return not outstanding(selected, results)


if __name__ == "__main__":
    if sys.argv[1] == "list":
        print("\n".join(sorted({case.attrib["name"] for case in cases(Path(sys.argv[2]))})))
    else:
        sys.exit(0 if judge(Path(sys.argv[2])) else 1)
