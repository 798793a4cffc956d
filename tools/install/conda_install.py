"""Installs conda-forge packages with py-rattler: conda_install.py PREFIX NAME==VERSION..."""

import asyncio
import os
import sys

from rattler import VirtualPackage, install, solve


async def main(prefix: str, *specs: str) -> None:
    records = await solve(["conda-forge"], specs, virtual_packages=VirtualPackage.detect())
    await install(records, prefix, show_progress=False)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
    # py-rattler's threads can crash an interpreter that shuts down.
    os._exit(0)
