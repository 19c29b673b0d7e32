# The tests of a pull request, on all three systems with the oldest and the newest Python.
# Checked by actionlint; untried on GitHub. See docs/development/platforms.md.
name: test
on:
  pull_request:
  push:
    branches: [main]
permissions:
  contents: read
concurrency:
  group: test-${{ github.ref }}
  cancel-in-progress: true
defaults:
  run:
    shell: bash
jobs:
  lint:
    runs-on: ubuntu-latest
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.11"
      - run: make lint types types-platforms imports

  test:
    strategy:
      fail-fast: false
      matrix:
        os: [ubuntu-latest, macos-latest, windows-latest]
        python: ["3.11", "3.15"]
    runs-on: ${{ matrix.os }}
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: ${{ matrix.python }}
      - name: Install dpip with the locked dependencies, and uv
        run: |
          python -m pip install --no-deps --require-hashes --only-binary :all: \
            --requirement locks/dev.txt --requirement locks/peers/uv.txt
          python -m pip install --no-deps --no-build-isolation --config-settings editable_mode=compat --editable . --editable koinode
      - name: Test dpip in one process
        run: python -m pytest -n auto -q -m "not (process or full or long or outside)"
      - name: Test koinode
        working-directory: koinode
        run: python -m pytest -n auto -q -m "not full"
      - name: Test each feature with real processes
        run: |
          python -m pytest -n auto -q -m "process and not alone" tests/base/system
          python -m pytest -q -m alone tests/base/system
        env:
          DPIP_DISPOSABLE_ACCOUNT: "1"

  compare:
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
      - uses: mamba-org/setup-micromamba@v2
        with:
          environment-name: tools
          create-args: --channel conda-forge nodejs
          init-shell: none
      - name: Run the tests with processes, the attack tests and the parity scenarios
        run: |
          git config --global --add safe.directory "$PWD"
          PATH="$PATH:$MAMBA_ROOT_PREFIX/envs/tools/bin" .ci/run
