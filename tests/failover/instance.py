"""A running client: its output and its connections."""

from __future__ import annotations

import contextlib
import os
import re
import signal
import subprocess
import threading
import time
from datetime import datetime
from pathlib import Path
from typing import NamedTuple

from clients import Client, Line, Route
from lab import address, expect
from testbed import API_ADDRESS, MASTERS, WORKER, Roles, Testbed, url

SOCKET = re.compile(r":(\d+) +(?:\[::ffff:)?([\d.]+)\]?:(?:7001|443) .*?pid=(\d+).* bytes_received:(\d+)")
TRANSLATED = re.compile(r"sport=(\d+) dport=443 .*?src=(\S+)")


class Connection(NamedTuple):
    local_port: str
    server: str


def output_in(network: Path, *command: str) -> str:
    return subprocess.check_output(["nsenter", f"--net={network}", *command], text=True)


class Instance:
    """It has a PID namespace of its own, so a proxy that it starts counts as its part, and ends with it."""

    def __init__(self, bed: Testbed, client: Client, roles: Roles, directory: Path) -> None:
        self.client, self._bed = client, bed
        self.lines: list[Line] = []
        networks = {Route.SERVICE: bed.pod, Route.BALANCER: bed.network(WORKER)}
        self._network = networks.get(client.route, bed.workstation)
        self._namespace = ""
        self._older: set[Connection] = set()
        if client.route is Route.BALANCER:
            self._older = set(self.received())
        variables = {
            "ROUND": f"{directory.name}-{time.time_ns()}",
            "BYSTANDER": url(roles.bystander),
            "MASTERS": ",".join(map(url, MASTERS)),
            "API_ADDRESS": API_ADDRESS,
            "SERVICE_IP": bed.service_ip,
        }
        isolate = [*bed.enter, f"--net={self._network}", "unshare", "--pid", "--fork", "--mount-proc"]
        self._process = subprocess.Popen(
            [*isolate, Path(__file__).with_name("client.sh"), client.name],
            env={**os.environ, **variables},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            errors="replace",
            start_new_session=True,
        )
        self._reader = threading.Thread(target=self._read, args=[directory / f"{client.name}.log"])
        self._reader.start()

    def _read(self, path: Path) -> None:
        assert self._process.stdout
        with self._process.stdout as output, path.open("a", buffering=1) as log:
            for text in output:
                self._namespace = self._namespace or text.strip()
                activity, value = (text.split() + ["", ""])[:2]
                self.lines.append(Line(time.monotonic(), activity, value))
                log.write(f"{datetime.now():%T.%f} {re.sub('0{100,}', '', text)}")

    def running(self) -> bool:
        return self._process.poll() is None

    def started(self) -> bool:
        return {line.activity for line in self.lines}.issuperset(self.client.activities)

    def expect_all_masters(self) -> None:
        missing = set(map(address, MASTERS)) - {connection.server for connection in self.received()}
        expect(not missing or not self.running(), f"no connection to {', '.join(sorted(missing))}")

    def close(self) -> None:
        if self.running():
            os.killpg(self._process.pid, signal.SIGKILL)
        self._process.wait()
        self._reader.join()

    def _owns(self, pid: str) -> bool:
        with contextlib.suppress(OSError):
            return os.readlink(f"/proc/{pid}/ns/pid") == self._namespace
        return False

    def received(self) -> dict[Connection, int]:
        """Bytes by connection to a master. For port 7000, these are the load balancer's new connections."""
        translated = {}
        if self.client.route is Route.SERVICE:
            flows = output_in(self._bed.network(WORKER), "cat", "/proc/net/nf_conntrack")
            translated = dict(TRANSLATED.findall(flows))
        sockets = output_in(self._network, "ss", "-HtnpiO", "state", "established")
        return {
            Connection(port, translated.get(port, server)): int(count)
            for port, server, pid, count in SOCKET.findall(sockets)
            if (self.client.route is Route.BALANCER or self._owns(pid)) and (port, server) not in self._older
        }
