"""Two threads take two locks in opposite orders. With "fixed" the orders are the same."""

import sys
import threading
import time

config, output = threading.Lock(), threading.Lock()


def both(first: threading.Lock, second: threading.Lock) -> None:
    with first:
        time.sleep(0)
        with second:  # guilty
            pass


writer = threading.Thread(
    target=both, args=(config, output) if sys.argv[1:] else (output, config)
)
writer.start()
both(config, output)
writer.join()
