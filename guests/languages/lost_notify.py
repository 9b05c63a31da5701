"""A consumer checks for work before it takes the lock, and may miss the notification. With "fixed" it checks again."""

import os
import sys
import threading

work: list[int] = []
changed = threading.Condition()


def produce() -> None:
    os.stat("/")
    with changed:
        work.append(1)
        changed.notify()


producer = threading.Thread(target=produce)
producer.start()
if not work:
    os.stat("/")
    with changed:
        if not (sys.argv[1:] and work):
            changed.wait()  # guilty
producer.join()
