"""The plan: what a seed decides."""

from __future__ import annotations

import random
from dataclasses import dataclass

DEFAULT_SEEDS = range(1, 11)
DEFAULT_STEPS = 30

# Each step's weight while the service runs, and while it is stopped. Costly steps are rarer.
WEIGHTS = {
    "deploy": (8, 8),
    "stop": (12, 0),
    "change-password": (4, 0),
    "fail-password-deploy": (3, 0),
    "read-logs": (3, 0),
    "redirect-backups": (2, 1),
    "reboot": (3, 1),
    "return-alone": (3, 0),
    "down": (7, 4),
    "start": (0, 30),
    "rename": (6, 3),
    "delete-pod": (10, 0),
    "delete-namespace": (2, 2),
    "reinitialise": (1, 0),
    "drain": (7, 3),
    "back-up": (5, 5),
    "move": (3, 3),
    "restore-volume": (2, 2),
    "undo-restore": (1, 0),
    "restore-in-place": (6, 5),
    "prune": (7, 18),
    "fill-disk": (1, 1),
    "fill-disk-and-rescue": (2, 1),
    "replace-disk": (1, 1),
    "replace-machine": (1, 1),
    "power-cut": (5, 3),
    "power-cut-all": (2, 1),
    "rebuild": (1, 1),
    "rebuild-elsewhere": (1, 0),
}


@dataclass(frozen=True)
class Plan:
    seed: int
    steps: list[str]

    @property
    def bind_mount(self) -> bool:
        return self.seed % 3 == 0

    @property
    def masters(self) -> int:
        return 3 if self.seed % 5 == 4 else 1

    def __str__(self) -> str:
        storage = "./pgdata" if self.bind_mount else "named volume"
        return f"seed {self.seed} ({storage}, {'1 master' if self.masters == 1 else '3 masters'})"


def generate(seed: int, count: int) -> Plan:
    rng, stopped = random.Random(seed), False
    steps: list[str] = []
    for _ in range(count):
        names = [name for name in WEIGHTS if [name] != steps[-1:]]
        [step] = rng.choices(names, [WEIGHTS[name][stopped] for name in names])
        steps.append(step)
        if step in ("stop", "down", "start", "deploy", "rename", "delete-namespace"):
            stopped = step in ("stop", "down")
    return Plan(seed, steps)
