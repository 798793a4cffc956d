"""Clients that run through the faults."""

from __future__ import annotations

import contextlib
import itertools
import re
import threading
import time
from collections.abc import Callable, Iterator
from typing import NamedTuple

from cluster import Cluster
from lab import Failure, eventually, expect
from model import require

KUBECTL = "/srv/shared/kubectl --kubeconfig /root/kubeconfig"


class Attempt(NamedTuple):
    number: int
    start: float
    end: float
    error: str | None


class Traffic(threading.Thread):
    """Makes numbered requests, one at a time, and repeats none."""

    def __init__(self, name: str, request: Callable[[int], object]) -> None:
        super().__init__(name=name, daemon=True)
        self._request = request
        self._finished = threading.Event()
        self.attempts: list[Attempt] = []

    def __enter__(self) -> Traffic:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._finished.set()
        self.join()

    def run(self) -> None:
        numbers = itertools.count(1)
        while not self._finished.wait(0.2):
            number, start, error = next(numbers), time.monotonic(), None
            try:
                self._request(number)
            except Failure as failure:
                error = str(failure)
            self.attempts.append(Attempt(number, start, time.monotonic(), error))

    def acknowledged(self) -> frozenset[int]:
        return frozenset(it.number for it in self.attempts if it.error is None)

    def errors(self, since: float = 0) -> list[str]:
        return [it.error for it in self.attempts if it.end > since and it.error is not None]

    def wait_steady(self) -> None:
        """Waits for so many new successes in a row that they are unlikely to have missed a dead pod."""
        earlier, needed = len(self.attempts), 20

        def check() -> None:
            latest = self.attempts[earlier:][-needed:]
            expect(sum(it.error is None for it in latest) == needed, f"last error: {self.errors()[-1:]}")

        eventually(self.name, check)

    def summary(self, since: float) -> str:
        attempts = [it for it in self.attempts if it.end > since]
        times = [since, *(it.end for it in attempts if it.error is None)]
        pause = max(later - earlier for earlier, later in zip(times, times[1:]))
        failures = [it.end - since for it in attempts if it.error is not None]
        last = f", the last after {failures[-1]:.1f} s" if failures else ""
        return f"{self.name}: longest pause {pause:.1f} s, {len(failures)} of {len(attempts)} failed{last}"


@contextlib.contextmanager
def kubectl(fleet: Cluster) -> Iterator[Traffic]:
    """Writes and watches through the workstation's proxy. In the end, fails on any error or lost write."""

    def write(number: int) -> None:
        output = fleet.workstation(f"{KUBECTL} create configmap write-{number} 2>&1", quiet=True)
        expect(output == f"configmap/write-{number} created", output)

    def numbers(output: str) -> list[int]:
        others = [line for line in output.splitlines() if not line.startswith("configmap/")]
        if others:
            raise Failure(f"kubectl printed {others}")
        return [int(number) for number in re.findall(r"/write-(\d+)", output)]

    fleet.lab.sh("m1", "quorate user add ann --role cluster-admin --output-dir /srv/shared/user >/dev/null")
    get = f"{KUBECTL} get configmaps -o name"
    fleet.workstation(
        f"""quorate --cluster /srv/shared/user kubeconfig --failover >kubeconfig; {get}
        systemd-run --unit watch --setenv HOME=/root sh -c '({get} --watch; echo exited) >/root/watch 2>&1'"""
    )
    with Traffic("kubectl", write) as writes:
        writes.wait_steady()
        yield writes
    expect(not writes.errors(), f"kubectl saw errors: {writes.errors()}")
    written = writes.acknowledged()
    require(written, numbers(fleet.workstation(get, quiet=True)), "the cluster")
    eventually("the watch", lambda: fleet.workstation(f"grep -E 'write-{max(written)}$|exited' watch"))
    require(written, numbers(fleet.workstation("cat watch", quiet=True)), "the watch")
    print(f"ok    kubectl saw no error, and its {len(written)} writes are stored and were each watched once")
