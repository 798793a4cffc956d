"""Two servers and a distant voter without pods: what that voter needs, and that it does not keep the lead."""

from __future__ import annotations

import re
import time

from cluster import Cluster
from fleet import installed
from lab import eventually, expect
from traffic import Traffic, kubectl

THIRD = "m3"
MEMBERS = ["m1 --zone a", "m2 --zone b", f"{THIRD} --zone c --no-agent --leader-priority 0"]
SAMPLE_SECONDS = 20
PROCESS = "/proc/$(systemctl show --property MainPID --value quorate-master)"


def measure(fleet: Cluster, load: str, writes: Traffic | None = None) -> None:
    def counters() -> list[float]:
        output = fleet.lab.sh(
            THIRD,
            f"""cut -d ' ' -f 14,15 {PROCESS}/stat; cat /sys/class/net/eth0/statistics/[rt]x_bytes""",
        )
        return [time.monotonic(), len(writes.acknowledged()) if writes else 0, *map(int, output.split())]

    before = counters()
    time.sleep(SAMPLE_SECONDS)
    seconds, *counts = (now - then for now, then in zip(counters(), before))
    # A tick is a hundredth of a second.
    written, user, system, received, sent = (count / seconds for count in counts)
    memory = dict(re.findall(r"(\w+):\s+(\d+) kB", fleet.lab.sh(THIRD, f"grep kB {PROCESS}/status")))
    resident, anonymous, peak = (int(memory[name]) // 1024 for name in ("VmRSS", "RssAnon", "VmHWM"))
    disk = fleet.lab.sh(THIRD, "du -sm /var/lib/quorate | cut -f 1")
    print(
        f"      {load} ({written:.1f} writes/s): {user + system:.1f}% of a core; "
        f"{resident} MiB resident ({anonymous} anonymous, peak {peak}); {disk} MiB of data; "
        f"{received / 1000:.0f} kB/s in, {sent / 1000:.0f} kB/s out"
    )


def wait_for_leader(fleet: Cluster, servers: set[str]) -> str:
    def check() -> str:
        leader = fleet.leader()
        expect(leader in servers, f"{leader} leads")
        return leader

    return eventually(f"one of {sorted(servers)} to lead", check)


def main() -> None:
    servers = {"m1", "m2"}
    with installed(MEMBERS) as fleet:
        measure(fleet, "idle")
        with kubectl(fleet) as writes:
            measure(fleet, "under writes", writes)
            first = wait_for_leader(fleet, servers)
            (second,) = servers - {first}
            start = time.monotonic()
            fleet.lab.run("power-cut", first)
            wait_for_leader(fleet, {second})
            print(f"ok    status shows {second} in the lead after {time.monotonic() - start:.0f} s")
            measure(fleet, "with one server", writes)
            print(f"      {first} lost; {writes.summary(start)}")

        # The first server has missed those writes, so only the third can win this election.
        fleet.lab.run("power-cut", second)
        fleet.lab.run("boot", first)
        start = time.monotonic()
        wait_for_leader(fleet, {first})
        fleet.quorate(f"get configmap write-{max(writes.acknowledged())}")
        print(f"ok    {first} has caught up from {THIRD}, and leads after {time.monotonic() - start:.0f} s")


if __name__ == "__main__":
    main()
