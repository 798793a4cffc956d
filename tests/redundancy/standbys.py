"""Of three voters and two standbys, the leader loses power for good three times, a minute apart."""

from __future__ import annotations

import time
from functools import partial

from cluster import Cluster
from fleet import installed
from lab import eventually, expect
from traffic import kubectl

MEMBERS = ["m1", "m2", "m3", "m4 --standby", "m5 --standby"]
INTERVAL_SECONDS = 60


def expect_voters(fleet: Cluster, dead: set[str], alive: int) -> None:
    status = fleet.status()
    voters = {it["name"] for it in status["masters"] if not it["learner"]}
    expect(len(voters) == 3 and len(voters - dead) == alive, f"the voters are {sorted(voters)}")
    expect(status["quorum"], "status reports no quorum")
    expect(status["tolerance"] == alive - 2, f"the tolerance is {status['tolerance']}")


def main() -> None:
    dead: set[str] = set()
    with installed(MEMBERS) as fleet, kubectl(fleet) as writes:
        expect_voters(fleet, dead, 3)
        for standbys in (2, 1, 0):
            leader = eventually("a leader", fleet.leader)
            start = time.monotonic()
            fleet.lab.run("power-cut", leader)
            dead.add(leader)
            writes.wait_steady()
            eventually("the voters", partial(expect_voters, fleet, dead, 3 if standbys else 2))
            if standbys:
                took = time.monotonic() - start
                expect(took < INTERVAL_SECONDS, f"the swap took {took:.0f} s")
                print(f"ok    status shows a standby in place of {leader} after {took:.0f} s")
                time.sleep(INTERVAL_SECONDS - took)
            print(f"      {leader} lost; {writes.summary(start)}")
        survivors = set(fleet.nodes) - dead

        def expect_ready_nodes() -> None:
            expect(fleet.status()["nodesReady"] == len(survivors), f"expected {sorted(survivors)}")

        eventually("the ready nodes", expect_ready_nodes)


if __name__ == "__main__":
    main()
