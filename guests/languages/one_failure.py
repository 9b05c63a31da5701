"""Tests for unittest, of which several raise exceptions and one fails."""

import unittest


class Sums(unittest.TestCase):
    @unittest.expectedFailure
    def test_a_expected(self):
        raise KeyError("harmless")

    def test_b_skipped(self):
        self.skipTest("harmless")

    def test_c_nested(self):
        unittest.FunctionTestCase(lambda: {}["harmless"]).run(unittest.TestResult())

    def test_d_fails(self):
        self.assertEqual(1 + 2, 4)  # fails

    def test_e_caught(self):
        with self.assertRaises(KeyError):
            raise KeyError("harmless")


if __name__ == "__main__":
    unittest.main()
