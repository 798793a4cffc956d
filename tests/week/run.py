"""An operator's week: random steps against a PostgreSQL under writes.

Exits with 3 if rows were lost, and with 1 after any other failure. See README.md.
"""

from __future__ import annotations

import argparse
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from cluster import ADMIN, WORKSTATION, Cluster
from lab import ROOT, SCRIPT, Lab, output_directory
from model import LostRows
from plan import DEFAULT_SEEDS, DEFAULT_STEPS, Plan, generate
from proof import Prover
from service import IMAGE, Service
from steps import STEPS, back_up, ensure_serving

EXIT_CODES = {"ok": 0, "FAILED": 1, "LOST ROWS": 3}


def install(cluster: Cluster, image: Path, weed: str) -> None:
    lab = cluster.lab
    for machine in ("m1", "m2", "m3", "m4", "m5", "m6"):
        lab.run("size", machine, "6G")
    cluster.boot_new(WORKSTATION)
    lab.run("share", image, "image.tar")
    command = 'CMD ["/usr/local/bin/entrypoint"]'
    lab.sh(WORKSTATION, f"docker import --change '{command}' /srv/shared/image.tar {IMAGE}")
    lab.run("s3", WORKSTATION, weed)
    cluster.install()
    cluster.wait_healthy()
    cluster.workstation("set -a; . /srv/shared/s3.env; quorate volume configure s3://backups/volumes")


def run_week(plan: Plan, image: Path, weed: str, out: Path) -> tuple[str, str]:
    """Returns the verdict and a summary."""
    directory = out / f"seed-{plan.seed}"
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    lab = Lab(directory)
    members = ["m1", "m2 node"] if plan.masters == 1 else ["m1", "m2", "m3"]
    service = Service(Cluster(lab, members), plan.bind_mount)
    prover = Prover(service)

    def report(text: str) -> None:
        print(f"seed {plan.seed}: {text}\n", end="", flush=True)
        with (directory / "report.txt").open("a") as file:
            file.write(text + "\n")

    def set_up(service: Service) -> None:
        install(service.cluster, image, weed)
        service.enable_backups()
        service.create()
        back_up(service)

    steps = [("set-up", set_up), *((name, STEPS[name]) for name in plan.steps), ("end", ensure_serving)]
    try:
        for number, (name, action) in enumerate(steps):
            lab.log(f"==== step {number}: {name}")
            start = time.monotonic()
            action(service)
            service.check()
            checked = time.monotonic()
            prover.check()
            times = f"{checked - start:5.1f} s, proof {time.monotonic() - checked:4.1f} s"
            report(f"{number:2} {name:20} {times}, {len(service.model.rows())} rows, {service.state}")
        counts = f"{service.writer.acknowledged} rows, {service.remedies} remedies"
        return "ok", f"{len(plan.steps)} steps, {counts}, {len(prover.proven)} proofs"
    except Exception as error:
        verdict = "LOST ROWS" if isinstance(error, LostRows) else "FAILED"
        lab.log(traceback.format_exc())
        report(f"{verdict} in step {number}, {name}: {error}")
        done = ",".join(plan.steps[:number]) or 0
        report(f'repeat with: make suite NAME=week ARGS="--seeds {plan.seed} --steps {done}"')
        if os.environ.get("QUORATE_TEST_HOLD"):
            report(f"holding the lab: {SCRIPT} {lab.id} on {WORKSTATION} quorate --cluster {ADMIN} status")
            threading.Event().wait()
        return verdict, f"step {number}, {name}: {' '.join(str(error).split())[:200]}"
    finally:
        service.writer.finished.set()
        lab.close()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seeds", type=int, nargs="+", default=DEFAULT_SEEDS)
    parser.add_argument("--steps", default=str(DEFAULT_STEPS), help="a number, or names with commas")
    parser.add_argument("--labs", type=int, default=3, help="how many seeds run at once")
    options = parser.parse_args()
    seeds, names = dict.fromkeys(options.seeds), options.steps.split(",")
    if options.steps.isdigit():
        plans = [generate(seed, int(options.steps)) for seed in seeds]
    elif set(names) <= set(STEPS):
        plans = [Plan(seed, names) for seed in seeds]
    else:
        parser.error(f"the steps are {', '.join(STEPS)}")
    out = output_directory()
    weed = subprocess.check_output([ROOT / "tools/install/get.sh", "seaweedfs"], text=True).strip()
    with tempfile.TemporaryDirectory() as scratch, ThreadPoolExecutor(options.labs) as pool:

        def interrupt(number: int, _frame: object) -> None:
            shutil.rmtree(scratch)
            # Without waiting for the threads. The labs end with this process.
            os._exit(128 + number)

        signal.signal(signal.SIGINT, interrupt)
        signal.signal(signal.SIGTERM, interrupt)
        image = Path(scratch, "image.tar")
        with image.open("wb") as file:
            subprocess.run([ROOT / "tests/week/image.sh"], stdout=file, check=True)
        results = list(pool.map(lambda plan: run_week(plan, image, weed, out), plans))
    for plan, (verdict, summary) in zip(plans, results):
        print(f"{verdict:9} {plan}: {summary}")
    return max(EXIT_CODES[verdict] for verdict, _ in results)


if __name__ == "__main__":
    sys.exit(main())
