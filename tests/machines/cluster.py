"""An installed cluster, and a workstation that no test harms."""

from __future__ import annotations

import json
from collections.abc import Iterable
from typing import Any

from lab import TIMEOUT, Lab, each, eventually, expect

WORKSTATION = "m9"
# The administrator's copy of a master's /etc/quorate.
ADMIN = "/srv/shared/cluster"


class Cluster:
    def __init__(self, lab: Lab, members: Iterable[str]) -> None:
        """The members are those of `machines.sh ID cluster`, such as "m4 node --zone a"."""
        self.lab = lab
        self.members = {member.split()[0]: member for member in members}

    @property
    def nodes(self) -> list[str]:
        return list(self.members)

    @property
    def masters(self) -> list[str]:
        return [name for name, member in self.members.items() if " node" not in member]

    def boot_new(self, machine: str) -> None:
        self.lab.run("install", machine)

    def install(self, init_flags: str = "") -> None:
        each(self.boot_new, self.nodes)
        first, *others = self.members.values()
        self.lab.run("cluster", f"{first} {init_flags}", *others)

    def join(self, machine: str) -> None:
        self.lab.run("join", self.members[machine])

    def workstation(self, script: str, quiet: bool = False, timeout: int = TIMEOUT) -> str:
        return self.lab.sh(WORKSTATION, f"export QUORATE_CLUSTER={ADMIN}; {script}", quiet, timeout)

    def quorate(self, arguments: str, quiet: bool = False) -> str:
        return self.workstation(f"quorate {arguments}", quiet)

    def json(self, arguments: str) -> Any:
        return json.loads(self.quorate(f"{arguments} -o json", quiet=True))

    def status(self) -> Any:
        # Its exit code repeats the health.
        text = self.quorate("status -o json || true", quiet=True)
        expect(text, "status prints nothing")
        return json.loads(text)

    def leader(self) -> str:
        leader = str(self.status()["leader"] or "")
        expect(leader, "no master leads")
        return leader

    def wait_healthy(self) -> None:
        def check() -> None:
            status = self.status()
            expect(status["health"] == "healthy", str(status["problems"]))
            agents = sorted(name for name, member in self.members.items() if "--no-agent" not in member)
            expect(sorted(node["name"] for node in status["nodes"]) == agents, "a node is missing")
            expect(status["nodesReady"] == len(agents), "a node is not ready")

        eventually("a healthy cluster", check)

    def wait_for_agent(self, machine: str) -> None:
        """After a short outage, the cluster may look healthy before the agent is back."""
        eventually("the agent", lambda: self.lab.sh(machine, "systemctl is-active quorate-agent"))
