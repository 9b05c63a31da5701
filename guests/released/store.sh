#!/bin/sh
# Lets a release record layout.c, and stores its traces in traces/FORMAT.tar.xz. Run it as root, once for each release.
# usage: store.sh RELIVE FORMAT LEVEL...
#
# traces/19-rust-1.100.tar.xz is from that release as Rust 1.100 builds it, whose programs get another heap.
#
# The traces are unpacked packs without their copies of glibc and libgcc. `cargo xtask setup` installs those very builds.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
conda=$here/../../target/stored-libc/conda
sysroot=$conda/x86_64-conda-linux-gnu/sysroot
mkdir /tmp/demo
trap 'rm -rf /tmp/demo' EXIT
cp "$1" /tmp/demo/relive
format=$2
shift 2
cd /tmp/demo
mkdir glibc stored
cp "$sysroot"/lib64/ld-linux-x86-64.so.2 "$sysroot"/lib64/lib[cm].so.6 "$conda"/lib/libgcc_s.so.1 glibc
# This glibc's `getrandom` uses the vDSO, which the release of format 14 cannot record.
sed 's/getrandom(\(.*\), 0)/getentropy(\1)/' "$here"/layout.c >layout.c
gcc -s -O1 -pthread -o layout layout.c -Wl,--dynamic-linker=/tmp/demo/glibc/ld-linux-x86-64.so.2 \
    -Wl,--disable-new-dtags,-rpath,/tmp/demo/glibc
# A replay checks these times.
touch -d @1000000000 layout glibc/*
echo 'a line of input' >input
for level; do
    case $level in sync | atomics) mode=$level ;; *) mode=race ;; esac
    unshare -u sh -c 'hostname demo; exec "$@"' sh env -i PATH=/usr/bin:/bin HOME=/tmp/demo \
        ./relive record --cpu x86-64-v3 --level "$level" -o "$level" ./layout input "$mode" </dev/null | cat >"stored/$level.stdout"
    grep -q ^digest "stored/$level.stdout"
    ./relive pack "$level" -o "$level.relive"
    ./relive unpack "$level.relive" "stored/$level"
    rm "stored/$level"/files/tmp/demo/glibc/*
done
tar -cJf "$here/traces/$format.tar.xz" -C stored .
