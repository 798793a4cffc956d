"""Checks the history that run.sh recorded. Exits with 1 if an invariant is violated or has no data.

usage: invariants.py DIRECTORY

The directory holds writes.jsonl from client.py, faults.jsonl, the table's final content in rows.txt,
and witness.txt from witness.sh.
"""

import itertools
import json
import re
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

MAX_OUTAGE = 30.0


@dataclass(frozen=True)
class Write:
    client: str
    server: str
    row: str
    sent: float
    acknowledged: float


@dataclass(frozen=True)
class Fault:
    kind: str
    machine: str
    start: float
    healed: float
    # When the cluster and the storage had recovered.
    end: float

    def __str__(self) -> str:
        return f"{self.kind} of {self.machine} at {self.start:.1f}"


def outage(fault: Fault, writes: list[Write]) -> float:
    """The longest time without an acknowledgement, from the fault until the recovery."""
    during = sorted(w.acknowledged for w in writes if fault.start < w.acknowledged < fault.end)
    times = [fault.start, *during, fault.end]
    return max(later - earlier for earlier, later in zip(times, times[1:]))


def slow_failovers(faults: list[Fault], writes: list[Write]) -> Iterator[str]:
    for fault in faults:
        old = {w.server for w in writes if w.acknowledged < fault.start}
        if not any(w.server not in old and w.acknowledged < fault.healed for w in writes):
            yield f"no new server acknowledged a write during the {fault}"
        elif (seconds := outage(fault, writes)) > MAX_OUTAGE:
            yield f"no write was acknowledged for {seconds:.1f} s after the {fault}"


def lost_rows(writes: list[Write], rows: set[str]) -> Iterator[str]:
    for write in writes:
        if write.row not in rows:
            yield f"the row {write.row} is missing; {write.server} acknowledged it"


def concurrent_servers(writes: list[Write]) -> Iterator[str]:
    """Finds two servers that each accepted a write which was sent after the other had acknowledged one.

    An acknowledgement that merely arrives late, such as at a client that was frozen, is no violation.
    """
    first: dict[str, float] = {}
    last: dict[str, float] = {}
    for write in writes:
        first[write.server] = min(write.acknowledged, first.get(write.server, write.acknowledged))
        last[write.server] = max(write.sent, last.get(write.server, write.sent))
    for old, new in itertools.combinations(sorted(first, key=first.__getitem__), 2):
        if last[old] > first[new]:
            yield f"{old} accepted a write {last[old] - first[new]:.2f} s after {new} had taken over"


def interleaved_writers(lines: list[str]) -> Iterator[str]:
    """Each witness must have one run of lines, numbered from 1.

    A late write either follows its successor's lines or replaces some of them. A number can repeat,
    because a write that failed may have taken effect.
    """
    seen: set[str] = set()
    current, previous = None, 0
    for position, line in enumerate(lines, 1):
        if not (match := re.fullmatch(r"(\w{8}) (\d{8})", line)):
            yield f"line {position} is damaged: {line[:40]!r}"
            continue
        writer, number = match[1], int(match[2])
        if writer != current and writer in seen:
            yield f"line {position}: {writer} wrote after {current}"
        elif number not in ((previous, previous + 1) if writer == current else (1,)):
            yield f"line {position}: {writer} continues at {number}, so lines were lost or overwritten"
        seen.add(writer)
        current, previous = writer, number


def missing_evidence(faults: list[Fault], writes: list[Write], lines: list[str]) -> Iterator[str]:
    if not faults:
        yield "no fault was injected"
    for fault in faults:
        before = [w for w in writes if w.acknowledged < fault.start]
        server = max(before, key=lambda w: w.sent).server if before else None
        if not any(w.client == fault.machine and w.server == server for w in before):
            yield f"no client on the machine was connected to the database before the {fault}"
    witnesses = len({line[:8] for line in lines})
    if witnesses <= len(faults):
        yield f"only {witnesses} witnesses wrote to the volume in {len(faults)} failovers"


def main(directory: Path) -> int:
    def read(name: str) -> list[str]:
        return (directory / name).read_text(errors="replace").splitlines()

    writes = [Write(**json.loads(line)) for line in read("writes.jsonl")]
    faults = [Fault(**json.loads(line)) for line in read("faults.jsonl")]
    rows, lines = set(read("rows.txt")), read("witness.txt")
    for kind in sorted({fault.kind for fault in faults}):
        times = sorted(outage(fault, writes) for fault in faults if fault.kind == kind)
        print(f"      {kind}: no writes for {', '.join(f'{seconds:.1f}' for seconds in times)} s")
    servers = len({write.server for write in writes})
    results = {
        f"each of {len(faults)} faults was observed": missing_evidence(faults, writes, lines),
        f"the database serves again within {MAX_OUTAGE:.0f} s": slow_failovers(faults, writes),
        f"none of {len(writes)} acknowledged rows is lost": lost_rows(writes, rows),
        f"no two of {servers} servers accepted writes at the same time": concurrent_servers(writes),
        f"the volume had one writer at a time, in {len(lines)} writes": interleaved_writers(lines),
    }
    failed = False
    for invariant, found in results.items():
        violations = list(found)
        print("FAIL " if violations else "ok   ", invariant)
        for violation in violations[:10]:
            print("     ", violation)
        failed |= bool(violations)
    return int(failed)


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1])))
