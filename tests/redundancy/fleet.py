"""A cluster whose machines are in distant zones."""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Iterator
from pathlib import Path

import wan
from cluster import WORKSTATION, Cluster
from lab import Lab, output_directory


@contextlib.contextmanager
def installed(members: list[str], kind: type[Cluster] = Cluster) -> Iterator[Cluster]:
    with contextlib.closing(Lab(output_directory())) as lab, wan.running():
        for file in Path(os.environ["SHARED"]).iterdir():
            lab.run("share", file, file.name)
        fleet = kind(lab, members)
        for name, member in fleet.members.items():
            if zone := re.search(r"--zone (\w+)", member):
                lab.run("attach", name, wan.bridge(zone[1]))
        fleet.boot_new(WORKSTATION)
        fleet.install()
        fleet.wait_healthy()
        print(f"ok    {len(members)} machines are installed")
        yield fleet
