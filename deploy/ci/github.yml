# For .github/workflows/. Set the variables TOOL_REPOSITORY and TOOL_COMMIT to the git URL of dpip
# and the hash of a commit. Checked against the workflow schema; untried on GitHub.
name: test
on: [push, pull_request]
permissions:
  contents: read
jobs:
  test:
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@v5
      - uses: actions/setup-python@v6
        id: python
        with:
          python-version: "3.13"
      - name: Restore dpip
        id: tool
        uses: actions/cache@v4
        with:
          path: ~/dpip-tool
          key: tool-${{ runner.os }}-${{ runner.arch }}-${{ steps.python.outputs.python-version }}-${{ vars.TOOL_COMMIT }}
      - name: Build dpip, once for each of its commits
        if: steps.tool.outputs.cache-hit != 'true'
        env:
          REPOSITORY: ${{ vars.TOOL_REPOSITORY }}
          COMMIT: ${{ vars.TOOL_COMMIT }}
        run: |
          git clone --no-checkout "$REPOSITORY" "$RUNNER_TEMP/dpip"
          git -C "$RUNNER_TEMP/dpip" checkout --detach "${COMMIT:?}"
          python3 -m venv ~/dpip-tool
          ~/dpip-tool/bin/pip install "$RUNNER_TEMP/dpip"
      - name: Put dpip on PATH, without its Python and its pip
        run: |
          mkdir "$RUNNER_TEMP/bin"
          ln -s ~/dpip-tool/bin/dpip "$RUNNER_TEMP/bin"
          echo "$RUNNER_TEMP/bin" >> "$GITHUB_PATH"
      - name: Restore packages
        uses: actions/cache@v4
        with:
          path: ~/dpip-cache.tar
          key: dpip-${{ runner.os }}-${{ hashFiles('requirements.txt') }}
          restore-keys: dpip-${{ runner.os }}-
      - name: Install dependencies
        run: |
          if [ -f ~/dpip-cache.tar ]; then dpip node restore ~/dpip-cache.tar; fi
          python3 -m venv .venv
          dpip install -r requirements.txt
          dpip node backup --packages-only ~/dpip-cache.tar
      - run: .venv/bin/python -m unittest
