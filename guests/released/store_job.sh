#!/bin/sh
# Lets a release record an MPI job with its default options, and explain a hunt. Stores the job's trace and program and the
# recipe in traces/FORMAT-job.tar.xz. Run it as root, once for each release, on Debian 12 with MPICH.
# usage: store_job.sh RELIVE FORMAT
set -eu
here=$(cd "$(dirname "$0")" && pwd)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cp "$1" "$work"/relive
cp "$here"/../demo/eviction.c "$work"
cd "$work"
mpicc.mpich -s -O1 -pthread -o guest "$here"/../athapascan/*.c
# A replay checks this time.
touch -d @1000000000 guest
# An order trace replays in the folder in which it was recorded, so the test mounts its own on /mnt too.
unshare --mount --net --uts env -i PATH=/usr/sbin:/usr/bin:/bin HOME=/mnt sh -ec '
    mount --bind . /mnt && cd /mnt && unset OLDPWD && hostname demo && ip link set lo up
    ./relive record -o job mpiexec.mpich -n 3 ./guest </dev/null | cat >job.stdout
    gcc -g -pthread -o eviction eviction.c
    ./relive hunt --why --seed 1 -o found ./eviction || cp found/recipe.json .'
# The copies of the system's libraries would take megabytes. The copy of the loader's cache stays.
rm -f job/rank-*/lib*.kept-* job/rank-*/ld-linux*.kept-* job/rank-*/copies.list
tar -cJf "$here/traces/$2-job.tar.xz" guest job job.stdout eviction.c recipe.json
