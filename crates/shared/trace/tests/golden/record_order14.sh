#!/bin/sh
# Records order14.c with the relive of commit 714b8da, which is the argument. crates/cli/tests/cli/verdicts/released.rs replays it.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
mkdir /tmp/golden && cd /tmp/golden
gcc -g -O1 -pthread -o order14 "$here/order14.c"
env -i XDG_CACHE_HOME=/tmp/golden/cache "$1" record --order-only -o "$here/order14" ./order14 > "$here/order14.stdout" || true
rm -r /tmp/golden
