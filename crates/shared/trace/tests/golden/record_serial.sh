#!/bin/sh
# Records v1.c as kept in v16/ to v21/ and default21/. The schedule is adversarial, so that it has preemptions.
# usage: record_serial.sh RELIVE NAME [FLAG]. With the compiler flag -static, it made syscall17/.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
mkdir -p /tmp/demo
gcc -g -O1 -pthread ${3-} -o /tmp/demo/v1 "$here/v1.c"
cd /tmp/demo
unshare -u sh -c 'hostname demo; exec "$@"' sh \
    env -i PATH=/usr/bin:/bin HOME=/tmp/demo "$1" record --chaos --seed 1 -o "$here/$2" -- ./v1 || test $? = 5
# The copies of the binaries stay out of git.
rm -f "$here/$2"/*kept-*
