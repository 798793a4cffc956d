import unittest

from compare import failures


class Limits(unittest.TestCase):
    def test_only_a_clear_rise_fails(self):
        for rounds, highest in [([100, 100], 105), ([90, 100], 120)]:
            self.assertEqual(failures({"puts": rounds}, {"puts": [1, highest, 999]}), [])
            self.assertIn("puts rose", failures({"puts": rounds}, {"puts": [highest + 1]})[0])

    def test_a_renamed_figure_fails(self):
        found = failures({"old": [1]}, {"new": [1]})
        self.assertEqual(found, ["new has no recorded count", "old was not measured"])


if __name__ == "__main__":
    unittest.main()
