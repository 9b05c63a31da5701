"""Waits that are easily misjudged: `threads.py KIND`. The kind `queue` lasts for an hour, and prints a dot first."""

import os
import queue
import sys
import threading
import time

jobs: queue.SimpleQueue[int] = queue.SimpleQueue()
turn, other = threading.Lock(), threading.Lock()
both = threading.Barrier(2)


def consume() -> None:
    with turn:
        jobs.get()


def produce() -> None:
    time.sleep(3600)
    jobs.put(1)
    jobs.put(2)


def nest() -> None:
    with turn:
        consume()  # stuck


def cross(first: threading.Lock, second: threading.Lock) -> None:
    with first:
        both.wait()
        with second:  # crossed
            pass


if sys.argv[1] == "queue":
    try:
        # This leaves the queue's inner lock taken by the main thread.
        jobs.get(timeout=0.01)
    except queue.Empty:
        threading.Thread(target=produce).start()
    threading.Thread(target=consume).start()
    while not turn.locked():
        time.sleep(0.01)
    os.write(1, b".")
    consume()
else:
    if sys.argv[1] == "nests":
        worker = threading.Thread(target=nest, daemon=True)
    else:
        threading.Thread(target=cross, args=(turn, other), daemon=True).start()
        worker = threading.Thread(target=cross, args=(other, turn), daemon=True)
    worker.start()
    for _ in range(50):
        worker.join(0.01)
    sys.exit("gave up")
