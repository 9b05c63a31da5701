#!/bin/sh
# Runs a shell command beside a Slurm cluster of one node, whose files are in the current folder.
# usage, as root in a network namespace of its own: slurm.sh COMMAND
set -eu
if [ $$ != 1 ]; then
    # The daemons end with this PID namespace.
    exec unshare --pid --fork --kill-child --mount-proc --uts "$0" "$@"
fi
hostname localhost
# Slurm resolves no name unless the machine has an address besides 127.0.0.1.
ip address replace 10.0.0.1/32 dev lo
here=$(mktemp -d "$PWD/slurm.XXXX")
export SLURM_CONF="$here/slurm.conf"
cat >"$SLURM_CONF" <<END
ClusterName=test
SlurmctldHost=localhost
AuthInfo=socket=$here/munge
StateSaveLocation=$here
SlurmdSpoolDir=$here
SlurmctldPidFile=$here/slurmctld.pid
SlurmdPidFile=$here/slurmd.pid
ProctrackType=proctrack/linuxproc
SlurmdParameters=config_overrides
NodeName=localhost CPUs=4 State=IDLE
PartitionName=all Nodes=localhost Default=YES
END
head -c 64 /dev/urandom >"$here/key"
munged --force --key-file="$here/key" --socket="$here/munge" --pid-file="$here/munged.pid" \
    --seed-file="$here/seed" --log-file="$here/munged.log" 2>/dev/null
slurmctld -D >"$here/slurmctld.log" 2>&1 &
slurmd -D >"$here/slurmd.log" 2>&1 &
until srun true 2>/dev/null </dev/null; do sleep 0.2; done
sh -c "$1"
