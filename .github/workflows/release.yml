# Publishes a tag by trusted publishing: the index trusts this workflow, and no secret is stored.
# Checked against the workflow schema; untried on GitHub. See docs/development/releasing.md.
name: release
on:
  push:
    tags: ["v*"]
permissions: {}
jobs:
  build:
    runs-on: ubuntu-latest
    permissions:
      contents: read
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: |
            3.15
            3.14
            3.13
            3.12
            3.11
      - run: make release
        env:
          INDEX: ${{ vars.DEFAULT_INDEX }}
      - name: Check that the tag names this version
        run: test -f "dist/dpip-${GITHUB_REF_NAME#v}.tar.gz"
      - uses: actions/upload-artifact@v4
        with:
          name: dist
          path: dist/

  # Only this job may publish, and it runs no code of the repository or its dependencies.
  publish:
    needs: build
    runs-on: ubuntu-latest
    environment: release
    permissions:
      id-token: write
    steps:
      - uses: actions/download-artifact@v5
        with:
          name: dist
          path: dist/
      - run: mkdir library && mv dist/koinode-* library/
      - name: Publish koinode
        uses: pypa/gh-action-pypi-publish@release/v1
        with:
          packages-dir: library/
          skip-existing: true
      - name: Publish dpip
        uses: pypa/gh-action-pypi-publish@release/v1
