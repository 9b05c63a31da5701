#!/bin/sh
# Records the order trace of an MPI job, as kept in job16/ and job17/, and the job's output. Needs MPICH and root.
# The job gets an empty environment, the host name "demo", and a network with loopback only.
# usage: record_job.sh RELIVE NAME GUEST RANKS [COMPILER-OPTION]
#   job16: completions 3    job17: openmp 2 -fopenmp
set -eu
here=$(cd "$(dirname "$0")" && pwd)
mkdir -p /tmp/demo
mpicc.mpich -g -O1 -pthread ${5-} -o "/tmp/demo/$3" "$here/../../../../../guests/mpi/$3.c"
cd /tmp/demo
unshare -n -u sh -c 'ip link set lo up; hostname demo; exec "$@"' sh \
    env -i PATH=/usr/bin:/bin HOME=/tmp/demo "$1" record --order-only -o "$here/$2" -- mpiexec.mpich -n "$4" "./$3" \
    >"$here/$2.stdout"
