"""Runs the outstanding tests of a run, each in a process of its own. run.sh starts it inside the lab.

    pool.py SUITE KUBECTL WORKERS [OPTION...] <NAMES

The working directory is the run's. Only the tests in NAMES are started. e2e.test gets the OPTIONs.
"""

import json
import os
import re
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import report
import rules

# A test is interrupted when it has taken this much longer than schedule.txt says.
OVERRUN_SECONDS = 900
# Its name in JUnit files. It fails if a node stays unschedulable, or the API does not answer.
SETUP = "BeforeSuite"
MAX_SETUP_FAILURES = 10


class Attempt:
    def __init__(self, name: str, command: list[str]) -> None:
        self.name, self.schedule, self.start = name, rules.schedule(name), time.monotonic()
        self.junit = tempfile.TemporaryDirectory(dir="home")
        log, path = tempfile.mkstemp(".log", f"{rules.group(name)}-", "logs")
        self.log = os.path.relpath(path)
        os.write(log, f"{name}\n\n".encode())
        limit = str(self.schedule.seconds + OVERRUN_SECONDS)
        # On SIGINT, the test deletes its namespaces.
        self.process = subprocess.Popen(
            ["timeout", "--foreground", "--signal=INT", "--kill-after=60", limit, *command]
            + ["--report-dir", self.junit.name, "--ginkgo.focus", rf"\Q[Top Level] {name}\E$"],
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
        )
        os.close(log)

    def outcome(self) -> tuple[str, str]:
        code = self.process.returncode
        if code not in (0, 1):
            return "error", "timed out" if code == 124 else f"ended with status {code}"
        cases = list(report.cases(Path(self.junit.name)))
        for case in cases:
            name, failure = case.attrib["name"], case.findtext("failure")
            if failure is not None:
                message = report.shorten(failure)
                return ("failed", message) if name == self.name else ("error", f"{name}: {message}")
        if code == 0 and {case.attrib["name"] for case in cases} == {self.name}:
            return "passed", ""
        return "error", "skipped itself, or has no result"

    def finish(self) -> report.Result:
        with self.junit:
            return report.Result(self.name, *self.outcome(), round(time.monotonic() - self.start), self.log)


def order(names: list[str]) -> list[str]:
    """Longest first; the tests that run alone come last, those of conformance before the others."""

    def key(name: str) -> tuple[bool, bool, int, bool]:
        schedule, further = rules.schedule(name), rules.CONFORMANCE not in name
        alone = schedule.lock == rules.ALONE
        return alone, alone and further, -schedule.seconds, further

    return sorted(names, key=key)


def may_start(test: rules.Schedule, running: list[rules.Schedule], workers: int) -> bool:
    locks = [other.lock for other in running if other.lock]
    if rules.ALONE in (test.lock, *locks):
        return not running
    if locks.count(test.lock) >= int(test.lock.partition("/")[2] or 1):
        return False
    return not test.workers or sum(other.workers for other in running) < workers


def start(name: str, suite: Path, kubectl: str, options: list[str]) -> Attempt:
    if re.search(r"\[sig-scheduling\].*\[Serial\]", name):
        # These tests count the nodes' free resources, which the previous test's pods still use.
        wait = [kubectl, "wait", "--for=delete", "--timeout=35s", "namespace", "--selector=e2e-framework"]
        subprocess.run(wait, capture_output=True, check=False)
    if rules.group(name) == "cli" and rules.CONFORMANCE not in name:
        kubectl = str(suite / "bin/kubectl")
    return Attempt(name, [str(suite / "bin/e2e.test"), "--kubectl-path", kubectl, *options])


def run(names: list[str], suite: Path, kubectl: str, workers: int, options: list[str]) -> None:
    selected, results = Path("selected").read_text().splitlines(), report.load(Path())
    queue = order(report.outstanding(names, results))
    running: list[Attempt] = []
    total, setup_failures = len(queue), 0
    while True:
        for name in list(queue):
            if may_start(rules.schedule(name), [attempt.schedule for attempt in running], workers):
                queue.remove(name)
                running.append(start(name, suite, kubectl, options))
        active = "".join(f"running  {attempt.name} ({attempt.log})\n" for attempt in running)
        Path("summary.new").write_text(active + report.summarize(selected, results))
        Path("summary.new").replace("summary")
        if not running:
            return
        os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOWAIT)
        for attempt in [attempt for attempt in running if attempt.process.poll() is not None]:
            running.remove(attempt)
            result = results[attempt.name] = attempt.finish()
            with open("results.jsonl", "a") as file:
                file.write(json.dumps(result._asdict()) + "\n")
            print(f"{total - len(queue) - len(running):3}/{total} {report.describe(result)}", flush=True)
            setup_failures = setup_failures + 1 if result.message.startswith(SETUP) else 0
        if queue and setup_failures >= MAX_SETUP_FAILURES:
            print("The cluster is not ready, so no more tests are started.", flush=True)
            total -= len(queue)
            queue.clear()


if __name__ == "__main__":
    try:
        run(sys.stdin.read().splitlines(), Path(sys.argv[1]), sys.argv[2], int(sys.argv[3]), sys.argv[4:])
    except KeyboardInterrupt:
        sys.exit(130)
