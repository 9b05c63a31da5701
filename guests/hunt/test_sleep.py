"""A test that sleeps where it should join."""

import threading
import time


def test_the_worker_is_done():
    for _ in range(50):
        results = []
        threading.Timer(0, results.append, [1]).start()
        time.sleep(0.005)
        assert results.copy() == [1]
