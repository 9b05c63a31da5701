#!/bin/bash
# Packs and explains the traces that keep-failed.sh has left in the folder $1. It skips those that are done. $2 limits the
# time for each explanation.
set -eu -o pipefail

# A broken build fails all tests, and GitHub limits a summary to 1 MiB.
TRACES_MAX=10
REPORT_BYTES=20000

work=$1
count=0
for trace in "$work"/traces/*; do
    if [ -L "$trace" ] || [ ! -d "$trace" ] || ((++count > TRACES_MAX)); then continue; fi
    result=$work/results/${trace##*/}
    if [ -e "$result.txt" ]; then continue; fi
    # Each of these says why if it fails, and the other is still worth having. A cancelled job has little time left, so the
    # pack comes first.
    {
        echo "${trace##*/}"
        if [ -e "$trace/job.json" ]; then
            for rank in "$trace"/rank-*; do
                relive pack --quiet --rank "${rank##*-}" "$trace" -o "$result-${rank##*/}.relive" || true
            done
        else
            relive pack --quiet "$trace" -o "$result.relive" || true
        fi
        timeout --verbose --kill-after 10s "${2:-2m}" relive why --short "$trace" || true
    } >"$result.txt" 2>&1
    # The report has text of the program, which must not be Markdown.
    {
        printf '\n### relive: failed test %s\n\n' "$count"
        head -c $REPORT_BYTES "$result.txt" | tr '\r' '\n' | sed 's/^/    /'
    } >>"$GITHUB_STEP_SUMMARY"
done
if ((count > TRACES_MAX)); then
    printf '\nrelive left out %s more failed tests.\n' $((count - TRACES_MAX)) >>"$GITHUB_STEP_SUMMARY"
fi
if ((count > 0)); then
    printf 'kept=%s\nfolder=%s\nname=relive-%s-%s\n' $count "$work/results" "${GITHUB_JOB:-job}" "${work##*.}" >>"$GITHUB_OUTPUT"
fi
