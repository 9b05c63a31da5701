"""Tests that use multiprocessing: a forked pool, and shared memory in new programs.

$SCALE multiplies their work.
"""

import math
import multiprocessing
import os

SCALE = int(os.environ.get("SCALE", "1"))


def count(counter):
    for _ in range(200 * SCALE):
        with counter.get_lock():
            counter.value += 1


def test_pool():
    with multiprocessing.get_context("fork").Pool(2) as pool:
        numbers = list(range(100)) * SCALE
        assert sum(pool.imap_unordered(math.isqrt, numbers)) == 615 * SCALE


def test_shared_counter():
    context = multiprocessing.get_context("spawn")
    counter = context.Value("i", 0)
    workers = [context.Process(target=count, args=(counter,)) for _ in range(2)]
    for worker in workers:
        worker.start()
    for worker in workers:
        worker.join()
    assert counter.value == 400 * SCALE
