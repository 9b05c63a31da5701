#!/bin/sh
# Records the trace of the library level that is kept in library16/, its output and its dump. Needs root.
# PROGRAM is the test binary of crates/cli/tests/library, of the same commit as RELIVE.
# The working folder is removed afterwards, so that a replay
# runs in the current one.
# usage: record_library.sh RELIVE PROGRAM NAME
set -eu
here=$(cd "$(dirname "$0")" && pwd)
root=$here/../../../../..
mkdir /tmp/library-demo
cd /tmp/library-demo
cc -pthread -I "$root/crates/sync/include" -o objects "$root/guests/library/objects.c"
ln -s "$2" program
cp "$here/$3.sh" run.sh
unshare -n -u sh -c 'ip link set lo up; hostname demo; exec "$@"' sh \
    env -i PATH=/usr/bin:/bin RELIVE_PROGRAM=lab "$1" record --level library -o "$here/$3" -- sh run.sh >"$here/$3.stdout"
"$1" dump "$here/$3" >"$here/$3.txt"
rm -r /tmp/library-demo
