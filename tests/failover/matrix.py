"""Runs all clients through each fault of their master, and prints a table. See README.md."""

from __future__ import annotations

import argparse
import shutil
import sys
import time
from collections import Counter
from contextlib import ExitStack, closing
from dataclasses import dataclass
from pathlib import Path

from clients import CLIENTS, CONTROL, MAX_PAUSE_SECONDS, Client, Result, Route, check, is_idle
from faults import FAULTS
from instance import Connection, Instance
from lab import Lab, address, eventually, expect, output_directory
from testbed import API_ADDRESS, Roles, Testbed

START_SECONDS = 40
# Longer than the interval of a lock's keepalives.
SAMPLE_SECONDS = 4
# An operator gives up its Lease 12 s after its last renewal, and etcdctl its lock after 11 s.
FAULT_SECONDS = 14
ROLES = ["leader", "follower"]


@dataclass
class Round:
    bed: Testbed
    clients: list[Client]
    fault: str
    leads: bool
    directory: Path

    def run(self) -> dict[Client, Result]:
        roles = self.bed.assign_roles(self.leads)
        self.bed.lab.log(f"==== {self.directory.name}: {roles}")
        with ExitStack() as stack:
            instances = self._start(stack, roles, on_victim=False)
            with self.bed.steer(roles):
                instances += self._start(stack, roles, on_victim=True)
            for it in instances:
                if it.client.connects_to_all:
                    eventually(f"{it.client.name} to reconnect", it.expect_all_masters)
            before = {it: it.received() for it in instances}
            time.sleep(SAMPLE_SECONDS)
            used = {it: self._used_connections(it, before[it], roles) for it in instances}
            started = [it for it in instances if it.started() and it.running()]
            astray = [it.client.name for it in started if it.client.stays_connected and not used[it]]
            expect(not astray, f"clients use the wrong master: {', '.join(astray)}")
            self.bed.expect_roles(roles, self.leads)

            results = dict.fromkeys(self.clients, Result(False, "not started"))
            start = time.monotonic()
            with FAULTS[self.fault](self.bed, roles):
                moved = self._observe(roles)
                end = time.monotonic()
                for it in started:
                    since = moved if moved and it.client.route is Route.ADDRESS else start
                    results[it.client] = self._check(it, used[it], since, end)
                stack.close()
        return results

    def _start(self, stack: ExitStack, roles: Roles, on_victim: bool) -> list[Instance]:
        instances = [
            stack.enter_context(closing(Instance(self.bed, client, roles, self.directory)))
            for client in self.clients
            if on_victim != (client.route is Route.BYSTANDER)
        ]
        deadline = time.monotonic() + START_SECONDS
        while time.monotonic() < deadline and any(it.running() and not it.started() for it in instances):
            time.sleep(0.1)
        return instances

    def _used_connections(self, it: Instance, before: dict[Connection, int], roles: Roles) -> set[Connection]:
        """Its busy connections to the intended master; none unless they carried most of its traffic."""
        servers = {Route.ADDRESS: API_ADDRESS, Route.BYSTANDER: address(roles.bystander)}
        server = servers.get(it.client.route, address(roles.victim))
        traffic = Counter({key: count for key, count in it.received().items() if key in before})
        traffic -= Counter(before)
        self.bed.lab.log(f"{it.client.name} received {dict(traffic)}")
        traffic = Counter({key: count for key, count in traffic.items() if not is_idle(count)})
        used = {connection for connection in traffic if connection.server == server}
        return used if 2 * sum(traffic[connection] for connection in used) > sum(traffic.values()) else set()

    def _observe(self, roles: Roles) -> float | None:
        """Waits for the fault's effects, and returns when the API address moved."""
        if self.fault == "stall":
            time.sleep(MAX_PAUSE_SECONDS)
            return None
        deadline, moved = time.monotonic() + FAULT_SECONDS, None
        while time.monotonic() < deadline:
            if not moved and self.bed.holder() in (roles.peer, roles.bystander):
                moved = time.monotonic()
                deadline = max(deadline, moved + MAX_PAUSE_SECONDS + 1)
                self.bed.lab.log("the API address moved")
            time.sleep(0.1)
        return moved

    def _check(self, it: Instance, used: set[Connection], start: float, end: float) -> Result:
        client, stall = it.client, self.fault == "stall"
        if not it.running():
            return Result(self.fault in client.exempt, "lost" if "holds" in client.activities else "exited")
        if stall and not client.seamless and not used.issubset(it.received()):
            return Result(False, "reset")
        return check(client, list(it.lines), start, end, stall)


def table(clients: list[Client], columns: dict[str, dict[Client, Result]]) -> str:
    rows = [["Client", *columns]]
    for client in clients:
        results = [column[client] for column in columns.values()]
        rows.append([client.name, *(text if ok else f"FAIL {text}" for ok, text in results)])
    widths = [max(map(len, column)) for column in zip(*rows)]
    rows.insert(1, ["-" * width for width in widths])
    return "".join(f"| {' | '.join(map(str.ljust, row, widths))} |\n" for row in rows)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    for flag, names in {"faults": [*FAULTS], "roles": ROLES, "clients": [it.name for it in CLIENTS]}.items():
        parser.add_argument(f"--{flag}", nargs="+", choices=names, default=names)
    options = parser.parse_args()
    clients = [CONTROL, *(client for client in CLIENTS if client.name in options.clients)]
    out = output_directory()
    columns: dict[str, dict[Client, Result]] = {}
    with closing(Lab(out)) as lab:
        bed = Testbed(lab)
        try:
            bed.create()
            for fault in dict.fromkeys(options.faults):
                for role in dict.fromkeys(options.roles):
                    name = f"{fault}-{role}"
                    shutil.rmtree(out / name, ignore_errors=True)
                    (out / name).mkdir()
                    # A round is repeated if its conditions did not hold, and never because of its results.
                    columns[name] = eventually(
                        name, Round(bed, clients, fault, role == "leader", out / name).run
                    )
                    failed = [f"{it.name} ({text})" for it, (ok, text) in columns[name].items() if not ok]
                    print(f"{name}: {'FAIL ' + ', '.join(failed) if failed else 'ok'}", flush=True)
        finally:
            print(table(clients, columns), end="")
            (out / "table.md").write_text(table(clients, columns))
    return 0 if all(result.ok for column in columns.values() for result in column.values()) else 1


if __name__ == "__main__":
    sys.exit(main())
