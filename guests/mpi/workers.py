"""A master and its workers in mpi4py, which loads the MPI library with dlopen.

Exercises wildcard receives of pickled objects, iprobe, an unseeded random
generator and the clock, all on one thread. Every line of output varies.
"""

import random
import time

from mpi4py import MPI

BURST = 12
world = MPI.COMM_WORLD
incoming = BURST * (world.size - 1)


def send_burst():
    for index in range(BURST):
        # The counter decides nothing but the length of the pause.
        fraction = time.perf_counter_ns() * 7919 % 2003 / 2003
        time.sleep(0.002 * fraction**2)
        tag = 1 + index % 3
        world.send({"rank": world.rank, "tag": tag, "filler": "x" * index}, 0, tag)


def receive(source=MPI.ANY_SOURCE, tag=MPI.ANY_TAG):
    status = MPI.Status()
    message = world.recv(source=source, tag=tag, status=status)
    if (message["rank"], message["tag"]) != (status.source, status.tag):
        world.Abort(99)
    return f"{status.source}.{status.tag}"


def poll_and_receive():
    status = MPI.Status()
    failures = 0
    while not world.iprobe(MPI.ANY_SOURCE, MPI.ANY_TAG, status):
        failures += 1
        time.sleep(0.00002)
    return f"f{failures} {receive(status.source, status.tag)}"


def main():
    for label, step in ("recv", receive), ("iprobe", poll_and_receive):
        if world.rank == 0:
            print(f"{label}:", *[step() for _ in range(incoming)], flush=True)
        else:
            send_burst()
        world.barrier()
    for label, value in ("random", random.random()), ("time", time.time()):
        values = world.gather(value)
        if world.rank == 0:
            print(f"{label}:", *values, flush=True)


if __name__ == "__main__":
    main()
