# One test runs, but unittest's summary has as many skipped tests as tests, because it counts the skipped class.
import unittest


class Gpu(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        raise unittest.SkipTest("no GPU")

    def test_gpu(self):
        pass


class Cpu(unittest.TestCase):
    def test_cpu(self):
        """With this text, the result is not on the line that has the test's name."""
