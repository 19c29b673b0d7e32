# For .github/workflows/. Set the variable TOOL_REPOSITORY to the git URL of dpip.
# Checked against the workflow schema; untried on GitHub.
name: test
on: [push, pull_request]
permissions:
  contents: read
jobs:
  test:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v5
      - uses: actions/cache@v4
        with:
          path: ~/dpip-cache.tar
          key: dpip-${{ runner.os }}-${{ hashFiles('requirements.txt') }}
          restore-keys: dpip-${{ runner.os }}-
      - name: Install dpip
        env:
          REPOSITORY: ${{ vars.TOOL_REPOSITORY }}
        run: |
          git clone --depth 1 "$REPOSITORY" "$RUNNER_TEMP/dpip"
          pipx install "$RUNNER_TEMP/dpip"
      - name: Install dependencies
        run: |
          if [ -f ~/dpip-cache.tar ]; then dpip node restore ~/dpip-cache.tar; fi
          python3 -m venv .venv
          dpip install -r requirements.txt
          dpip node backup --packages-only ~/dpip-cache.tar
      - run: .venv/bin/python -m unittest
