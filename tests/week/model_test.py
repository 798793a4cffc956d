"""Tests of the parts that need no machines."""

import socket
import struct
import unittest
from unittest import mock

import database
import plan
import remedy
from lab import Failure, NotYet
from model import Backup, LostRows, Model, require
from steps import STEPS


class ModelTest(unittest.TestCase):
    def setUp(self) -> None:
        self.model = Model()
        self.model.acknowledge(1)
        self.model.backup = Backup("aa", self.model.rows())
        self.model.acknowledge(2)

    def test_unacknowledged_rows_may_exist(self) -> None:
        require(self.model.rows(), [1, 2, 3], "db")

    def test_missing_row_is_lost(self) -> None:
        self.assertRaises(LostRows, require, self.model.rows(), [1, 3], "db")

    def test_duplicate_key_fails(self) -> None:
        self.assertRaisesRegex(Failure, "duplicate", require, self.model.rows(), [1, 2, 2], "db")

    def test_destruction_excuses_nothing(self) -> None:
        self.model.destroyed = True
        self.assertEqual(self.model.rows(), {1, 2})

    def test_needless_remedy_excuses_nothing(self) -> None:
        self.model.remedied()
        self.assertEqual(self.model.rows(), {1, 2})

    def test_remedy_returns_to_backup_once(self) -> None:
        self.model.destroyed = True
        self.model.remedied()
        self.model.acknowledge(3)
        self.model.remedied()
        self.assertEqual(self.model.rows(), {1, 3})


class PlanTest(unittest.TestCase):
    plans = [plan.generate(seed, plan.DEFAULT_STEPS) for seed in plan.DEFAULT_SEEDS]

    def test_shorter_plan_is_a_prefix(self) -> None:
        self.assertEqual(plan.generate(1, 5).steps, self.plans[0].steps[:5])

    def test_defaults_have_every_step(self) -> None:
        self.assertEqual({step for one in self.plans for step in one.steps}, set(STEPS))

    def test_defaults_have_every_layout(self) -> None:
        self.assertEqual(len({(one.bind_mount, one.masters) for one in self.plans}), 4)

    def test_defaults_prune_a_stopped_volume(self) -> None:
        weeks = [" ".join(one.steps) for one in self.plans if not one.bind_mount]
        self.assertIn("stop prune start", "\n".join(weeks))


class PasswordTest(unittest.TestCase):
    def log_in(self, *replies: tuple[bytes, bytes]) -> bool:
        client, server = socket.socketpair()
        with server, mock.patch("socket.create_connection", return_value=client):
            for kind, body in ((b"R", database.PASSWORD_REQUEST), *replies):
                server.sendall(kind + struct.pack("!I", len(body) + 4) + body)
            accepted = database.accepts("db", "secret")
            self.assertIn(b"p\0\0\0\x0bsecret\0", server.recv(1024))
        return accepted

    def test_right_password(self) -> None:
        self.assertTrue(self.log_in((b"R", bytes(4)), (b"Z", b"I")))

    def test_wrong_password(self) -> None:
        self.assertFalse(self.log_in((b"E", b"C28P01\0")))

    def test_starting_database_is_no_refusal(self) -> None:
        self.assertRaises(NotYet, self.log_in, (b"E", b"C57P03\0"))


class RemedyTest(unittest.TestCase):
    def test_only_restores_are_run(self) -> None:
        message = "run `quorate volume accept-loss -n a b`, or `quorate volume restore -n a b`"
        self.assertEqual(remedy.restore_command(message), "volume restore -n a b")
        self.assertIsNone(remedy.restore_command("run `quorate volume restore -n a b --cancel`"))

    def test_last_backup_must_be_offered(self) -> None:
        message = "choose --backup aa (noon) of the earlier volume, or --backup bb (now) of the newer"
        self.assertEqual(remedy.backup_choice(message, "aa"), "--backup aa")
        self.assertRaises(Failure, remedy.backup_choice, message, "cc")
        self.assertIsNone(remedy.backup_choice("node m1 is not ready", "aa"))


if __name__ == "__main__":
    unittest.main()
