"""The credentials with which plain uv and poetry read the private packages of a member's team.

A project names the team server by its URL, so that its lock file works for everybody. A uv that
uses the member's node never goes there (`proxied_index`). But poetry does, and so does any uv that
cannot use a proxy index. They get the token of the invitation, which can only read.

All versions of uv send the credentials in the URL of any configured index to that host and port,
and use an explicit index for nothing else. Other places do not serve: uv's store of credentials
takes only HTTPS; `.netrc` is by host alone, so git and pip would send the token to other servers
there; and `UV_INDEX_TEAM_PASSWORD` goes to whatever a cloned project calls "team".
"""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

from dpip.base.config_lines import add_more, append, restore
from dpip.base.system.places import uv_configuration
from dpip.client.command.project_indexes import PROXIED_INDEX
from dpip.client.setup.setup import ConfigChange, poetry_file, read, toml_change
from dpip.ipc.owner import with_token

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from dpip.base.invitation import Invitation

# These values appear in `--json` output, so they keep their wording.
UV_CREDENTIALS = "uv's login"
POETRY_CREDENTIALS = "poetry's login"


def credentials_url(team: Invitation) -> str:
    """Return the URL of the team's private index, with the token."""
    return with_token(team.private_url, team.token)


def proxied_index(team: Invitation) -> dict[str, str]:
    """Return the team's index as one of the `indexes` of `setup.changes`."""
    return {credentials_url(team): f"{team.url}/files/"}


def with_credentials(
    planned: Iterable[ConfigChange], team: Invitation, environ: Mapping[str, str]
) -> list[ConfigChange]:
    """Return the changes for a user's account, with the credentials for its team."""
    changes, path = list(planned), uv_configuration("user", environ)
    if all(each.path != path for each in changes) and (path.is_file() or not path.exists()):
        changes.append(ConfigChange(tool=UV_CREDENTIALS, path=path, text=restore(read(path))))
    changes = [_for_uv(each, team) if each.path == path else each for each in changes]
    # A poetry without the plugin for mirrors cannot use the member's node, but needs the token too.
    path = poetry_file(environ)
    is_left_out = any(each.tool == "poetry" and each.path is None for each in changes)
    if is_left_out and (path.is_file() or not path.exists()):
        changes.append(ConfigChange(tool=POETRY_CREDENTIALS, path=path, text=restore(read(path))))
    return [
        _for_poetry(each, team) if each.tool in {"poetry", POETRY_CREDENTIALS} else each
        for each in changes
    ]


def _for_uv(change: ConfigChange, team: Invitation) -> ConfigChange:
    if credentials_url(team) in change.text:
        return change
    row = {"name": f"{PROXIED_INDEX}-team", "url": credentials_url(team), "explicit": True}
    lines = ["[[index]]", *(f"{key} = {json.dumps(value)}" for key, value in row.items())]
    return _if_valid(change, append(change.text, lines))


def _for_poetry(change: ConfigChange, team: Invitation) -> ConfigChange:
    if change.path is None:
        return change
    # poetry takes the credentials of the first repository that has the same URL as a source.
    values = {}
    for name, url in {"dpip-team": team.private_url, "dpip-team-simple": team.index_url}.items():
        values[f"repositories.{name}.url"] = url
        values[f"http-basic.{name}.username"] = "__token__"
        values[f"http-basic.{name}.password"] = team.token
    quoted = {key: json.dumps(value) for key, value in values.items()}
    return _if_valid(change, add_more(change.text, "", quoted))


def _if_valid(change: ConfigChange, text: str) -> ConfigChange:
    assert change.path is not None
    reason = f"the team's credentials do not fit into {change.path}; use `dpip run`"
    return toml_change(change.tool, change.path, text, reason)
