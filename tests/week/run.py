#!/usr/bin/env -S python3 -B
"""An operator's week: random steps against a PostgreSQL under writes, on the binary QUORATE_BIN. Needs root.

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
from lab import ROOT, SCRIPT, Lab
from model import LostRows
from plan import DEFAULT_SEEDS, DEFAULT_STEPS, Plan, generate
from proof import Prover
from service import Service
from steps import STEPS, back_up, ensure_serving

EXIT_CODES = {"ok": 0, "FAILED": 1, "LOST ROWS": 3}


def run_week(plan: Plan, files: dict[str, Path], out: Path) -> tuple[str, str]:
    """Returns the verdict and a summary."""
    directory = out / f"seed-{plan.seed}"
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    lab = Lab(directory / "commands.log")
    service = Service(Cluster(lab, plan.masters), plan.bind_mount)
    prover = Prover(service)

    def report(text: str) -> None:
        print(f"seed {plan.seed}: {text}\n", end="", flush=True)
        with (directory / "report.txt").open("a") as file:
            file.write(text + "\n")

    def set_up(service: Service) -> None:
        service.cluster.create(files)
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
        report(f"repeat with: make test-week SEEDS={plan.seed} STEPS={','.join(plan.steps[:number]) or 0}")
        service.cluster.diagnose(directory)
        if os.environ.get("QUORATE_TEST_HOLD"):
            report(f"holding the lab: {SCRIPT} {lab.id} on {WORKSTATION} quorate --cluster {ADMIN} status")
            threading.Event().wait()
        return verdict, f"step {number}, {name}: {' '.join(str(error).split())[:200]}"
    finally:
        service.writer.finished.set()
        lab.close()


def prepare(binary: str, scratch: Path) -> dict[str, Path]:
    """The files that every lab shares."""
    subprocess.run(["strip", "-o", scratch / "quorate", binary], check=True)
    with (scratch / "image.tar").open("wb") as image:
        subprocess.run([ROOT / "tests/week/image.sh"], stdout=image, check=True)
    weed = subprocess.check_output([ROOT / "tools/install/get.sh", "seaweedfs"], text=True).strip()
    return {"quorate": scratch / "quorate", "image.tar": scratch / "image.tar", "weed": Path(weed)}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seeds", type=int, nargs="+", default=DEFAULT_SEEDS)
    parser.add_argument("--steps", default=str(DEFAULT_STEPS), help="a number, or names with commas")
    parser.add_argument("--labs", type=int, default=3, help="how many seeds run at once")
    options = parser.parse_args()
    binary = os.environ.get("QUORATE_BIN") or parser.error("set QUORATE_BIN to the binary to test")
    seeds, names = dict.fromkeys(options.seeds), options.steps.split(",")
    if options.steps.isdigit():
        plans = [generate(seed, int(options.steps)) for seed in seeds]
    elif set(names) <= set(STEPS):
        plans = [Plan(seed, names) for seed in seeds]
    else:
        parser.error(f"the steps are {', '.join(STEPS)}")
    out = Path(os.environ.get("QUORATE_TEST_OUT") or tempfile.mkdtemp(prefix="quorate-week."))
    print(f"Reports and logs: {out}", flush=True)
    with tempfile.TemporaryDirectory() as scratch, ThreadPoolExecutor(options.labs) as pool:

        def interrupt(number: int, _frame: object) -> None:
            shutil.rmtree(scratch)
            # Without waiting for the threads. The labs end with this process.
            os._exit(128 + number)

        signal.signal(signal.SIGINT, interrupt)
        signal.signal(signal.SIGTERM, interrupt)
        files = prepare(binary, Path(scratch))
        results = list(pool.map(lambda plan: run_week(plan, files, out), plans))
    for plan, (verdict, summary) in zip(plans, results):
        print(f"{verdict:9} {plan}: {summary}")
    return max(EXIT_CODES[verdict] for verdict, _ in results)


if __name__ == "__main__":
    sys.exit(main())
