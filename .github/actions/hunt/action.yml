name: relive hunt
description: Runs a test under adversarial schedules, or records a suite once, and uploads the packed trace of a failure with its report.

inputs:
  command:
    description: The test, as one or more lines for `bash -e -o pipefail`. Put no untrusted text here.
    required: true
  mode:
    description: "`hunt`, or `keep-failed` to run the command once and record each test that it starts through `$RELIVE_WRAPPER`."
    default: hunt
  time:
    description: How long each job hunts.
    default: 10m
  options:
    description: Further options of `relive hunt`, such as `--races --jobs 2`, or of `relive record`. A shell expands them.
    default: ""
  seed:
    description: The first seed of the first job.
    default: ${{ github.run_id }}
  shard:
    description: The job's number. Each number has seeds of its own.
    default: ${{ strategy.job-index || 0 }}
  cpu:
    description: The level of the processors on which the trace must replay. Leave it empty for the runner's own.
    default: x86-64-v3
  keep:
    description: Names or patterns for `relive pack --keep`, separated by blanks. These variables and files are uploaded as they are.
    default: ""
  name:
    description: The name of the artifact, to which the shard is appended. If that is taken, the artifact gets a unique name.
    default: relive-hunt

runs:
  using: composite
  steps:
    - name: Build relive unless it is installed
      shell: bash
      run: bash "$GITHUB_ACTION_PATH/install.sh"
    - id: hunt
      shell: bash
      run: |
        case $RELIVE_HUNT_MODE in
        hunt | keep-failed) env -u RELIVE_HUNT_MODE bash "$GITHUB_ACTION_PATH/$RELIVE_HUNT_MODE.sh" ;;
        *) echo "relive: the input mode must be hunt or keep-failed" >&2; exit 125 ;;
        esac
      # A step's variables override those of the job, so these have names that no test uses.
      env:
        RELIVE_HUNT_COMMAND: ${{ inputs.command }}
        RELIVE_HUNT_MODE: ${{ inputs.mode }}
        RELIVE_HUNT_TIME: ${{ inputs.time }}
        RELIVE_HUNT_OPTIONS: ${{ inputs.options }}
        RELIVE_HUNT_SEED: ${{ inputs.seed }}
        RELIVE_HUNT_SHARD: ${{ inputs.shard }}
        RELIVE_HUNT_CPU: ${{ inputs.cpu }}
        RELIVE_HUNT_KEEP: ${{ inputs.keep }}
    - id: cancelled
      # A suite that hangs until the job's time limit leaves the trace of the test that hangs.
      if: cancelled() && inputs.mode == 'keep-failed'
      shell: bash
      run: |
        link=$RUNNER_TEMP/relive-unpacked
        if [ -d "$link" ]; then bash "$GITHUB_ACTION_PATH/pack.sh" "$(readlink "$link")" 15s; fi
    - id: upload
      # A runner that tries a failed test again may pass.
      if: >-
        (failure() || steps.hunt.outputs.kept != '') && steps.hunt.outputs.folder != ''
        || cancelled() && steps.cancelled.outputs.folder != ''
      uses: actions/upload-artifact@v4
      # The upload fails if another job has used the name.
      continue-on-error: true
      with:
        name: ${{ inputs.name }}-${{ inputs.shard }}
        path: ${{ steps.cancelled.outputs.folder || steps.hunt.outputs.folder }}
    - if: always() && steps.upload.outcome == 'failure'
      uses: actions/upload-artifact@v4
      with:
        name: ${{ steps.cancelled.outputs.name || steps.hunt.outputs.name }}-${{ inputs.shard }}
        path: ${{ steps.cancelled.outputs.folder || steps.hunt.outputs.folder }}
