"""Two threads create an object unless it exists. With "fixed" they hold a lock meanwhile."""

import contextlib
import os
import sys
import threading

lock = threading.Lock() if sys.argv[1:] else contextlib.nullcontext()
instance: os.stat_result | None = None
seen: list[os.stat_result] = []


def connect() -> None:
    global instance
    with lock:
        if instance is None:  # guilty
            instance = os.stat("/")  # guilty
        seen.append(instance)


other = threading.Thread(target=connect)
other.start()
connect()
other.join()
assert seen[0] is seen[1]
