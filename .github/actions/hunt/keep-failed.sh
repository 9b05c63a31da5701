#!/bin/bash
# Runs a suite once, and packs and explains the traces of its failed tests. The exit status is that of the command.
set -eu -o pipefail

# A broken build fails all tests, and GitHub limits a summary to 1 MiB.
TRACES_MAX=10
REPORT_BYTES=20000

command=$RELIVE_HUNT_COMMAND
if [[ ! $command =~ [^[:space:]] ]]; then
    echo "keep-failed: the input command must not be empty" >&2
    exit 125
fi
work=$(mktemp -d "$RUNNER_TEMP/relive.XXXXXX")
mkdir "$work/results" "$work/traces"

words=("$(command -v relive)" record --keep-failed)
if [ -n "$RELIVE_HUNT_CPU" ]; then words+=(--cpu "$RELIVE_HUNT_CPU"); fi
set -f
for pattern in $RELIVE_HUNT_REDACT; do words+=(--redact-env "$pattern"); done
# The workflow's author writes the options, with the quoting of a shell.
eval "words+=($RELIVE_HUNT_OPTIONS"$'\n)'
set +f
unset "${!RELIVE_HUNT_@}"

# Each runner splits a wrapper's words in its own way, so the wrapper is one file.
export RELIVE_WRAPPER=$work/wrapper
printf '#!/bin/bash\nRELIVE_TRACE_DIR=%q exec %s -- "$@"\n' "$work/traces" "${words[*]@Q}" >"$RELIVE_WRAPPER"
chmod +x "$RELIVE_WRAPPER"
export CARGO_TARGET_X86_64_UNKNOWN_LINUX_GNU_RUNNER=${CARGO_TARGET_X86_64_UNKNOWN_LINUX_GNU_RUNNER:-$RELIVE_WRAPPER}

status=0
bash -e -o pipefail -c "$command" || status=$?

count=0
for trace in "$work"/traces/*; do
    if [ -L "$trace" ] || [ ! -d "$trace" ] || ((++count > TRACES_MAX)); then continue; fi
    result=$work/results/${trace##*/}
    # Each of these says why if it fails, and the other is still worth having.
    {
        echo "${trace##*/}"
        timeout --verbose --kill-after 10s 2m relive why --short "$trace" || true
        if [ -e "$trace/job.json" ]; then
            for rank in "$trace"/rank-*; do
                relive pack --quiet --rank "${rank##*-}" "$trace" -o "$result-${rank##*/}.relive" || true
            done
        else
            relive pack --quiet "$trace" -o "$result.relive" || true
        fi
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
exit $status
