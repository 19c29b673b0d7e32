"""Gives uv and poetry, when run without dpip, the credentials for a team's private packages.

A member of a team has a node on their own machine, and has joined the team's server with an
invitation. A project names the team server by its URL, so that its lock file works for everybody. A
uv that uses the member's node never contacts that server itself (`proxied_index`). But poetry does,
and so does any uv that cannot use a proxy index. So `dpip setup` writes the invitation's token,
which allows only reading, into their configuration files.

For uv, the token goes into the URL of an index with `explicit = true`. All versions of uv send the
credentials in the URL of any configured index to that host and port, and use an explicit index for
nothing else. The alternatives do not work: uv's store of credentials takes only HTTPS; `.netrc`
matches by host alone, so git and pip would send the token to other servers on that host; and
`UV_INDEX_TEAM_PASSWORD` goes to whatever index a cloned project calls "team".

poetry finds a password by the name of a source, which a cloned project chooses together with the
URL. So its entries get a name that nobody can guess. A project need not know that name: poetry also
uses the password of any configured repository on the same host and port.

Neither tool keeps the token from every hostile project, because both let a project change their
settings. docs/reference/teams.md lists what remains.
"""

from __future__ import annotations

import hashlib
import json
from typing import TYPE_CHECKING

from dpip.base.files.config_lines import add_more, append, restore
from dpip.base.system.places import uv_configuration
from dpip.client.setup.setup import (
    ConfigChange,
    can_each_uv_read_indexes,
    poetry_file,
    read,
    toml_change,
)
from dpip.ipc.owner import with_token
from dpip.projects.uv import SETUP_INDEX_PREFIX

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping
    from pathlib import Path

    from dpip.base.http.invitation import Invitation

# The `ConfigChange.tool` of a change that adds only credentials, to a tool that is not set up.
# These values appear in `--json` output, so they keep their wording.
UV_CREDENTIALS = "uv's login"
POETRY_CREDENTIALS = "poetry's login"


def credentials_url(team: Invitation) -> str:
    """Return the URL of the team's private index, with the token."""
    return with_token(team.private_url, team.token)


def proxied_index(team: Invitation) -> dict[str, str]:
    """Return the team's entry for the `indexes` of `setup.changes`: {index URL: files URL}."""
    return {credentials_url(team): f"{team.url}/files/"}


def with_credentials(
    planned: Iterable[ConfigChange], team: Invitation, environ: Mapping[str, str]
) -> list[ConfigChange]:
    """Return the planned changes for the scope "user", with the team's credentials added."""
    changes = list(planned)

    # A uv that cannot be set up for the node contacts the team server, and so needs the token.
    uv_path = uv_configuration("user", environ)
    is_uv_left_out = all(change.path != uv_path for change in changes)
    if is_uv_left_out and _is_file_or_missing(uv_path):
        text = read(uv_path)
        # An old uv would fail on the index with the token. But an earlier token is always replaced.
        is_wanted = restore(text) != text or can_each_uv_read_indexes(environ)
        # What an earlier setup has written for this token still works.
        if is_wanted and credentials_url(team) not in text:
            changes.append(ConfigChange(UV_CREDENTIALS, uv_path, text=restore(text)))
    changes = [
        _with_uv_token(change, team) if change.path == uv_path else change for change in changes
    ]

    # A poetry without the plugin for mirrors cannot use the member's node, but needs the token too.
    poetry_path = poetry_file(environ)
    is_poetry_left_out = any(change.tool == "poetry" and change.path is None for change in changes)
    if is_poetry_left_out and _is_file_or_missing(poetry_path):
        text = restore(read(poetry_path))
        changes.append(ConfigChange(POETRY_CREDENTIALS, poetry_path, text=text))
    return [
        _with_poetry_token(change, team)
        if change.tool in {"poetry", POETRY_CREDENTIALS}
        else change
        for change in changes
    ]


def _is_file_or_missing(path: Path) -> bool:
    return path.is_file() or not path.exists()


def _with_uv_token(change: ConfigChange, team: Invitation) -> ConfigChange:
    if credentials_url(team) in change.text:
        return change  # The settings for the proxy index name the team's index already.
    row = {"name": f"{SETUP_INDEX_PREFIX}-team", "url": credentials_url(team), "explicit": True}
    lines = ["[[index]]", *(f"{key} = {json.dumps(value)}" for key, value in row.items())]
    return _with_text_if_valid(change, append(change.text, lines))


def _with_poetry_token(change: ConfigChange, team: Invitation) -> ConfigChange:
    if change.path is None:
        return change
    # poetry takes the credentials of the first repository that has the same URL as a source.
    secret_name = _name_for_poetry(team)
    urls = {secret_name: team.private_url, f"{secret_name}-simple": team.index_url}
    values = {}
    for name, url in urls.items():
        values[f"repositories.{name}.url"] = url
        values[f"http-basic.{name}.username"] = "__token__"
        values[f"http-basic.{name}.password"] = team.token
    quoted = {key: json.dumps(value) for key, value in values.items()}
    return _with_text_if_valid(change, add_more(change.text, "", quoted))


def _name_for_poetry(team: Invitation) -> str:
    """Return a name that only a holder of the token can know. It is the same at each setup."""
    # With a prefix, so that it differs from the hash by which the server knows the token.
    digest = hashlib.sha256(f"name for poetry: {team.token}".encode()).hexdigest()
    return f"dpip-{digest[:32]}"


def _with_text_if_valid(change: ConfigChange, text: str) -> ConfigChange:
    assert change.path is not None
    reason = f"the team's credentials do not fit into {change.path}; use `dpip run`"
    return toml_change(change.tool, change.path, text, reason)
