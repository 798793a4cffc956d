"""Proof of "backed up": a restore into another PVC, which a PostgreSQL on the workstation reads."""

from __future__ import annotations

import re
import time
from typing import Any

from cluster import WORKSTATION
from lab import Failure, eventually, expect
from model import require
from service import IMAGE, PROJECT, Service

COPY = "/srv/shared/proof"


class Prover:
    def __init__(self, service: Service) -> None:
        self._service = service
        # The cluster, PV and backup time of each claim.
        self.proven: set[tuple[str, str, int]] = set()

    def check(self) -> None:
        service = self._service
        status = eventually("status", self._status)
        if not status["volumes"]["backedUp"]:
            return
        made = status["volumes"]["oldestBackup"]
        claim = (status["clusterId"], service.get(f"pvc {service.pvc}")["spec"]["volumeName"], made)
        if claim not in self.proven:
            backup = self._backup_at(made)
            require(service.model.backup.rows, self._read(backup), f"backup {backup}, which status counts,")
            self.proven.add(claim)

    def _status(self) -> Any:
        status = self._service.cluster.status()
        expect(status.get("volumes"), "it does not report on volumes")
        return status

    def _backup_at(self, made: int) -> str:
        [entry] = self._service.cluster.json(f"volume list -n {PROJECT} {self._service.pvc}")
        since = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(made))
        backups: list[str] = [one["id"] for one in entry["status"]["backups"] if one["time"] >= since]
        if not backups:
            raise Failure(f"status counts a backup of {since}, which `volume list` does not have")
        return backups[-1]

    def _read(self, backup: str) -> list[int]:
        service = self._service
        service.quorate(f"volume restore proof --from {service.pvc} --backup {backup} --yes")
        node, volume = service.locate("proof")
        service.lab.sh(node, f"rm -rf {COPY}; cp -a /var/lib/docker/volumes/{volume}/_data {COPY}")
        service.quorate("delete pvc proof")
        output = service.lab.sh(
            WORKSTATION,
            f"""rm -f {COPY}/pg/postmaster.pid
            echo 'SELECT id FROM entries' | docker run --rm -i --network none --user postgres \
                -v {COPY}:/data {IMAGE} /usr/local/bin/postgres --single -D /data/pg postgres""",
            quiet=True,
        )
        return [int(row) for row in re.findall(r'id = "(\d+)"', output)]
