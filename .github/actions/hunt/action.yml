name: relive hunt
description: Runs a test under adversarial schedules, and uploads the packed trace of a failure with its report.

inputs:
  command:
    description: The program and its arguments. A shell expands them, so put no untrusted text here.
    required: true
  time:
    description: How long each job hunts.
    default: 10m
  options:
    description: Further options of `relive hunt`, such as `--races --jobs 2`. A shell expands them too.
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
  redact:
    description: Patterns of the environment variables whose values stay out of the trace.
    default: "*TOKEN* *SECRET* *PASSWORD* *KEY*"
  name:
    description: The name of the artifact, to which the shard is appended.
    default: relive-hunt

runs:
  using: composite
  steps:
    - name: Build relive unless it is installed
      shell: bash
      run: command -v relive || cargo install --locked --path "$GITHUB_ACTION_PATH/../../../crates/cli"
    - id: hunt
      shell: bash
      run: bash "$GITHUB_ACTION_PATH/hunt.sh"
      env:
        COMMAND: ${{ inputs.command }}
        TIME: ${{ inputs.time }}
        OPTIONS: ${{ inputs.options }}
        SEED: ${{ inputs.seed }}
        SHARD: ${{ inputs.shard }}
        CPU: ${{ inputs.cpu }}
        REDACT: ${{ inputs.redact }}
    - if: failure() && steps.hunt.outputs.folder != ''
      uses: actions/upload-artifact@v4
      with:
        name: ${{ inputs.name }}-${{ inputs.shard }}
        path: ${{ steps.hunt.outputs.folder }}
