"""Decides what `dpip setup` changes: two settings of the home, and the files of tools and shells.

Tools know the node by its port. So the home gets a port of its own and keeps it, and its settings
name the upstream, because pip's configuration then names the node. `applying.py` makes the changes.
"""

from __future__ import annotations

import errno
import os
import socket
from dataclasses import dataclass
from hashlib import sha256
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

from dpip import settings
from dpip.base.http.addresses import admitted_networks, is_listed_address, is_loopback
from dpip.base.http.credentials import Credentials
from dpip.base.http.invitation import Invitation
from dpip.base.http.own_urls import SETUP_PREFIX, OwnUrls
from dpip.base.http.public_hosts import PublicHosts
from dpip.base.pip.indexes import pip_index, public_index_url
from dpip.base.pip.variables import user_environment
from dpip.base.system import uv_preview
from dpip.base.system.sockets import can_tell_users
from dpip.client.node.on_demand import is_known_to_others
from dpip.client.setup import setup, shell_files, team_credentials
from dpip.client.setup.setup import ConfigChange, UvConfigMethod, read
from dpip.home import Home, prepare
from dpip.ipc.owner import Owner, with_token
from dpip.ipc.process import read_record
from dpip.tools.uv import PROXY_VARIABLE

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

    from dpip.client.setup.record import SetupRecord
    from dpip.settings import Settings

FIRST_PORT, PORTS = 20000, 10000
"""Where the home's port is chosen: below the ports of outgoing connections."""


@dataclass(frozen=True)
class SetupPlan:
    """What `dpip setup` will write. `node_url` may have a token."""

    config: Settings
    own_settings: Mapping[str, Any]
    """The settings to save. `config` has them already."""
    scope: str
    node_url: str
    is_by_socket: bool
    """Whether the node is to recognize the user's own tools, which then have no token."""
    team: Invitation | None
    indexes: Mapping[str, str]
    uv_method: UvConfigMethod
    uv_variables: Mapping[str, str]
    why_uv_warns: str | None
    """Why uv will warn that proxy indexes are experimental; None if it will not."""
    tools: set[str]
    """The names of the package tools whose files change."""
    files: dict[Path, ConfigChange]
    skipped: list[ConfigChange]
    """What cannot be set up, with the reasons."""

    def has_secret(self, path: Path) -> bool:
        """Return whether only its owner may read one of the `files`."""
        text = self.files[path].text
        if self.team is not None and self.team.token in text:
            return True
        if "@" in self.node_url and self.node_url in text:
            return True
        # The check has the user's proxies, with their passwords.
        return self.scope == "user" and path.name == shell_files.CHECK_NAME


def make_plan(
    config: Settings, own: Mapping[str, Any], scope: str, uv_method: UvConfigMethod
) -> SetupPlan:
    """Work out the new text of each file of the package tools and of the shells."""
    # Tokens are this user's secrets, so they are written for no other scope. What DPIP_TEAM allows
    # ends with that variable: the next job on a runner may be a stranger's.
    has_tokens = scope == "user" and config.team == settings.saved(config.home).team
    node_url = _url(config)
    is_by_socket = has_tokens and _can_do_without_token(config, node_url)
    if has_tokens and not is_by_socket:
        prepare(config.home)  # The key of the token is kept there.
        node_url = with_token(node_url, Owner(config.home).reader_token())
    url = node_url + SETUP_PREFIX
    indexes = _public_hosts(config).indexes
    team = None
    if config.team and has_tokens:
        team = Invitation.parse(config.team)
        indexes = {**indexes, **team_credentials.proxied_index(team)}

    changes = list(setup.changes(scope, os.environ, url, indexes=indexes, uv_method=uv_method))
    if team is not None:
        changes = team_credentials.with_credentials(changes, team, os.environ)
    tools = {each.tool for each in changes if each.path}

    variables, uv_lines, why_uv_warns = {}, [], None
    if "uv" in tools and uv_method is not UvConfigMethod.FILE:
        variables = setup.uv_variables(url, indexes)
        preview_lines, why_uv_warns = _plan_preview_feature(uv_method)
        uv_lines = [*shell_files.script_lines(variables), *preview_lines]
    # The variables of an earlier setup name indexes in uv's file, so they last as long as that.
    if tools & {"uv", team_credentials.UV_CREDENTIALS} or not _has_uv_variables(scope):
        changes = [*changes, *setup.shell_changes(scope, os.environ, config, uv_lines, changes)]
    files = {each.path: each for each in changes if each.path}
    for path in files:
        # Here already, so that nothing is left half done.
        setup.refuse_link_of_other_user(path)
    return SetupPlan(
        config=config,
        own_settings=own,
        scope=scope,
        node_url=node_url,
        is_by_socket=is_by_socket,
        team=team,
        indexes=indexes,
        uv_method=uv_method,
        uv_variables=variables,
        why_uv_warns=why_uv_warns,
        tools=tools,
        files=files,
        skipped=[each for each in changes if not each.path],
    )


def _plan_preview_feature(uv_method: UvConfigMethod) -> tuple[list[str], str | None]:
    """Return the lines of dpip.sh about UV_PREVIEW_FEATURES, and any reason for leaving it out."""
    if uv_method is UvConfigMethod.COMPATIBLE:
        return [shell_files.COMPATIBLE_NOTE], "`--uv variables` ends this warning"
    if harm := setup.harm_of_preview_feature(os.environ):
        return [], f"with {uv_preview.VARIABLE}, which ends this warning, {harm}"
    return [*uv_preview.SCRIPT_LINES], None


def _has_uv_variables(scope: str) -> bool:
    """Return whether an earlier run has set up uv by variables, which a refusal must not undo."""
    return PROXY_VARIABLE in read(shell_files.script_path(scope, os.environ))


def _public_hosts(config: Settings) -> PublicHosts:
    """Return the hosts that the node relays: its own, and those of its team."""
    if not config.team:
        return PublicHosts(config.public_hosts)
    from dpip.store.databases import Databases  # noqa: PLC0415 - only members need it

    with Databases(config.home) as databases:
        return PublicHosts([*config.public_hosts, *databases.state.team_hosts()])


def _url(config: Settings) -> str:
    """Return the URL by which tools reach the home's node."""
    host = {"0.0.0.0": "127.0.0.1", "::": "::1"}.get(config.http_host, config.http_host)
    return config._replace(host=host).url


def _can_do_without_token(config: Settings, url: str) -> bool:
    """Return whether tools need none. pip-compile and pipenv would copy it into committed files."""
    host = urlsplit(url).hostname or ""
    is_admitted = is_listed_address(admitted_networks(config.private_readers), host)
    # Without a token, tools would send the credentials that netrc has for this host, and be
    # refused.
    return is_loopback(host) and is_admitted and not Credentials().find(url) and can_tell_users()


def own_settings(config: Settings, port: int | None, record: SetupRecord) -> dict[str, Any]:
    """Return the settings that the home needs: a port of its own, and the URL of its upstream."""
    configured = settings.from_file(Home(config.home).config)
    index_url = configured.get("index_url")
    if index_url and index_url == record.settings.get("index_url", [None])[-1]:
        # An earlier setup took this from pip. The user may have given pip another index since.
        of_pip = pip_index("", user_environment(os.environ))
        if of_pip and not OwnUrls(record.node).is_node(of_pip):
            index_url = of_pip
    return {
        "port": port or configured.get("port") or _first_port(config),
        "index_url": index_url
        or config.index_url
        or pip_index(config.url, os.environ, undo_setup=True)
        or public_index_url(),
    }


def _first_port(config: Settings) -> int:
    """Return the port for a home whose settings have none."""
    if not is_known_to_others(config.home):
        return _free_port(config.home)
    # Invitations and other machines name the port that it has now.
    node = read_record(config.home)
    return (node and urlsplit(node.url).port) or config.port or _free_port(config.home)


def _free_port(home: Path) -> int:
    """Return a free port, if possible always the same for a home."""
    first = int(sha256(os.fsencode(home.absolute())).hexdigest(), 16)
    ports = (FIRST_PORT + (first + number) % PORTS for number in range(PORTS))
    return next(port for port in ports if _is_free("127.0.0.1", port))


def _is_free(host: str, port: int) -> bool:
    try:
        family = socket.AF_INET6 if ":" in host else socket.AF_INET
        socket.create_server((host, port), family=family).close()
    except OSError as error:
        # The node reports any other error itself, such as an address that this machine lacks.
        return error.errno != errno.EADDRINUSE
    return True


def port_problem(config: Settings) -> str:
    """Return a message if another process than the home's node listens on its port; else ""."""
    if runs_on_port(config) or _is_free(config.http_host, config.port):
        return ""
    return f"another process listens on {config.http_host}:{config.port}"


def runs_on_port(config: Settings) -> bool:
    """Return whether the home's node runs on its port."""
    node = read_record(config.home)
    return node is not None and urlsplit(node.url).port == config.port
