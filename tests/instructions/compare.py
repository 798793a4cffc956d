"""Compares the masters' instruction counts with those in counts.json, or records them there.

    compare.py [--record] RESULTS.json...     the results of `quorate-bench --callgrind`
"""

import argparse
import json
import statistics
import sys
from pathlib import Path

RECORDED = Path(__file__).with_name("counts.json")
# Another processor or C library changes the counts a little, which the rounds of one machine do not show.
LEAST_MARGIN = 0.05

Counts = dict[str, list[float]]


def measured(files: list[Path]) -> Counts:
    """The rounds of each figure that covers all masters."""
    figures = [figure for file in files for figure in json.loads(file.read_text())["figures"]]
    return {
        f"{figure['name']} [{figure['unit']}]": sorted(round(count, 3) for count in figure["quorate_rounds"])
        for figure in figures
        if figure["name"].endswith("three masters")
    }


def limit(rounds: list[float]) -> float:
    """The highest recorded count, plus twice the spread."""
    return max(rounds) + max(2 * (max(rounds) - min(rounds)), LEAST_MARGIN * max(rounds))


def failures(recorded: Counts, now: Counts) -> list[str]:
    found = [f"{name} has no recorded count" for name in now if name not in recorded]
    for name, rounds in recorded.items():
        if name not in now:
            found.append(f"{name} was not measured")
        elif (count := statistics.median(now[name])) > limit(rounds):
            found.append(f"{name} rose to {count:g}; recorded {rounds}, limit {limit(rounds):g}")
    return found


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--record", action="store_true")
    parser.add_argument("results", type=Path, nargs="+")
    arguments = parser.parse_args()
    now = measured(arguments.results)
    if arguments.record:
        RECORDED.write_text(json.dumps(now, indent=2) + "\n")
    found = failures(json.loads(RECORDED.read_text()), now)
    for failure in found:
        print(f"FAIL  {failure}", file=sys.stderr)
    if found:
        print("PACKAGE must be optimized. If the change is intended, use ARGS=--record.", file=sys.stderr)
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
