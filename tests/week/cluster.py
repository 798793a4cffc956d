"""The machines: an installed cluster, and a workstation with S3 that no step harms."""

from __future__ import annotations

import contextlib
import json
from pathlib import Path
from typing import Any

from lab import Lab, address, each, eventually, expect
from model import Failure

WORKSTATION = "m9"
IMAGE = "week-postgres:1"
S3 = f"http://{address(WORKSTATION)}:8333"
S3_ENV = f"AWS_ACCESS_KEY_ID=test AWS_SECRET_ACCESS_KEY=test-secret AWS_ENDPOINT_URL={S3} AWS_ALLOW_HTTP=true"
BACKUP_URL = "s3://backups/cluster"
# The administrator's copy of the first master's /etc/quorate.
ADMIN = "/srv/shared/admin"
MAX_IDLE_TICKS = 10


class Cluster:
    def __init__(self, lab: Lab, masters: int) -> None:
        self.lab = lab
        self._masters = masters
        self.nodes = ["m1", "m2", "m3"][: max(masters, 2)]

    @property
    def masters(self) -> list[str]:
        return self.nodes[: self._masters]

    def quorate(self, arguments: str, quiet: bool = False) -> str:
        script = f"{S3_ENV} QUORATE_CLUSTER={ADMIN} quorate {arguments}"
        return self.lab.run("on", WORKSTATION, "sh", "-c", script, quiet=quiet, label=f"quorate {arguments}")

    def json(self, arguments: str) -> Any:
        return json.loads(self.quorate(f"{arguments} -o json", quiet=True))

    def status(self) -> Any:
        # Its exit code repeats the health.
        text = self.quorate("status -o json || true", quiet=True)
        expect(text, "status prints nothing")
        return json.loads(text)

    def wait_healthy(self) -> None:
        def check() -> None:
            status = self.status()
            expect(status["health"] == "healthy", str(status["problems"]))
            expect(sorted(node["name"] for node in status["nodes"]) == self.nodes, "a node is missing")

        eventually("a healthy cluster", check)

    def wait_for_agent(self, machine: str) -> None:
        """After a short outage, the cluster may look healthy before the agent is back."""
        eventually("the agent", lambda: self.lab.sh(machine, "systemctl is-active quorate-agent"))

    def create(self, files: dict[str, Path]) -> None:
        for name, file in files.items():
            self.lab.run("share", file, name)
        self.lab.run("libraries", files["quorate"])
        self.boot_new(WORKSTATION)
        command = 'CMD ["/usr/local/bin/entrypoint"]'
        self.lab.sh(WORKSTATION, f"docker import --change '{command}' /srv/shared/image.tar {IMAGE}")
        eventually("S3", self._start_s3)
        self.install(f"--backup-url {BACKUP_URL}")
        self.wait_healthy()
        self.quorate("volume configure s3://backups/volumes")

    def _start_s3(self) -> None:
        """Some starts of SeaweedFS 4.18 end in a busy loop that takes a whole CPU. Those fail here."""
        pid = self.lab.sh(
            WORKSTATION,
            f"""systemctl stop s3 2>/dev/null || true
            systemd-run --unit s3 --collect -p KillSignal=KILL --working-directory $(mktemp -d) \
                env {S3_ENV} /srv/shared/weed server -dir=. -ip={address(WORKSTATION)} \
                -master.telemetry=false -master.peers=none -master.volumeSizeLimitMB=256 \
                -volume.max=16 -volume.minFreeSpace=0 -s3 -s3.port=8333 -s3.port.iceberg=0
            systemctl show --property MainPID --value s3""",
        )
        put = "curl -fsS --max-time 10 --aws-sigv4 aws:amz:us-east-1:s3 --user test:test-secret -X PUT"
        eventually("the bucket", lambda: self.lab.sh(WORKSTATION, f"{put} {S3}/backups"))
        ticks = f"cut -d ' ' -f 14 /proc/{pid}/stat"
        before, after = self.lab.sh(WORKSTATION, f"{ticks}; sleep 2; {ticks}").split()
        expect(int(after) - int(before) <= MAX_IDLE_TICKS, "SeaweedFS is in a busy loop")

    def boot_new(self, machine: str) -> None:
        self.lab.run("size", machine, "6G")
        self.lab.run("boot", machine)
        self.lab.sh(machine, "ln -s /srv/shared/quorate /usr/local/bin/; sync /usr/local/bin")

    def install(self, init_flags: str) -> None:
        first, *others = self.nodes
        each(self.boot_new, self.nodes)
        self.lab.sh(first, f"{S3_ENV} quorate init --address {address(first)} {init_flags}")
        self.lab.sh(first, f"rm -rf {ADMIN}; cp -r /etc/quorate {ADMIN}")
        for machine in others:
            self.join(machine)

    def join(self, machine: str) -> None:
        role = "master" if machine in self.masters else "node"
        self.quorate(f"token create --role {role} >/srv/shared/token")
        self.lab.sh(machine, f"quorate join - --address {address(machine)} </srv/shared/token")

    def diagnose(self, directory: Path) -> None:
        commands = {
            "status": "status",
            "pods": "get pods -A -o wide",
            "events": "get events -A",
            "objects": "get nodes,deployments,pods,pvc,pv -A -o yaml",
            "operations": "get operations -A -o yaml",
        }
        for name, command in commands.items():
            with contextlib.suppress(Failure):
                (directory / f"{name}.txt").write_text(self.quorate(f"{command} 2>&1 || true", quiet=True))
        scripts = {
            "journal": "journalctl --no-pager --output short-precise",
            "docker": "df /; docker volume ls; docker ps -a; docker ps -aq | xargs -rtn1 docker logs -tn 50",
        }
        for machine in [*self.nodes, WORKSTATION]:
            for name, script in scripts.items():
                with contextlib.suppress(Failure):
                    text = self.lab.sh(machine, f"({script}) 2>&1 || true", quiet=True)
                    (directory / f"{machine}.{name}").write_text(text)
