"""Each of three zones is lost in turn, under an application on the Patroni example."""

from __future__ import annotations

import json
import re
import textwrap
import time
from contextlib import closing
from http.client import HTTPConnection, HTTPException
from typing import Any

import wan
from cluster import Cluster
from fleet import installed
from lab import ROOT, NotYet, address, each, eventually, expect
from model import require
from traffic import Traffic

# A master and a worker.
ZONES = {"a": ["m1", "m4"], "b": ["m2", "m5"], "c": ["m3", "m6"]}
ZONE_OF = {machine: zone for zone in ZONES for machine in ZONES[zone]}
MEMBERS = [f"{ZONES[zone][n]}{role} --zone {zone}" for n, role in enumerate(["", " node"]) for zone in ZONES]
REPLICAS = {"deployment/web": 6, "statefulset/patroni": 3}
NODE_PORT = 30080


class Application:
    def __init__(self, fleet: Cluster) -> None:
        self.fleet = fleet
        # The machine through which the clients enter.
        self.entry = "m4"

    def get(self, path: str, timeout: float = 5) -> Any:
        try:
            with closing(HTTPConnection(address(self.entry), NODE_PORT, timeout)) as connection:
                connection.request("GET", path)
                response = connection.getresponse()
                expect(response.status == 200, response.reason)
                return json.load(response)
        except (OSError, HTTPException, ValueError) as error:
            raise NotYet(f"{path}: {error!r}") from error

    def rows(self) -> list[int]:
        return list(eventually("the rows", lambda: self.get("/rows")))

    def follow(self, heading: str) -> None:
        """Runs the commands in a section of the example's README."""
        readme = (ROOT / "deploy/examples/patroni/README.md").read_text()
        section = readme.split(f"\n## {heading}\n")[1].split("\n## ")[0]
        for block in re.findall(r"(?m)(?:^    .*\n)+", section):
            self.fleet.workstation(f"cd example\n{textwrap.dedent(block)}")

    def deploy(self) -> None:
        self.fleet.workstation(
            """mkdir example /srv/shared/backups; tar -xf /srv/shared/example.tar -C example
            docker import --change "ENV PATH=$PATH" /srv/shared/debian.tar debian:13-slim
            quorate volume configure /srv/shared/backups"""
        )
        self.follow("Deploy")
        self.fleet.quorate("create configmap web --from-file example/rows_server.py")
        self.fleet.quorate("apply -f example/web.yaml")
        self.wait_whole()
        self.sql("CREATE TABLE entries (id int PRIMARY KEY)")
        for workload in REPLICAS:
            zones = self.ready_zones(workload)
            expect(set(zones) == set(ZONES), f"{workload} runs in {zones}")

    def primary(self) -> str:
        name = self.fleet.json("get endpoints patroni")["metadata"].get("annotations", {}).get("leader")
        expect(name, "there is no primary")
        return str(name)

    def primary_zone(self) -> str:
        return ZONE_OF[self.fleet.json(f"get pod {self.primary()}")["spec"]["nodeName"]]

    def sql(self, statement: str) -> str:
        return self.fleet.quorate(f'exec {self.primary()} -- psql -Atc "{statement}"')

    def ready_zones(self, workload: str) -> list[str]:
        """The zone of each ready pod."""
        return [
            ZONE_OF[pod["spec"]["nodeName"]]
            for pod in self.fleet.json(f"get pods -l app={workload.split('/')[1]}")["items"]
            if "deletionTimestamp" not in pod["metadata"]
            for condition in pod["status"].get("conditions", [])
            if (condition["type"], condition["status"]) == ("Ready", "True")
        ]

    def wait_replicas(self, wanted: dict[str, int], lost_zone: str = "") -> None:
        def check() -> None:
            found = {name: sum(zone != lost_zone for zone in self.ready_zones(name)) for name in wanted}
            expect(found == wanted, f"there are {found}")

        eventually(f"the ready replicas {wanted}", check)

    def wait_whole(self) -> None:
        def check() -> None:
            states = self.sql("SELECT state, sync_state FROM pg_stat_replication").split()
            expect(states == ["streaming|quorum"] * 2, f"the replicas are {states}")

        self.wait_replicas(REPLICAS)
        eventually("synchronous replication", check)
        self.fleet.wait_healthy()


def check_latency(fleet: Cluster) -> None:
    for (one, other), ms in wan.ROUND_TRIP_MS.items():
        output = fleet.lab.sh(ZONES[one][0], f"busybox ping -qc 5 -i 0.1 {address(ZONES[other][1])}")
        fastest = float(output.split(" = ")[-1].split("/")[0])
        expect(fastest >= ms, output)
        print(f"ok    a round trip between {one} and {other} takes {fastest:.0f} ms")


def forecast(fleet: Cluster, zone: str) -> dict[str, int]:
    """Requires that `whatif` expects no outage, and returns the ready replicas that it expects."""
    # It exits with 1, because the database's volumes have no backup off the cluster.
    (loss,) = json.loads(fleet.quorate(f"whatif --zone {zone} -o json || true"))["losses"]
    expect(sorted(loss["machines"]) == ZONES[zone], f"whatif takes {loss['machines']} for the zone")
    replicas = dict(REPLICAS)
    for finding in loss["findings"]:
        stops = finding["kind"] == "Outage" or (finding["critical"] and finding["kind"] != "Data")
        expect(not stops, f"whatif predicts {finding}")
        if finding["kind"] == "Degraded":
            replicas[finding["object"].removeprefix("default/")] -= finding["replicasLost"]
    return replicas


def lose(app: Application, zone: str, pings: Traffic, inserts: Traffic) -> None:
    fleet, machines = app.fleet, ZONES[zone]
    app.entry = next(worker for other, (_, worker) in ZONES.items() if other != zone)
    if eventually("a leader", fleet.leader) != machines[0]:
        fleet.quorate(f"members transfer-leader {machines[0]}")
    inserts.wait_steady()
    predicted = forecast(fleet, zone)
    role = "the primary" if app.primary_zone() == zone else "a replica"
    print(f"      zone {zone} is lost with {machines[0]} and {role}; {fleet.leader()} leads")

    start = time.monotonic()
    wan.disconnect(zone)
    each(lambda machine: fleet.lab.run("power-cut", machine), machines)
    app.wait_replicas(predicted, zone)
    print(f"ok    the ready replicas are as predicted after {time.monotonic() - start:.0f} s: {predicted}")
    for traffic in (inserts, pings):
        traffic.wait_steady()
        print(f"ok    {traffic.summary(start)}")
    require(inserts.acknowledged(), app.rows(), "the database")
    # The first count may only have been passing.
    app.wait_replicas(predicted, zone)

    start = time.monotonic()
    wan.connect(zone)
    each(lambda machine: fleet.lab.run("boot", machine), machines)
    app.wait_whole()
    print(f"ok    zone {zone} is back after {time.monotonic() - start:.0f} s")


def main() -> None:
    with installed(MEMBERS) as fleet:
        check_latency(fleet)
        app = Application(fleet)
        app.deploy()
        print("ok    the application and the database run in every zone")
        with Traffic("database", lambda number: app.get(f"/insert/{number}")) as inserts:
            with Traffic("application", lambda _: app.get("/ping", timeout=1)) as pings:
                # So that both a replica and the primary are lost.
                primary = app.primary_zone()
                first, last = (zone for zone in ZONES if zone != primary)
                for zone in (first, primary, last):
                    lose(app, zone, pings, inserts)
            saved = inserts.acknowledged()
            inserts.wait_steady()
            app.follow("Back up")
            inserts.wait_steady()
        require(inserts.acknowledged(), app.rows(), "the database")
        print(f"ok    the database has all {len(inserts.acknowledged())} acknowledged rows")

        # No backup may come between the mistake and the restore.
        fleet.quorate("annotate namespace default backup.quorate.dev/schedule=off --overwrite")
        app.sql("DROP TABLE entries")
        app.follow("Restore")
        app.wait_whole()
        require(saved, app.rows(), "the restored database")
        app.get("/insert/0")
        print("ok    a restore brings back a dropped table, and the database takes writes")


if __name__ == "__main__":
    main()
