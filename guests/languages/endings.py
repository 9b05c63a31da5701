"""Fails in the way that its argument names. It logs harmless exceptions before and after that."""

import atexit
import os
import sys
import threading
import traceback


def harmless():
    try:
        {}["harmless"]
    except KeyError:
        traceback.print_exc()


def withdraw():
    raise ValueError("the balance is −3\nin the second line")  # raises


def group():
    try:
        withdraw()
    except ValueError as error:
        first = error
    try:
        os.stat("/missing")
    except OSError as error:
        raise ExceptionGroup("all", [ExceptionGroup("inner", [first]), error]) from None


def cause():
    try:
        withdraw()
    except ValueError as error:
        raise LookupError(-(2**40), None, [1.5, "a"]) from error  # wraps


def thread():
    worker = threading.Thread(target=withdraw)
    worker.start()
    worker.join()
    sys.exit(1)


def handler():
    try:
        withdraw()
    except ValueError:
        harmless()
        os._exit(1)


def status():
    sys.exit(1)  # exits


def rank():
    from mpi4py import MPI

    if MPI.COMM_WORLD.rank == 1:
        withdraw()
    MPI.COMM_WORLD.Barrier()


atexit.register(harmless)
harmless()
try:
    globals()[sys.argv[1]]()
finally:
    harmless()
