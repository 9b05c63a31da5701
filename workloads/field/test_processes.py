"""Tests that use multiprocessing: a forked pool, and shared memory in new programs."""

import math
import multiprocessing


def count(counter):
    for _ in range(200):
        with counter.get_lock():
            counter.value += 1


def test_pool():
    with multiprocessing.get_context("fork").Pool(2) as pool:
        assert sum(pool.imap_unordered(math.isqrt, range(100))) == 615


def test_shared_counter():
    context = multiprocessing.get_context("spawn")
    counter = context.Value("i", 0)
    workers = [context.Process(target=count, args=(counter,)) for _ in range(2)]
    for worker in workers:
        worker.start()
    for worker in workers:
        worker.join()
    assert counter.value == 400
