#!/bin/bash
# Runs one job's share of a hunt. action.yml describes the inputs. The exit status is that of `relive hunt`.
set -eu -o pipefail

# The action passes each input as RELIVE_HUNT_NAME. Another caller may leave out the prefix.
declare -A inputs
for input in COMMAND TIME OPTIONS SEED SHARD CPU; do
    variable=RELIVE_HUNT_$input
    if [[ ! -v $variable ]]; then variable=$input; fi
    inputs[$input]=${!variable}
    # The program must not take it for its own setting.
    unset "$variable"
done
read -rd '' -a names <<<"${RELIVE_HUNT_KEEP:-}" || true
keep=("${names[@]/#/--keep=}")
unset RELIVE_HUNT_KEEP
if [[ ! "${inputs[SEED]} ${inputs[SHARD]}" =~ ^[0-9]+\ [0-9]+$ || ! ${inputs[COMMAND]} =~ [^[:space:]] ]]; then
    echo "hunt: the inputs seed and shard must be numbers, and command must not be empty" >&2
    exit 125
fi
work=$(mktemp -d "$RUNNER_TEMP/relive.XXXXXX")
results=$work/results
mkdir "$results"
# The second upload of a name would fail, and lose its trace.
printf 'folder=%s\nname=relive-hunt-%s-%s\n' "$results" "${GITHUB_JOB:-job}" "${work##*.}" >>"$GITHUB_OUTPUT"

# No hunt makes a billion runs, so no two jobs share a seed.
words=(--why --json --time "${inputs[TIME]}" -o "$work/failure")
words+=(--seed $((10#${inputs[SEED]} + 10#${inputs[SHARD]} * 1000000000)))
if [ -n "${inputs[CPU]}" ]; then words+=(--cpu "${inputs[CPU]}"); fi
set -f
# The workflow's author writes the options and the command, with the quoting of a shell.
eval "words+=(${inputs[OPTIONS]}"$'\n)'
set +fu

# relive must see a lone program itself, to know an MPI launcher and to tell a missing file from a failed test.
is_lone_program() {
    local first line=${1//$'\\\n'/} operators=$'[\n;&|<>()`]'
    read -r first _ <<<"$line"
    [[ ! ${line%$'\n'} =~ $operators && $first != *=* && ! $(type -t -- "$first") =~ builtin|keyword|function ]]
}
# A command line is in every report, so one with a credential is left to the recorded shell.
has_no_credential() { [ "$(relive scrub --only-credentials <<<"$*")" = "$(cat <<<"$*")" ]; }
program=()
if is_lone_program "${inputs[COMMAND]}"; then eval "program=(${inputs[COMMAND]}"$'\n)'; fi
if ((${#program[@]} > 0)) && has_no_credential "${program[@]}"; then
    words+=(-- "${program[@]}")
else
    words+=(-- bash -e -o pipefail -c "${inputs[COMMAND]}")
fi

status=0
relive hunt "${words[@]}" >"$work/result.json" 2>"$work/report.txt" || status=$?
trace=()
if [ $status = 66 ]; then
    trace=("$work/failure")
    # A pack holds one rank of an MPI job: the one that failed, if the hunt names one.
    rank=()
    if [ -f "$work/failure/job.json" ]; then
        number=$(grep -m 1 -oP '"rank": *\K\d+' "$work/result.json" | head -n 1) || number=0
        rank=(--rank "$number")
    fi
    # The report is worth having even without a pack, and then says why there is none.
    relive pack "${keep[@]}" "${rank[@]}" "$work/failure" -o "$results/failure.relive" 2>>"$work/report.txt" || true
fi
# Blanking changes no length, so one replay serves both files.
length=$(wc -c <"$work/result.json")
if cat "$work/result.json" "$work/report.txt" | relive scrub "${keep[@]}" "${trace[@]}" >"$work/blanked"; then
    head -c "$length" "$work/blanked" >"$results/result.json"
    tail -c "+$((length + 1))" "$work/blanked" >"$results/report.txt"
else
    echo "relive: the report is left out, because its secrets could not be blanked" >"$results/report.txt"
fi

# The report has the program's output, which must be neither a command to the runner nor Markdown.
token=$(cat /proc/sys/kernel/random/uuid)
echo "::stop-commands::$token"
cat "$results/report.txt"
printf '\n::%s::\n' "$token"
{
    printf '### relive hunt, shard %s\n\n' "${inputs[SHARD]}"
    tail -c 100000 "$results/report.txt" | tr '\r' '\n' | sed 's/^/    /'
} >>"$GITHUB_STEP_SUMMARY"
exit $status
