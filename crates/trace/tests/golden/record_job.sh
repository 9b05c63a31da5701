#!/bin/sh
# Records the order trace of an MPI job, as kept in job15/, and the job's output. Needs MPICH and root.
# The job gets an empty environment, the host name "demo", and a network with loopback only.
# usage: record_job.sh RELIVE NAME
set -eu
here=$(cd "$(dirname "$0")" && pwd)
mkdir -p /tmp/demo
mpicc.mpich -g -O1 -pthread -o /tmp/demo/completions "$here/../../../../guests/mpi/completions.c"
cd /tmp/demo
unshare -n -u sh -c 'ip link set lo up; hostname demo; exec "$@"' sh \
    env -i PATH=/usr/bin:/bin HOME=/tmp/demo "$1" record -o "$here/$2" -- mpiexec.mpich -n 3 ./completions \
    >"$here/$2.stdout"
