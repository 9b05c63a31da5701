"""A worker of multiprocessing lets a C library spoil a value, and aborts over it."""

import ctypes
import multiprocessing


def work(count):
    library = ctypes.CDLL("./library.so")
    count.value += 1
    library.spoil()
    library.check()


worker = multiprocessing.Process(target=work, args=(multiprocessing.Value("i"),))
worker.start()
worker.join()
raise SystemExit(worker.exitcode)
