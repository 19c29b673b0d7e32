# For .github/workflows/. Installs from a team server and publishes to it, without a stored secret
# and without dpip. Set SERVER and SERVER_HOST, and add the rules of docs/manual/signing-in.md#ci-without-stored-secrets.
# poetry also needs a plugin: see docs/manual/ci.md#a-job-without-dpip.
# Its commands are tested with an imitation of GitHub's ID tokens; untried on GitHub.
name: test and publish
on: push
permissions:
  contents: read
  id-token: write
env:
  SERVER: https://packages.example:4748
  SERVER_HOST: packages.example
defaults:
  run:
    shell: bash
jobs:
  test:
    runs-on: ubuntu-latest # or a runner in your network, if only that reaches the server
    steps:
      - uses: actions/checkout@v5
      - uses: astral-sh/setup-uv@v7
        with:
          enable-cache: false # uv would install a blocked release from its cache
      - &use-server
        name: Use the team server
        run: |
          field() { python3 -c 'import json, sys; r = json.load(sys.stdin); print(r.get(sys.argv[1]) or sys.exit(r))' "$1"; }
          id_token=$(curl -sS -H "Authorization: Bearer $ACTIONS_ID_TOKEN_REQUEST_TOKEN" \
            "$ACTIONS_ID_TOKEN_REQUEST_URL&audience=$SERVER_HOST" | field value)
          token=$(echo "{\"token\": \"$id_token\"}" | curl -sS -d @- "$SERVER/_/oidc/join" | field token)
          echo "::add-mask::$token"
          config="$RUNNER_TEMP/team"
          curl -fsS --create-dirs "$SERVER/uv.toml" -o "$config/uv/uv.toml"
          curl -fsS "$SERVER/uv.sh" -o "$config/uv.sh"
          echo 'required-version = ">=0.13.13"' >> "$config/uv/uv.toml"
          echo "machine $SERVER_HOST login __token__ password $token" > "$config/netrc"
          # By BASH_ENV, each later step reads uv.sh first.
          cat >> "$GITHUB_ENV" <<END
          BASH_ENV=$config/uv.sh
          NETRC=$config/netrc
          PIP_INDEX_URL=$SERVER/simple/
          POETRY_CACHE_DIR=$config/poetry-cache
          POETRY_PYPI_MIRROR_URL=$SERVER/simple/
          UV_CACHE_DIR=$config/cache
          XDG_CONFIG_DIRS=$config
          END
      - run: uv sync --locked
      - run: .venv/bin/python -m unittest
  publish:
    if: startsWith(github.ref, 'refs/tags/v')
    needs: test
    runs-on: ubuntu-latest
    environment: release # may upload; in the repository's settings, allow it only for these tags
    steps:
      - uses: actions/checkout@v5
      - uses: astral-sh/setup-uv@v7
        with:
          enable-cache: false
      - *use-server
      - run: uv build
      - run: uv publish --publish-url "$SERVER/legacy/"
