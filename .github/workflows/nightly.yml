# The full level of tests, each night. Checked by actionlint; untried on GitHub.
# See docs/development/tests.md.
name: nightly
on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
permissions:
  contents: read
defaults:
  run:
    shell: bash
jobs:
  plan:
    runs-on: ubuntu-latest
    timeout-minutes: 5
    outputs:
      names: ${{ steps.list.outputs.names }}
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: List the steps of the full level, each of which gets a job
        id: list
        run: |
          names=$(.ci/run full --list | jq --raw-input --null-input --compact-output '[inputs]')
          echo "names=$names" >> "$GITHUB_OUTPUT"
  tests:
    needs: plan
    strategy:
      fail-fast: false
      matrix:
        # `newest` takes the newest releases, also beyond the upper bounds in pyproject.toml.
        level: [full, newest]
        step: ${{ fromJSON(needs.plan.outputs.names) }}
    runs-on: ubuntu-latest
    timeout-minutes: 90
    # The scripts in .ci/peers install Debian's packages, and tests make namespaces and mounts.
    container:
      image: python:3.11-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
          fetch-depth: 0 # tests/servers/test_upgrading.py runs an earlier commit
      - uses: mamba-org/setup-micromamba@v2
        with:
          environment-name: tools
          create-args: --channel conda-forge nodejs
          init-shell: none
      - name: Run the step, each night with another seed, and with the other main Python
        env:
          LEVEL: ${{ matrix.level }}
          STEP: ${{ matrix.step }}
        run: |
          git config --global --add safe.directory "$PWD"
          make test-data
          if [ $((GITHUB_RUN_NUMBER % 2)) = 1 ]; then export MAIN_PYTHON=oldest; fi
          PATH="$PATH:$MAMBA_ROOT_PREFIX/envs/tools/bin" SEED="$GITHUB_RUN_NUMBER" .ci/run "$LEVEL" "$STEP"
  oracle:
    # `dpip install` accepts pips that are newer than itself, so a difference must be found early.
    runs-on: ubuntu-latest
    timeout-minutes: 120
    container:
      image: python:3.11-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Compare dpip install with the newest pip, each night with other seeds
        run: |
          python -m venv /tmp/newest-pip
          /tmp/newest-pip/bin/python -m pip install --upgrade --pre pip
          make oracle COUNT=200 SEED="$((GITHUB_RUN_NUMBER * 200))" OPTIONS="--pips /tmp/newest-pip"
