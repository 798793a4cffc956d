"""The clients, what each is promised, and the checker of its output. client.sh has their commands."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum, auto
from typing import NamedTuple

MAX_PAUSE_SECONDS = 5
# An HTTP/2 PING frame in a TLS 1.3 record.
PING_BYTES = 39


class Route(Enum):
    SERVICE = auto()
    BALANCER = auto()
    ADDRESS = auto()
    DIRECT = auto()
    BYSTANDER = auto()


@dataclass(frozen=True)
class Client:
    name: str
    route: Route
    # "holds" is reported once. A client that loses its Lease or lock reports "lost", or exits.
    activities: tuple[str, ...] = ("write", "watch")
    # It sees no error, and may change its connections at any time.
    seamless: bool = False
    # Faults whose result is only reported.
    exempt: tuple[str, ...] = ()
    # Otherwise, each request is a new process.
    stays_connected: bool = True
    # It keeps a connection to each master, and backs off from one that refuses it.
    connects_to_all: bool = False


# It changes the object that all clients watch.
CONTROL = Client("control", Route.BYSTANDER)
CLIENTS = [
    Client("operator", Route.SERVICE, ("holds",)),
    Client("python", Route.SERVICE),
    Client("kubectl", Route.DIRECT, seamless=True),
    Client("user-add", Route.ADDRESS, ("write",), stays_connected=False),
    Client("api-address", Route.ADDRESS),
    Client("port-7000", Route.BALANCER),
    Client("grpc", Route.DIRECT),
    Client("logs", Route.DIRECT, ("count",), seamless=True),
    Client("exec", Route.DIRECT, ("count",), seamless=True),
    Client("port-forward", Route.DIRECT, ("count",), seamless=True),
    Client("lock-7000", Route.BALANCER, ("holds",)),
    # etcdctl notices a silent server only after the lock's 10 s, so it loses the lock with etcd too.
    Client("lock-direct", Route.DIRECT, ("holds",), exempt=("power-cut", "freeze"), connects_to_all=True),
    Client("lock-bystander", Route.BYSTANDER, ("holds",)),
]


class Line(NamedTuple):
    time: float
    activity: str
    value: str


class Result(NamedTuple):
    ok: bool
    text: str


def is_idle(received: int) -> bool:
    """Whether these bytes are only a few pings, which can outweigh a lock's keepalives."""
    return received % PING_BYTES == 0 and received <= 10 * PING_BYTES


def longest_pause(lines: Sequence[Line], activity: str, start: float, end: float) -> float:
    """Only a higher value is progress: a master without a leader can repeat an old one."""
    times, highest = [start], -1
    for line in lines:
        if line.activity == activity and line.value.isdigit() and int(line.value) > highest:
            highest = int(line.value)
            if start < line.time < end:
                times.append(line.time)
    return max(later - earlier for earlier, later in zip(times, [*times[1:], end]))


def check(client: Client, lines: Sequence[Line], start: float, end: float, stall: bool) -> Result:
    """Checks the output of a client that is still running."""
    if "holds" in client.activities:
        lost = any(line.activity == "lost" for line in lines)
        return Result(not lost, "lost" if lost else "kept")
    errors = [line for line in lines if line.time > start and line.activity not in client.activities]
    if errors and (client.seamless or stall):
        return Result(False, "error")
    counts = [line.value for line in lines if line.activity == "count"]
    if counts != [str(int(counts[0]) + offset) for offset in range(len(counts))]:
        return Result(False, "gap or repeat")
    pause = max(longest_pause(lines, activity, start, end) for activity in client.activities)
    return Result(pause <= MAX_PAUSE_SECONDS, f"{pause:.1f} s")
