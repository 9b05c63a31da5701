#!/bin/bash
# Runs a suite once, and packs and explains the traces of its failed tests. The exit status is that of the command.
set -eu -o pipefail

command=$RELIVE_HUNT_COMMAND
if [[ ! $command =~ [^[:space:]] ]]; then
    echo "keep-failed: the input command must not be empty" >&2
    exit 125
fi
work=$(mktemp -d "$RUNNER_TEMP/relive.XXXXXX")
mkdir "$work/results" "$work/traces" "$work/numbered" "$work/bin"
echo "${RELIVE_HUNT_KEEP:-}" >"$work/keep"
# If the job is cancelled, as at its time limit, a later step finds the traces through this link.
ln -sfn "$work" "$RUNNER_TEMP/relive-unpacked"

words=("$(command -v relive)" record --keep-failed)
if [ -n "$RELIVE_HUNT_CPU" ]; then words+=(--cpu "$RELIVE_HUNT_CPU"); fi
set -f
# The workflow's author writes the options, with the quoting of a shell.
eval "words+=($RELIVE_HUNT_OPTIONS"$'\n)'
set +f
unset "${!RELIVE_HUNT_@}"

# Each runner splits a wrapper's words in its own way, so the wrapper is one file.
export RELIVE_WRAPPER=$work/bin/relive-wrapper
printf '#!/bin/bash\nRELIVE_TRACE_DIR=%q exec %s -- "$@"\n' "$work/traces" "${words[*]@Q}" >"$RELIVE_WRAPPER"
chmod +x "$RELIVE_WRAPPER"
# Cargo and Go would split its path at a blank.
if [[ $work == *[[:space:]]* ]]; then
    PATH=$PATH:$work/bin
    RELIVE_WRAPPER=relive-wrapper
fi
export CARGO_TARGET_X86_64_UNKNOWN_LINUX_GNU_RUNNER=${CARGO_TARGET_X86_64_UNKNOWN_LINUX_GNU_RUNNER:-$RELIVE_WRAPPER}

status=0
bash -e -o pipefail -c "$command" || status=$?

bash "$(dirname "${BASH_SOURCE[0]}")/pack.sh" "$work"
rm "$RUNNER_TEMP/relive-unpacked"
exit $status
