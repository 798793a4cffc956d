"""Each checker accepts a correct history, and reports one that violates it."""

import unittest

from invariants import (
    Fault,
    Write,
    concurrent_servers,
    interleaved_writers,
    lost_rows,
    missing_evidence,
    slow_failovers,
)

FAULT = Fault("freeze", "m1", start=10, healed=50, end=55)


def writes(server, *times, client="m1"):
    return [Write(client, server, f"{server}-{time}", time, time + 0.01) for time in times]


def witness(text):
    """From a short form, in which `a1 b2` stands for line 1 of a and line 2 of b."""
    return [f"{word[0] * 8} {int(word[1:]):08}" for word in text.split()]


FAILOVER = writes("old", 1, 9) + writes("new", 30, 54)


class Invariants(unittest.TestCase):
    def held(self, violations):
        self.assertEqual(list(violations), [])

    def violated(self, violations, text):
        self.assertIn(text, "\n".join(violations))

    def test_a_clean_failover_passes(self):
        lines = witness("a1 a2 b1 b2")
        self.held(missing_evidence([FAULT], FAILOVER, lines))
        self.held(slow_failovers([FAULT], FAILOVER))
        self.held(lost_rows(FAILOVER, {write.row for write in FAILOVER} | {"unacknowledged"}))
        self.held(concurrent_servers(FAILOVER))
        self.held(interleaved_writers(lines))

    def test_a_slow_failover(self):
        self.violated(slow_failovers([FAULT], writes("old", 9) + writes("new", 41)), "for 31.0 s")

    def test_an_outage_after_the_failover(self):
        self.violated(slow_failovers([FAULT], writes("old", 9) + writes("new", 20)), "for 35.0 s")

    def test_a_failover_that_needs_the_machine_back(self):
        self.violated(slow_failovers([FAULT], writes("old", 9, 30) + writes("new", 51)), "no new server")

    def test_a_lost_row(self):
        self.violated(lost_rows(FAILOVER, {"old-1", "new-30", "new-54"}), "old-9 is missing")

    def test_a_replaced_server_that_accepts_a_write(self):
        self.violated(concurrent_servers(FAILOVER + writes("old", 50)), "old accepted a write 19.99 s after")

    def test_a_server_that_returns_after_two_others(self):
        history = FAILOVER + writes("newer", 60) + writes("old", 70)
        self.violated(concurrent_servers(history), "after newer had")

    def test_a_late_acknowledgement_is_not_a_second_writer(self):
        self.held(concurrent_servers([*FAILOVER, Write("m1", "old", "late", 9.9, 50)]))

    def test_a_late_append(self):
        self.violated(interleaved_writers(witness("a1 b1 b2 a2")), "line 4: aaaaaaaa wrote after bbbbbbbb")

    def test_a_late_write_at_its_old_offset(self):
        self.violated(interleaved_writers(witness("a1 a2 b2 b3")), "line 3: bbbbbbbb continues at 2")

    def test_a_lost_line(self):
        self.violated(interleaved_writers(witness("a1 a3")), "line 2")

    def test_a_hole_in_the_file(self):
        self.violated(interleaved_writers(["\0" * 18 + "aaaaaaaa 00000001"]), "damaged")

    def test_a_retried_line_is_not_a_second_writer(self):
        self.held(interleaved_writers(witness("a1 a2 a2 a3")))

    def test_an_empty_history_proves_nothing(self):
        self.violated(missing_evidence([], [], []), "no fault")
        self.violated(missing_evidence([FAULT], FAILOVER, witness("a1")), "only 1 witnesses")
        remote = writes("old", 9, client="m2")
        self.violated(missing_evidence([FAULT], remote, witness("a1 b1")), "no client on the machine")


if __name__ == "__main__":
    unittest.main()
