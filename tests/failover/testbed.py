"""Three installed masters and a worker with one pod. The lab's own network is the workstation."""

from __future__ import annotations

import contextlib
import json
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from cluster import ADMIN, Cluster
from lab import Lab, address, eventually, expect

MASTERS = ["m1", "m2", "m3"]
WORKER = "m4"
API_ADDRESS = "192.0.2.100"
# Makes a client's payload outweigh its health checks, which go to every master.
PADDING = "$(printf %04000d 0)"
SERVICE_ACCOUNT = "run/secrets/kubernetes.io/serviceaccount"


class Roles(NamedTuple):
    victim: str
    # The other end of a cut link. Either it or the victim leads.
    peer: str
    bystander: str


def url(master: str) -> str:
    return f"https://{address(master)}:7001"


class Testbed:
    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        self.root = Path(f"/proc/{lab.id}/root")
        self.workstation = Path(f"/proc/{lab.id}/ns/net")
        self.enter = ["nsenter", "--target", lab.id, "--pid", "--mount"]

    def network(self, machine: str) -> Path:
        return self.root / "run/netns" / machine

    @contextlib.contextmanager
    def firewall(self, machine: str, hook: str, rule: str) -> Iterator[None]:
        """With the machine's own nft: an older one crashes on the rules of a newer one."""
        chain = f"chain on_{hook} {{ type filter hook {hook} priority 0; {rule}; }};"
        self.lab.run("on", machine, "nft", f"table ip test {{ {chain} }}")
        try:
            yield
        finally:
            self.lab.run("on", machine, "nft", "delete table ip test")

    def quorate(self, arguments: str) -> str:
        return self.lab.sh(WORKER, f"quorate --cluster {ADMIN} {arguments}")

    def create(self) -> None:
        Cluster(self.lab, [*MASTERS, f"{WORKER} node"]).install(f"--api-address {API_ADDRESS}")
        eventually("a healthy cluster", self._leader)
        self.lab.sh("m1", "quorate user add ann --role admin --output-dir /srv/shared/user >/dev/null")
        self._create_objects()

    def _create_objects(self) -> None:
        self.lab.run("share", Path(__file__).with_name("objects.yaml"), "objects.yaml")
        self.lab.sh(
            WORKER,
            f"""echo 'while echo count $((n += 1))' {PADDING} '; do /bin/busybox sleep 0.25; done' >count
            tar -c count -C /usr bin/busybox | docker import - counter:1
            sed s/PADDING/{PADDING}/ /srv/shared/objects.yaml >objects.yaml""",
        )
        self.quorate("apply -f objects.yaml")
        eventually("the pod", lambda: self.quorate("exec counter -- /bin/busybox true"))
        # The lab has a /run of its own, where in-cluster clients find the pod's credentials.
        (self.root / SERVICE_ACCOUNT).mkdir(parents=True)
        for name in ("token", "ca.crt"):
            self.quorate(f"exec counter -- /bin/busybox cat /var/{SERVICE_ACCOUNT}/{name} >/srv/shared/file")
            (self.root / "run/lab/shared/file").rename(self.root / SERVICE_ACCOUNT / name)
        pid = subprocess.check_output([*self.enter, "pgrep", "-of", "^/bin/busybox nc"], text=True)
        self.pod = self.root / f"proc/{pid.strip()}/ns/net"
        self.service_ip: str = json.loads(self.quorate("get service kubernetes -o json"))["spec"]["clusterIP"]

    def _leader(self) -> str:
        status = json.loads(self.quorate("status -o json"))
        expect(status["health"] == "healthy", str(status["problems"]))
        return str(status["leader"])

    def holder(self) -> str | None:
        """The machine to which the workstation sends packets for the API address."""
        for line in Path(f"/proc/{self.lab.id}/net/arp").read_text().splitlines():
            ip, _, flags, mac, *_ = line.split()
            if ip == API_ADDRESS and flags != "0x0":
                return f"m{int(mac[-2:], 16)}"
        return None

    def assign_roles(self, leads: bool) -> Roles:
        """The victim is the holder of the API address, because only leadership can be moved at will."""
        leader = self._leader()
        probe = ["busybox", "nc", "-w", "2", API_ADDRESS, "7001", "-e", "true"]
        expect(subprocess.run(probe, capture_output=True).returncode == 0, "the API address does not respond")
        victim = self.holder() or ""
        expect(victim in MASTERS, "no master holds the API address")
        roles = Roles(victim, *sorted(set(MASTERS) - {victim}, key=lambda name: (name != leader, name)))
        if leads != (leader == victim):
            self.quorate(f"members transfer-leader {victim if leads else roles.peer}")
        self.expect_roles(roles, leads)
        return roles

    def expect_roles(self, roles: Roles, leads: bool) -> None:
        expect(self._leader() == (roles.victim if leads else roles.peer), "another master leads")
        expect(self.holder() == roles.victim, "the API address has moved")

    @contextlib.contextmanager
    def steer(self, roles: Roles) -> Iterator[None]:
        """Refuses the clients' new connections to any master but the victim.

        The masters' machines refuse them, because a reset from the worker's firewall does not reach a pod.
        """
        clients = f"iifname != lo ip saddr != {{ {', '.join(map(address, MASTERS))} }}"
        rule = f"{clients} tcp dport 7001 tcp flags == syn reject with tcp reset"
        with self.firewall(roles.peer, "input", rule):
            with self.firewall(roles.bystander, "input", rule):
                yield
