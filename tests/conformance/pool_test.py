"""Tests the pool and its verdicts, with a shell script in place of e2e.test."""

import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

import pool
import report
import rules

LISTED = "should support seccomp default which is unconfined"
# The last word of a test's name says what it does, until the file `fixed` exists.
E2E = r"""#!/bin/sh
name=${6#*Level] }
name=${name%???}
echo "$name" >>started
[ -e fixed ] || case $name in
    *fails) body='<failure>wrong</failure>' code=1 ;;
    *unready) body='<failure>no nodes</failure>' code=1 name=BeforeSuite ;;
    *skips) body='<skipped/>' ;;
    *crashes) exit 2 ;;
esac
echo "<testsuite><testcase name='$name'>$body</testcase></testsuite>" >"$4/junit_01.xml"
exit ${code:-0}
"""


class PoolTest(unittest.TestCase):
    def setUp(self) -> None:
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.root = Path(directory.name)
        for name in ("bin", "home", "logs"):
            (self.root / name).mkdir()
        (self.root / "results.jsonl").touch()
        (self.root / "bin/e2e.test").write_text(E2E)
        (self.root / "bin/e2e.test").chmod(0o755)

    def run_pool(self, names: list[str]) -> list[str]:
        """Returns the tests that would fail the run."""
        lines = "\n".join(names)
        (self.root / "selected").write_text(lines)
        command = [sys.executable, "-B", pool.__file__, ".", "kubectl", "1"]
        subprocess.run(command, input=lines, text=True, cwd=self.root, stdout=subprocess.DEVNULL, check=True)
        return report.outstanding(names, report.load(self.root))

    def test_unlisted_tests_must_pass(self) -> None:
        bad = ["fails", "skips", "crashes", "unready"]
        self.assertEqual(self.run_pool(["passes", *bad]), bad)

    def test_listed_tests_must_fail(self) -> None:
        bad = [f"{LISTED} {word}" for word in ("passes", "skips", "crashes", "unready")]
        self.assertEqual(self.run_pool([f"{LISTED} fails", *bad]), bad)

    def test_resume_runs_outstanding_tests(self) -> None:
        self.run_pool(["passes", "fails"])
        (self.root / "started").rename(self.root / "fixed")
        self.assertEqual(self.run_pool(["passes", "fails", "new"]), [])
        self.assertEqual((self.root / "started").read_text().split(), ["fails", "new"])

    def test_broken_cluster_ends_run(self) -> None:
        names = [f"{number} unready" for number in range(pool.MAX_SETUP_FAILURES)] + ["passes"]
        self.assertEqual(self.run_pool(names), names)

    def test_longest_tests_start_first(self) -> None:
        names = ["[sig-apps] CronJob", "short", "[Serial] [Conformance]", "[Serial]"]
        self.assertEqual(pool.order(names[::-1]), names)

    def test_locks_exclude(self) -> None:
        free, locked, alone = (rules.Schedule(1, 1, lock) for lock in ("", "port", rules.ALONE))
        for test, other in ((locked, locked), (alone, free), (free, alone)):
            self.assertFalse(pool.may_start(test, [other], 8))
        self.assertTrue(pool.may_start(free, [free, locked], 3))
        self.assertFalse(pool.may_start(free, [free, locked], 2))

    def test_counted_lock_limits_overlap(self) -> None:
        heavy = rules.Schedule(1, 1, "heavy/2")
        self.assertTrue(pool.may_start(heavy, [heavy], 8))
        self.assertFalse(pool.may_start(heavy, [heavy, heavy], 8))

    def test_waiting_tests_need_no_worker(self) -> None:
        self.assertTrue(pool.may_start(rules.Schedule(1, 0, ""), [rules.Schedule(1, 1, "")], 1))

    def test_conformance_is_never_excluded(self) -> None:
        self.assertEqual(rules.select(["[Flaky]", "[Flaky] [Conformance]"]), ["[Flaky] [Conformance]"])


if __name__ == "__main__":
    unittest.main()
