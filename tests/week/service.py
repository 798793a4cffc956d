"""The Compose service, as its operator handles it."""

from __future__ import annotations

import json
import re
import secrets
import shlex
from typing import Any

import remedy
from cluster import WORKSTATION, Cluster
from database import APPLICATION, PORT, Writer, accepts, query, read_rows
from lab import TIMEOUT, CommandFailed, Failure, address, eventually, expect
from model import Backup, Model, require

PROJECT = "shop"
IMAGE = "week-postgres:1"
DIRECTORY = f"/srv/{PROJECT}"
SNAPSHOT = "state.snapshot"
MAX_REMEDIES = 3


class Service:
    def __init__(self, cluster: Cluster, bind_mount: bool) -> None:
        self.cluster, self.lab, self.bind_mount = cluster, cluster.lab, bind_mount
        self.model = Model()
        self.writer = Writer(self.model, self.host)
        self.name, self.version, self.pvc = "db", 1, ""
        # As in the operator's file. After a restore, the cluster or the database may have an older one.
        self.password = "first"
        self.backup_url = ""
        # What the operator has asked for last: up, stop or down.
        self.state = "down"
        self.remedies = 0
        # A directory that is restored while its service is stopped gets its files at the next start.
        self.awaits_start = False

    def host(self) -> str:
        return address(self.cluster.nodes[0])

    def quorate(self, arguments: str) -> str:
        return self.cluster.quorate(f"{arguments} -n {PROJECT}")

    def get(self, what: str) -> Any:
        return self.cluster.json(f"get -n {PROJECT} {what}")

    def pods(self) -> list[Any]:
        """The service's pods that have not ended."""
        return [
            pod
            for pod in self.get("pods")["items"]
            if pod["status"]["phase"] not in ("Failed", "Succeeded")
            and pod["metadata"]["name"].startswith("db")
        ]

    def locate(self, pvc: str) -> tuple[str, str]:
        """The node and the Docker volume of a PVC."""
        spec = self.get("pv " + self.get(f"pvc {pvc}")["spec"]["volumeName"])["spec"]
        [term] = spec["nodeAffinity"]["required"]["nodeSelectorTerms"]
        [requirement] = term.get("matchFields") or term["matchExpressions"]
        return requirement["values"][0], spec["csi"]["volumeHandle"]

    def node(self) -> str:
        return self.locate(self.pvc)[0]

    def create(self) -> None:
        self.up()
        [self.pvc] = [pvc["metadata"]["name"] for pvc in self.get("pvc")["items"]]
        table = "CREATE TABLE IF NOT EXISTS entries (id int PRIMARY KEY)"
        eventually("the table", lambda: query(self.host(), table))
        self.writer.start()
        self.check()

    def compose(self, arguments: str, others: dict[str, Any] | None = None) -> str:
        service = {
            "image": IMAGE,
            "ports": [f"{PORT}:{PORT}"],
            "environment": {
                "POSTGRES_PASSWORD": self.password,
                "QUORATE_BACKUP_PAUSE": "30s",
                "VERSION": str(self.version),
            },
            "stop_grace_period": "30s",
            "volumes": ["./pgdata:/data" if self.bind_mount else "data:/data"],
        }
        services = {self.name: service, **(others or {})}
        file = {"services": services, "volumes": {} if self.bind_mount else {"data": {}}}
        text, path = shlex.quote(json.dumps(file)), f"{DIRECTORY}/compose.yaml"
        self.lab.sh(WORKSTATION, f"mkdir -p {DIRECTORY}; echo {text} >{path}", quiet=True)
        return self.cluster.quorate(f"compose -f {path} {arguments}")

    def psql(self, statements: str) -> None:
        self.compose(f"exec -T {self.name} psql -U postgres -v ON_ERROR_STOP=1 <<'SQL'\n{statements}\nSQL")

    def set_password(self, password: str) -> None:
        """In the file and in the database, as in docs/secrets.md. It remains to be deployed."""
        self.password = password
        self.psql(f"ALTER USER {APPLICATION} PASSWORD '{password}'")

    def check_password(self, refused: str) -> None:
        """The container and the database have the file's password."""
        self.check()
        deployed = self.compose(f"exec -T {self.name} sh -c 'echo $POSTGRES_PASSWORD'")
        expect(deployed == self.password, f"the container has the password {deployed}, not {self.password}")
        expect(eventually("a login", lambda: accepts(self.host(), deployed)), f"{deployed} is refused")
        expect(not eventually("a login", lambda: accepts(self.host(), refused)), f"{refused} is accepted")

    def up(self, flags: str = "") -> None:
        self.launch(f"up -d --remove-orphans {flags}")

    def launch(self, command: str) -> None:
        """Runs a command that starts the service. It may fail if a remedy is on offer."""
        self.state, seconds = "up", TIMEOUT * 2 // 3
        self.awaits_start = False
        try:
            self.compose(f"{command} --wait-timeout {10 if self.model.destroyed else seconds}s")
        except CommandFailed as error:
            if offered := remedy.restore_command(str(error)):
                self._run_remedy(offered)
            elif self.model.destroyed:
                self.check()
            else:
                raise
            self.compose(f"{command} --wait-timeout {seconds}s")

    def adopt_restored_state(self) -> None:
        """After the cluster's objects were rolled back, the operator goes on from what they say."""
        # A scheduled cluster backup may have caught a proof's PVC, whose data was deleted on purpose.
        self.quorate("delete pvc proof --ignore-not-found")
        self.state = "down"
        for deployment in self.get("deployments")["items"]:
            self.name = deployment["metadata"]["name"]
            self.state = "up" if deployment["spec"]["replicas"] else "stop"

    def back_up_volume(self) -> Backup:
        rows = self.model.rows()
        output = self.quorate(f"volume backup {self.pvc}")
        made = re.search(r"is backed up as (\w+)", output)
        if not made:
            raise Failure(f"the backup succeeded, and saved nothing: {output}")
        return Backup(made[1], rows)

    def enable_backups(self) -> None:
        """Sends the cluster's backups to a prefix that has none yet."""
        self.backup_url = f"s3://backups/cluster-{secrets.token_hex(4)}"
        self.cluster.workstation(f"set -a; . /srv/shared/s3.env; quorate backup enable {self.backup_url}")

    def back_up_cluster(self) -> None:
        def images_are_safe() -> None:
            images = self.cluster.json(f"image ls -n {PROJECT}")["items"]
            # Release 0.3 has nothing to wait for.
            expect(all(image.get("backedUp", True) for image in images), str(images))

        if self.state == "up":
            eventually("the backup of the image", images_are_safe)
        output = self.cluster.quorate("backup now")
        expect(f"uploaded to {self.backup_url}" in output, f"the backup was not uploaded: {output}")
        self.lab.sh(WORKSTATION, f"rm -f {SNAPSHOT}", quiet=True)
        self.cluster.quorate(f"snapshot save {SNAPSHOT}")

    def restore(self, command: str = "") -> None:
        """Names a backup only when asked to. Returns once nothing writes to the replaced volume."""
        self.awaits_start = self.state != "up"
        command = command or f"volume restore -n {PROJECT} {self.pvc}"
        old = {pod["metadata"]["uid"] for pod in self.pods() if is_ready(pod)}
        try:
            self.cluster.quorate(f"{command} --yes")
        except CommandFailed as error:
            choice = remedy.backup_choice(str(error), self.model.backup.id)
            if not choice:
                raise
            self.cluster.quorate(f"{command} {choice} --yes")
        eventually(
            "the pods of the replaced volume to end",
            lambda: expect(old.isdisjoint(pod["metadata"]["uid"] for pod in self.pods()), "one is left"),
        )

    def _run_remedy(self, command: str) -> None:
        self.remedies += 1
        self.lab.log(f"remedy: {command}")
        try:
            self.restore(command)
        except CommandFailed as error:
            raise Failure(f"the remedy failed: {error}") from error
        self.model.remedied()

    def _follow_status(self) -> None:
        """Runs the remedy that `status` offers. A stopped service's loss waits for its start."""
        volumes = self.cluster.status().get("volumes")
        expect(volumes, "status does not report on volumes")
        for problem in volumes["problems"]:
            reason, message = problem["reason"], problem["message"]
            if reason == "Lost" and self.state == "up" and (command := remedy.restore_command(message)):
                self.lab.log(f"status: {message}")
                self._run_remedy(command)
            elif reason == "RestoreFailed" and (flag := remedy.backup_choice(message, self.model.backup.id)):
                self.lab.log(f"status: {message}")
                self._run_remedy(f"volume restore -n {PROJECT} {self.pvc} {flag}")
            else:
                expect(reason not in ("Restoring", "RestoreFailed"), message)

    def check(self) -> None:
        """Unless it was stopped, the service has its rows and takes writes, if need be after a remedy."""
        remedies, acknowledged = self.remedies, self.writer.acknowledged

        def attempt() -> None:
            if self.remedies - remedies >= MAX_REMEDIES:
                raise Failure("the remedies do not help")
            self._follow_status()
            pods = self.pods()
            if self.state != "up":
                expect(not pods, "the stopped service has a pod")
                return
            states = [pod["status"].get("containerStatuses", pod["status"]) for pod in pods]
            expect(len(pods) == 1 and is_ready(pods[0]), f"not one ready pod: {states}")
            expect("deletionTimestamp" not in pods[0]["metadata"], "its pod is terminating")
            require(self.model.rows(), read_rows(self.host()), "the service")
            expect(self.writer.acknowledged > acknowledged, "it takes no writes")

        eventually("the service or a remedy", attempt)


def is_ready(pod: Any) -> bool:
    return any(container["ready"] for container in pod["status"].get("containerStatuses", []))
