#!/bin/bash
# Runs one job's share of a hunt. action.yml describes the variables. The exit status is that of `relive hunt`.
set -euf -o pipefail

if [[ ! "$SEED $SHARD" =~ ^[0-9]+\ [0-9]+$ ]]; then
    echo "hunt: the inputs seed and shard must be numbers" >&2
    exit 125
fi
work=$(mktemp -d "$RUNNER_TEMP/relive.XXXXXX")
results=$work/results
mkdir "$results"
echo "folder=$results" >>"$GITHUB_OUTPUT"

# No hunt makes a billion runs, so no two jobs share a seed.
words=(--why --json --time "$TIME" --seed $((10#$SEED + 10#$SHARD * 1000000000)) -o "$work/failure")
if [ -n "$CPU" ]; then words+=(--cpu "$CPU"); fi
for pattern in $REDACT; do words+=(--redact-env "$pattern"); done
# The workflow's author writes both, with the quoting of a shell.
eval "words+=($OPTIONS -- $COMMAND)"

# The program must not take them for its own settings.
export -n COMMAND TIME OPTIONS SEED SHARD CPU REDACT
status=0
relive hunt "${words[@]}" >"$results/result.json" 2>"$results/report.txt" || status=$?
if [ $status = 66 ]; then
    # The report is worth keeping even if packing fails, and then says why.
    relive pack "$work/failure" -o "$results/failure.relive" 2>>"$results/report.txt" || true
fi

# The report has the program's output, which must be neither a command to the runner nor Markdown.
token=$(cat /proc/sys/kernel/random/uuid)
echo "::stop-commands::$token"
cat "$results/report.txt"
printf '\n::%s::\n' "$token"
{
    printf '### relive hunt, shard %s\n\n' "$SHARD"
    tail -c 100000 "$results/report.txt" | tr '\r' '\n' | sed 's/^/    /'
} >>"$GITHUB_STEP_SUMMARY"
exit $status
