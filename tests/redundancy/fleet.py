"""Installed machines with flags of their own, and a workstation."""

from __future__ import annotations

import contextlib
import os
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import wan
from cluster import ADMIN, WORKSTATION, Cluster
from lab import Lab, address, each, eventually, expect


class Machine(NamedTuple):
    role: str = "master"
    zone: str = ""
    flags: str = ""


class Fleet(Cluster):
    def __init__(self, lab: Lab, machines: dict[str, Machine]) -> None:
        """The masters come first."""
        super().__init__(lab, sum(it.role == "master" for it in machines.values()))
        self.machines, self.nodes = machines, list(machines)

    def set_up(self) -> None:
        shared = Path(os.environ["SHARED"])
        for file in shared.iterdir():
            self.lab.run("share", file, file.name)
        self.lab.run("libraries", shared / "quorate")
        for name, machine in self.machines.items():
            self.lab.run("attach", name, wan.bridge(machine.zone or wan.OUTSIDE))
        each(self.boot_new, [*self.nodes, WORKSTATION])
        for name, (role, zone, flags) in self.machines.items():
            flags += f" --address {address(name)}" + (f" --zone {zone}" if zone else "")
            if name == "m1":
                self.lab.sh(name, f"quorate init {flags}")
            else:
                self.lab.sh("m1", f"quorate token create --role {role} >/srv/shared/token")
                self.lab.sh(name, f"quorate join - {flags} </srv/shared/token")
        self.lab.sh(self.masters[-1], f"cp -r /etc/quorate {ADMIN}")
        self.wait_healthy()

    def wait_healthy(self) -> None:
        def check() -> None:
            status = self.status()
            expect(status["health"] == "healthy", str(status["problems"]))
            agents = sum("--no-agent" not in it.flags for it in self.machines.values())
            expect(status["nodesReady"] == agents, "a node is missing")

        eventually("a healthy cluster", check)

    def workstation(self, script: str, quiet: bool = False) -> str:
        return self.lab.sh(WORKSTATION, f"export QUORATE_CLUSTER={ADMIN}; {script}", quiet=quiet)

    def leader(self) -> str:
        leader = str(self.status()["leader"])
        expect(leader, "no master leads")
        return leader


@contextlib.contextmanager
def installed(machines: dict[str, Machine], kind: type[Fleet] = Fleet) -> Iterator[Fleet]:
    out = Path(os.environ.get("QUORATE_TEST_OUT") or tempfile.mkdtemp(prefix="quorate-redundancy."))
    out.mkdir(parents=True, exist_ok=True)
    print(f"Logs: {out}")
    with contextlib.closing(Lab(out / "commands.log")) as lab, wan.running():
        fleet = kind(lab, machines)
        try:
            fleet.set_up()
            print(f"ok    {len(machines)} machines are installed")
            yield fleet
        finally:
            fleet.diagnose(out)
