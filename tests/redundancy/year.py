"""A cluster with default settings lives through 400 days by its clock, in steps."""

from __future__ import annotations

import json
import mmap
import ssl
import time
from functools import partial
from http.client import HTTPException
from typing import Any
from urllib.request import ProxyHandler, build_opener

from cluster import ADMIN, WORKSTATION, Cluster
from fleet import installed
from lab import CommandFailed, address, each, eventually, expect
from traffic import Traffic

WORKER, NEWCOMER = "m4", "m5"
MEMBERS = ["m1", "m2", "m3", f"{WORKER} node"]
HOUR, DAY = 3600, 24 * 3600
STEP_DAYS, LAST_DAY = 25, 400
# The one step that falls into the last 30 days of a certificate that lasts a year.
WARNING_DAY = 350
TOKEN_DAYS = 365
# More than the longest grace period, and less than the interval of backups.
STALL_SECONDS = HOUR + 60
# Long enough for the agents to reconnect, and for the leader to check their images.
IMAGE_ROUND_SECONDS = 15
PKI, AGENT = "/etc/quorate/pki", "/var/lib/quorate/agent"
CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
USER = "/srv/shared/ann"

COMPOSE = """
name: shop
services:
  web:
    image: tools:1
    command: [/busybox, httpd, -f, -p, "8000", -h, /]
    ports: ["8080:8000"]
    deploy: {replicas: 2}
  db:
    image: tools:1
    command: [/busybox, sh, -c, "echo row >/data/rows; exec /busybox sleep 1d"]
    volumes: ["data:/data"]
volumes:
  data:
"""
SIGNING_REQUEST = """
apiVersion: certificates.k8s.io/v1
kind: CertificateSigningRequest
metadata: {name: abandoned}
spec:
  signerName: kubernetes.io/kube-apiserver-client
  usages: [client auth]
  request: $(openssl req -new -newkey ed25519 -nodes -keyout bob.key -subj /CN=bob | base64 -w 0)
"""


class PreloadedCluster(Cluster):
    def boot_new(self, machine: str) -> None:
        super().boot_new(machine)
        self.lab.sh(machine, "echo /srv/shared/clock.so >/etc/ld.so.preload; mkdir /var/volume-backups")


def fetch_page(number: int) -> None:
    url = f"http://{address(MEMBERS[number % len(MEMBERS)].split()[0])}:8080/page"
    try:
        with build_opener(ProxyHandler({})).open(url, timeout=10) as response:
            expect(response.read() == b"shop\n", f"{url} has the wrong content")
    except (OSError, HTTPException) as error:
        raise CommandFailed(f"{time.strftime('%T')} {url}: {error}") from error


class Year:
    def __init__(self, fleet: Cluster) -> None:
        self.fleet, self.sh = fleet, partial(fleet.lab.sh, quiet=True)
        with open(f"/proc/{fleet.lab.id}/root/run/lab/shared/offsets", "r+b") as file:
            self.offsets = memoryview(mmap.mmap(file.fileno(), 0)).cast("q")
        # Whatever is dated earlier belongs to an earlier step.
        self.horizon = ""
        # The pod's earlier tokens, by the day of their issue.
        self.tokens: dict[int, str] = {}

    def now(self) -> float:
        return time.time() + self.offsets[0]

    def advance(self, day: int) -> None:
        self.fleet.lab.log(f"=== day {day}")
        self.offsets[0] = day * DAY
        self.horizon = time.strftime("%Y-%m-%d", time.gmtime(self.now() - DAY))
        for master in self.fleet.masters:
            eventually(f"the clock of {master}", partial(self.expect_clock, master))
        self.stall()

    def stall(self) -> None:
        self.offsets[0] += STALL_SECONDS
        self.offsets[1] += STALL_SECONDS

    def create_config_map(self, master: str, query: str = "", flags: str = "") -> Any:
        """Through the master's failover proxy. Returns the metadata."""
        script = f"""curl -fsS -m 10 --cacert {PKI}/failover-ca.pem \
            --cert {PKI}/admin.crt --key {PKI}/admin.key {flags} -H 'Content-Type: application/json' \
            -d '{{"metadata": {{"generateName": "note-"}}}}' 'https://127.0.0.1:7100{CONFIG_MAPS}{query}'"""
        return json.loads(self.sh(master, script))["metadata"]

    def repeat_write(self) -> str:
        return str(self.create_config_map("m1", flags="-H 'Idempotency-Key: first-day'")["uid"])

    def items(self, what: str) -> list[Any]:
        return list(self.fleet.json(f"get {what}")["items"])

    def files(self, directory: str) -> set[str]:
        """The names of the files below an agent's directory, on all nodes."""
        script = f"[ ! -d {AGENT}/{directory} ] || find {AGENT}/{directory} -type f -printf '%f\\n'"
        return set(" ".join(each(lambda node: self.sh(node, script), self.fleet.nodes)).split())

    def push(self, image: str, namespace: str, page: str) -> None:
        self.fleet.workstation(
            f"""echo {page} >page; cp /usr/bin/busybox .; tar -c page busybox | docker import - {image}
            quorate image push {image} -n {namespace}"""
        )

    def pod_token(self) -> str:
        path = "/var/run/secrets/kubernetes.io/serviceaccount/token"
        return self.fleet.quorate(f"exec -n shop client -- /busybox cat {path}", quiet=True)

    def backups(self, master: str) -> list[str]:
        return self.sh(master, "ls /var/lib/quorate/master-backups | grep '_scheduled.snapshot$'").split()

    def volume_backups(self) -> list[str]:
        [claim] = self.items("pvc -n shop")
        [entry] = self.fleet.json(f"volume list -n shop {claim['metadata']['name']}")
        return [it["time"] for it in (entry.get("status") or {}).get("backups", [])]

    def warnings(self) -> list[str]:
        codes = ("Certificate", "CaExpiring", "ClockSkew", "BackupFailing", "BackupOverdue")
        return [it["cause"] for it in self.fleet.status()["findings"] if it["code"].startswith(codes)]

    def add_user(self) -> None:
        self.sh("m1", f"rm -rf ann; quorate user add ann --role view --output-dir ann; cp -rT ann {USER}")

    def deploy(self) -> None:
        self.fleet.quorate("create namespace shop")
        self.push("tools:1", "shop", "shop")
        self.sh(WORKSTATION, f"cat >compose.yaml <<'END'{COMPOSE}END")
        self.fleet.workstation(
            """quorate compose up
            quorate run client -n shop --image tools:1 --command -- /busybox sleep 1d
            quorate volume configure /var/volume-backups
            quorate volume schedule -n shop --cron '@every 24h' --keep last=3"""
        )
        self.add_user()
        eventually("the volume's first backup", self.expect_volume_backup)

    def litter(self) -> None:
        """Leaves a release, a join token, a signing request, Events and an archived log."""
        self.fleet.workstation(
            f"""quorate compose up
            quorate token create --role node >/dev/null
            quorate run once -n shop --image tools:1 --restart Never --command -- /busybox echo done
            quorate wait -n shop pod/once --for 'jsonpath={{.status.phase}}=Succeeded' --timeout 2m
            quorate delete -n shop pod/once
            quorate create -f - <<END{SIGNING_REQUEST}END"""
        )
        eventually("an archived log", lambda: expect(self.files("log-archive"), "no node has one"))
        eventually("an Event", lambda: expect(self.items("events -A"), "there is none"))

    def expect_clock(self, master: str) -> None:
        created = self.create_config_map(master, query="?dryRun=All")["creationTimestamp"]
        expect(created > self.horizon, f"it says {created}")

    def expect_certificates(self, machine: str) -> None:
        script = f"""for file in {PKI}/*.crt {PKI}/failover-ca.pem {PKI}/failover.key; do
            echo $file; openssl x509 -noout -startdate -enddate -in $file; done"""
        lines = [line.split("=")[-1] for line in self.sh(machine, script).splitlines()]
        for file, start, end in zip(lines[::3], lines[1::3], lines[2::3]):
            begins, ends = ssl.cert_time_to_seconds(start), ssl.cert_time_to_seconds(end)
            # Those that last for decades are not renewed.
            needed = min((ends - begins) / 2, LAST_DAY * DAY)
            expect(ends - self.now() > needed, f"{file} of {machine} expires on {end}")

    def expect_token(self, day: int) -> None:
        current = self.pod_token()
        expect(current not in self.tokens.values(), "the pod still has its old token")
        for issued, token in {**self.tokens, day: current}.items():
            wanted = "200" if day - issued < TOKEN_DAYS else "401"
            script = f"""curl -sS -m 10 -o /dev/null -w '%{{http_code}}' --cacert {PKI}/failover-ca.pem \
                -H 'Authorization: Bearer {token}' https://127.0.0.1:7100/api"""
            code = self.sh(WORKER, script)
            expect(code == wanted, f"the token of day {issued} got {code} instead of {wanted}")

    def expect_backup(self, master: str) -> None:
        newest = max(self.backups(master))
        expect(newest > self.horizon.replace("-", ""), f"the newest is {newest}")

    def expect_volume_backup(self) -> None:
        times = self.volume_backups()
        expect(max(times, default="") > self.horizon, f"it has {times}")
        running = [it for it in self.items("operations -A") if not it.get("status", {}).get("completionTime")]
        expect(not running, f"still running: {running}")

    def expect_collected(self, logs: set[str]) -> None:
        tokens = "secrets -n kube-system --field-selector type=bootstrap.kubernetes.io/token"
        for what in ("events -A", "csr", tokens):
            for it in self.items(what):
                written = it.get("lastTimestamp") or it["metadata"]["creationTimestamp"]
                expect(written > self.horizon, f"{what}: {it['metadata']['name']} is from {written}")
        expect(not logs & self.files("log-archive"), f"the archive still has one of {logs}")

    def expect_warnings(self, *parts: str) -> None:
        found = self.warnings()
        expect(bool(found) == bool(parts), f"status warns of {found}")
        expect(all(part in " ".join(found) for part in parts), f"status warns only of {found}")

    def step(self, day: int) -> None:
        fleet = self.fleet
        self.litter()
        self.tokens[day - STEP_DAYS] = eventually("the pod's token", self.pod_token)
        logs = self.files("log-archive")
        self.advance(day)
        for machine in fleet.nodes:
            eventually("renewed certificates", partial(self.expect_certificates, machine))
        eventually("a renewed token", partial(self.expect_token, day))
        for master in fleet.masters:
            eventually(f"a backup of {master}", partial(self.expect_backup, master))
        eventually("a backup of the volume", self.expect_volume_backup)
        eventually("garbage collection", partial(self.expect_collected, logs))
        if day == WARNING_DAY:
            eventually("warnings", partial(self.expect_warnings, "a copy of admin.crt", "1 user(s)"))
            self.sh("m1", f"cp {PKI}/admin.* {ADMIN}/pki/")
            self.add_user()
        else:
            eventually("no warning", self.expect_warnings)
        fleet.wait_healthy()
        fleet.quorate(f"--cluster {USER} get pods -n shop")

    def expect_limits(self) -> None:
        types = [it["spec"]["type"] for it in self.items("operations -n shop")]
        counts = {
            **{f"backups of {it}": (len(self.backups(it)), 8) for it in self.fleet.masters},
            "backups of the volume": (len(self.volume_backups()), 3),
            "releases": (len(self.items("releases -n shop")), 10),
            "operations of one type": (max(map(types.count, types), default=0), 10),
        }
        for what, (found, wanted) in counts.items():
            expect(found == wanted, f"there are {found} {what} instead of {wanted}")
        expect(self.fleet.json("status --since 9700h")["history"]["entries"], "the history is empty")

    def restart_and_join(self) -> None:
        fleet = self.fleet
        for machine in fleet.nodes:
            master = "quorate-master" if machine in fleet.masters else ""
            fleet.lab.sh(machine, f"systemctl restart {master} quorate-agent")
            fleet.wait_healthy()
        fleet.boot_new(NEWCOMER)
        fleet.members[NEWCOMER] = f"{NEWCOMER} node"
        fleet.join(NEWCOMER)
        fleet.wait_healthy()
        eventually("no warning", self.expect_warnings)
        self.litter()

    def collect_images(self, replaced_blobs: set[str]) -> None:
        """Needs a sole voter: other leaders lose their quorum in a stall, and restart the grace period."""
        for master in self.fleet.masters[1:]:
            self.fleet.quorate(f"members remove {master}")
            self.fleet.lab.sh(master, "systemctl stop quorate-master")
            self.fleet.wait_healthy()

        def check() -> None:
            self.stall()
            time.sleep(IMAGE_ROUND_SECONDS)
            images = self.items("images -n default")
            expect(len(images) == 1, f"there are {len(images)} images instead of 1")
            expect(not replaced_blobs & self.files("images"), "a node still has one of its blobs")

        eventually("the collection of the replaced image", check)
        self.fleet.wait_healthy()


def main() -> None:
    with installed(MEMBERS, PreloadedCluster) as fleet:
        year = Year(fleet)
        year.deploy()
        in_use = year.files("images")
        year.push("draft:1", "default", "first")
        blobs = year.files("images") - in_use
        expect(blobs, "no node stores the image")
        year.push("draft:1", "default", "second")
        written = year.repeat_write()
        expect(year.repeat_write() == written, "the idempotency key is not honoured")
        with Traffic("the application", fetch_page) as requests:
            requests.wait_steady()
            start = time.monotonic()
            for day in range(STEP_DAYS, LAST_DAY + 1, STEP_DAYS):
                year.step(day)
                expect(not requests.errors(start), f"requests failed: {requests.errors(start)}")
                print(f"ok    day {day}, after {time.monotonic() - start:.0f} s")
            eventually("the limits", year.expect_limits)
            expect(year.repeat_write() != written, "the idempotency key is still stored")
            print("ok    backups, releases, operations and idempotency keys are collected")
            year.restart_and_join()
            print("ok    all processes have restarted, and a machine has joined")
            year.collect_images(blobs)
            expect(in_use <= year.files("images"), "the application's image has lost a blob")
            requests.wait_steady()
        expect(not requests.errors(start), f"requests failed: {requests.errors(start)}")
        print(f"ok    a replaced image and its blobs are collected; {requests.summary(start)}")


if __name__ == "__main__":
    main()
