"""A reader looks a key up twice, and another thread may evict it in between. With "fixed" it looks it up once."""

import os
import sys
import threading

cache = {"home": "/"}


def evict() -> None:
    os.stat("/")
    cache.pop("home")  # guilty


def read() -> str | None:
    if "home" in cache:
        os.stat("/")
        return cache.get("home") if sys.argv[1:] else cache["home"]  # guilty
    return None


cleaner = threading.Thread(target=evict)
cleaner.start()
read()
cleaner.join()
