"""Threads that wait for each other as their arguments say; crates/cli/tests/cli/timeline/random.rs describes those."""

import os
import queue
import sys
import threading
import time

plan = sys.argv[1:]
locks = [threading.Lock() for _ in plan]
events = [threading.Event() for _ in plan]
queues: list[queue.SimpleQueue[None]] = [queue.SimpleQueue() for _ in plan]
ready = threading.Barrier(len(plan))


def act(action: str, target: int) -> None:
    ready.wait()
    os.write(1, b".")
    if action == "s":
        time.sleep(3600)
    elif action == "l":
        with locks[target]:
            pass
    elif action == "a":
        events[target].wait()
    elif action == "b":
        queues[target].get()
        queues[target].put(None)


def work(own: int) -> None:
    style, _, action, target = list(plan[own])
    if style == "h":
        locks[own].acquire()
        act(action, int(target))
    elif style == "p":
        locks[own].acquire()
        try:
            act(action, int(target))
        finally:
            locks[own].release()
    else:
        with locks[own]:
            act(action, int(target))
    for index, word in enumerate(plan):
        if word.startswith(f"h{own}"):
            locks[index].release()
    events[own].set()
    queues[own].put(None)
    os.write(1, b".")


for number in range(1, len(plan)):
    threading.Thread(target=work, args=(number,)).start()
work(0)
