"""Two threads wait for each other's lock, until something breaks the cycle after $DELAY seconds: `broken_cycle.py HOW`.

The program prints a dot shortly before that wait.
"""

import os
import signal
import sys
import threading
import time

how, delay = sys.argv[1], int(os.environ["DELAY"])
first, second = threading.Lock(), threading.Lock()
both = threading.Barrier(2)


def take_both() -> None:
    with second:
        both.wait()
        with first:
            pass


def lend() -> None:
    time.sleep(delay)
    first.release()
    worker.join()
    first.acquire()


signal.signal(signal.SIGALRM, signal.default_int_handler)
if how == "alarm":
    signal.alarm(delay)
elif how == "process" and not os.fork():
    time.sleep(delay)
    os.kill(os.getppid(), signal.SIGINT)
    os._exit(0)
worker = threading.Thread(target=take_both)
lender = threading.Thread(target=lend)
worker.start()
try:
    with first:
        both.wait()
        if how == "lent":
            lender.start()
        os.write(1, b".")
        with second:  # waits
            lender.join()
except KeyboardInterrupt:
    pass
worker.join()
