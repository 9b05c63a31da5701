"""One thread has a native mutex and needs the interpreter lock, which the other keeps while it waits for that mutex."""

import ctypes
import threading

mutex = ctypes.create_string_buffer(64)
is_held = threading.Event()
releasing, keeping = ctypes.CDLL(None), ctypes.PyDLL(None)


def hold() -> None:
    releasing.pthread_mutex_lock(mutex)
    is_held.set()
    while True:
        releasing.usleep(1000)


threading.Thread(target=hold).start()
is_held.wait()
keeping.pthread_mutex_lock(mutex)  # guilty
