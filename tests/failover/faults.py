"""The faults. Each lasts as long as its context."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from lab import address, expect
from testbed import Roles, Testbed

SIGNAL = "systemctl kill quorate-master --signal"


@contextmanager
def kill(bed: Testbed, roles: Roles) -> Iterator[None]:
    # Otherwise systemd would restart it after a second.
    bed.lab.sh(roles.victim, f"{SIGNAL} KILL; systemctl stop quorate-master")
    yield
    bed.lab.sh(roles.victim, "systemctl start quorate-master")


@contextmanager
def power_cut(bed: Testbed, roles: Roles) -> Iterator[None]:
    bed.lab.run("power-cut", roles.victim)
    yield
    bed.lab.run("boot", roles.victim)


@contextmanager
def freeze(bed: Testbed, roles: Roles) -> Iterator[None]:
    """Only the process, whose kernel still acknowledges packets. A frozen machine looks like a power cut."""
    bed.lab.sh(roles.victim, f"{SIGNAL} STOP")
    yield
    bed.lab.sh(roles.victim, f"{SIGNAL} CONT")


@contextmanager
def cut_link(bed: Testbed, roles: Roles) -> Iterator[None]:
    with bed.firewall(roles.victim, "prerouting", f"ip saddr {address(roles.peer)} drop"):
        with bed.firewall(roles.peer, "prerouting", f"ip saddr {address(roles.victim)} drop"):
            yield


@contextmanager
def stall(bed: Testbed, roles: Roles) -> Iterator[None]:
    start, end = bed.lab.sh(
        roles.victim,
        """pid=$(systemctl show --property MainPID --value quorate-master); [ $pid != 0 ]
        date +%s.%N; kill -STOP $pid; sleep 0.8; kill -CONT $pid; date +%s.%N""",
    ).split()
    expect(float(end) - float(start) < 1, "the stall took over a second")
    yield


# Stalls come last, because they raise the masters' timeouts for minutes.
FAULTS = {"kill": kill, "power-cut": power_cut, "freeze": freeze, "cut-link": cut_link, "stall": stall}
