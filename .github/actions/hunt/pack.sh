#!/bin/bash
# Packs and explains the traces that keep-failed.sh has left in the folder $1. It skips those that are done. $2 limits the
# time for each explanation.
set -eu -o pipefail

# A broken build fails all tests, and GitHub limits a summary to 1 MiB.
TRACES_MAX=10
REPORT_BYTES=20000

work=$1
read -rd '' -a names <"$work/keep" || true
keep=("${names[@]/#/--keep=}")

# Each of these says why if it fails, and the other is still worth having. A cancelled job has little time left, so the
# pack comes first.
pack_and_explain() {
    local trace=$1 result=$2 time=$3 rank
    relive stats "$trace" | sed -n 's/^command  *//p' || true
    if [ -e "$trace/job.json" ]; then
        for rank in "$trace"/rank-*; do
            relive pack "${keep[@]}" --rank "${rank##*-}" "$trace" -o "$result-${rank##*/}.relive" 2>>"$trace.packed" || true
        done
    else
        relive pack "${keep[@]}" "$trace" -o "$result.relive" 2>"$trace.packed" || true
    fi
    timeout --verbose --kill-after 10s "$time" relive why --short "$trace" || true
    cat "$trace.packed"
}

# A trace is named after the words of its command, which may be secret. So it gets a number before any report names it.
count=$(find "$work/numbered" -maxdepth 1 -name '*.name' | wc -l)
for trace in "$work"/traces/*; do
    if [ -L "$trace" ] || [ ! -d "$trace" ]; then continue; fi
    count=$((count + 1))
    echo "${trace##*/}" >"$work/numbered/test-$count.name"
    mv "$trace" "$work/numbered/test-$count"
done
for ((number = 1; number <= count && number <= TRACES_MAX; number++)); do
    trace=$work/numbered/test-$number
    result=$work/results/test-$number
    if [ -e "$trace.done" ]; then continue; fi
    pack_and_explain "$trace" "$result" "${2:-2m}" >"$trace.txt" 2>&1
    if ! relive scrub "${keep[@]}" "$trace" <"$trace.txt" >"$result.txt"; then
        echo "relive: the report is left out, because its secrets could not be blanked" >"$result.txt"
    fi
    # The report has text of the program, which must not be Markdown.
    {
        printf '\n### relive: failed test %s\n\n' "$number"
        head -c $REPORT_BYTES "$result.txt" | tr '\r' '\n' | sed 's/^/    /'
    } >>"$GITHUB_STEP_SUMMARY"
    # The first line is the command. If nothing was blanked there, the files may have the test's name.
    if [ "$(head -n 1 "$trace.txt")" = "$(head -n 1 "$result.txt")" ]; then
        for file in "$result"[.-]*; do mv "$file" "$work/results/$(<"$trace.name")${file#"$result"}"; done
    fi
    touch "$trace.done"
done
if ((count > TRACES_MAX)); then
    printf '\nrelive left out %s more failed tests.\n' $((count - TRACES_MAX)) >>"$GITHUB_STEP_SUMMARY"
fi
if ((count > 0)); then
    printf 'kept=%s\nfolder=%s\nname=relive-%s-%s\n' "$count" "$work/results" "${GITHUB_JOB:-job}" "${work##*.}" >>"$GITHUB_OUTPUT"
fi
