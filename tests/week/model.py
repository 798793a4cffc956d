"""The model: which rows must exist."""

from __future__ import annotations

import threading
from collections.abc import Collection
from dataclasses import dataclass

from lab import Failure


class LostRows(Failure):
    """Acknowledged rows are gone, and no step announced it."""


def require(expected: frozenset[int], found: Collection[int], where: str) -> None:
    missing = expected.difference(found)
    if missing:
        span = f"{min(missing)} to {max(missing)}"
        raise LostRows(f"{where} lacks {len(missing)} of {len(expected)} acknowledged rows ({span})")
    if len(set(found)) < len(found):
        raise Failure(f"{where} has duplicate primary keys")


@dataclass(frozen=True)
class Backup:
    id: str
    # What had been acknowledged when it was requested.
    rows: frozenset[int]


class Model:
    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._rows: set[int] = set()
        # The last backup of the database that was reported as a success.
        self.backup = Backup("", frozenset())
        # A step has destroyed the volume. That alone excuses no loss.
        self.destroyed = False

    def acknowledge(self, row: int) -> None:
        with self._lock:
            self._rows.add(row)

    def rows(self) -> frozenset[int]:
        with self._lock:
            return frozenset(self._rows)

    def return_to(self, rows: frozenset[int]) -> None:
        """The operator has confirmed the loss of all other rows."""
        with self._lock:
            self._rows = set(rows)
        self.destroyed = False

    def restored(self) -> None:
        self.return_to(self.backup.rows)

    def remedied(self) -> None:
        """A restore that Quorate asked for may lose rows only if the volume was really gone."""
        if self.destroyed:
            self.restored()
