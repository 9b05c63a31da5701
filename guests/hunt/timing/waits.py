"""Tests that wait wrongly or rely on the clock. The first argument selects one, and with a second one it is correct."""

import sys
import threading
import time

IS_FIXED = len(sys.argv) > 2


def test_sleep():
    results = []
    worker = threading.Thread(target=lambda: results.append(1))
    worker.start()
    if IS_FIXED:
        worker.join()
    time.sleep(0.002 if IS_FIXED else 0.2)  # <sleep>
    assert results


def test_asyncio():
    import asyncio

    asyncio.run(
        asyncio.wait_for(asyncio.to_thread(time.sleep, 0.002), 30 if IS_FIXED else 0.3)
    )


def test_stamp():
    milliseconds = time.time_ns() // 1_000_000 % 1000  # <stamp>
    assert len(f"{milliseconds:03}" if IS_FIXED else str(milliseconds)) == 3


globals()["test_" + sys.argv[1]]()
