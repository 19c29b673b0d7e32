# For .gitlab-ci.yml. Installs from a team server and publishes to it, without a stored secret and
# without dpip. Replace packages.example, also in PACKAGES_EXAMPLE_ID_TOKEN, by which name uv finds
# the token. Then add the rules of docs/manual/signing-in.md#ci-without-stored-secrets.
# poetry also needs a plugin: see docs/manual/ci.md#a-job-without-dpip.
# Its commands are tested with an imitation of GitLab's ID tokens; untried on GitLab.
variables:
  SERVER: https://packages.example:4748
  SERVER_HOST: packages.example
default:
  image: ghcr.io/astral-sh/uv:python3.13-trixie
  id_tokens:
    PACKAGES_EXAMPLE_ID_TOKEN:
      aud: packages.example
  before_script:
    - |
      set -e
      field() { python3 -c 'import json, sys; r = json.load(sys.stdin); print(r.get(sys.argv[1]) or sys.exit(r))' "$1"; }
      token=$(echo "{\"token\": \"$PACKAGES_EXAMPLE_ID_TOKEN\"}" | curl -sS -d @- "$SERVER/_/oidc/join" | field token)
      config=$(mktemp -d)
      curl -fsS --create-dirs "$SERVER/uv.toml" -o "$config/uv/uv.toml"
      curl -fsS "$SERVER/uv.sh" -o "$config/uv.sh"
      echo 'required-version = ">=0.13.13"' >> "$config/uv/uv.toml"
      echo "machine $SERVER_HOST login __token__ password $token" > "$config/netrc"
      . "$config/uv.sh"
      export PIP_INDEX_URL="$SERVER/simple/" NETRC="$config/netrc" XDG_CONFIG_DIRS="$config" UV_CACHE_DIR="$config/cache"
      export POETRY_PYPI_MIRROR_URL="$SERVER/simple/" POETRY_CACHE_DIR="$config/poetry-cache"
test:
  script:
    - uv sync --locked
    - .venv/bin/python -m unittest
publish:
  stage: deploy
  rules:
    - if: $CI_COMMIT_TAG
  environment: release # may upload; with ref_type=tag and ref_protected=true, only for a protected tag
  script:
    - uv build
    - uv publish --publish-url "$SERVER/legacy/"
