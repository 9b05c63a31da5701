#!/bin/sh
# Runs a command on "alpha" (10.0.0.1), which a veth pair connects to "beta" (10.0.0.2).
# It must itself run in new network and UTS namespaces. Under the name "remote" it stands in for ssh.
set -e
if [ "$(basename "$0")" = remote ]; then
    while [ "${1#-}" != "$1" ]; do shift; done
    host=$1
    shift
    [ "$host" = 10.0.0.1 ] && exec sh -c "$*"
    exec nsenter --target "$BETA" --net --uts sh -c "$*"
fi
hostname alpha
unshare --net --uts sh -c 'hostname beta; exec sleep 600' >/dev/null 2>&1 &
export BETA=$!
trap 'kill $BETA' EXIT
until [ "$(nsenter --target $BETA --uts hostname)" = beta ]; do sleep 0.01; done
ip link add alpha0 type veth peer name beta0 netns $BETA
ip address add 10.0.0.1/24 dev alpha0
ip link set alpha0 up
nsenter --target $BETA --net sh -c 'ip link set lo up; ip address add 10.0.0.2/24 dev beta0; ip link set beta0 up'
ln -sf "$0" remote
"$@"
