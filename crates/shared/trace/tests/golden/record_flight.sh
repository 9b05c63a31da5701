#!/bin/sh
# Records the end of guests/long/steps.c with two snapshots, as kept in flight18/. usage: record_flight.sh RELIVE NAME
set -eu
here=$(cd "$(dirname "$0")" && pwd)
mkdir -p /tmp/demo
musl-gcc -static -O1 -o /tmp/demo/steps "$here/../../../../../guests/long/steps.c"
cd /tmp/demo
touch stop
unshare -u sh -c 'hostname demo; exec "$@"' sh \
    env -i PATH=/usr/bin:/bin HOME=/tmp/demo "$1" record --keep-last 16ms -o "$here/$2" -- ./steps exit || test $? = 3
# The copies of the binaries stay out of git.
rm -f "$here/$2"/*kept-*
