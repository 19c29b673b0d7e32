"""Finds the indexes of all tools at once, and decides which index gets a login."""

from __future__ import annotations

import os
import shlex
from typing import TYPE_CHECKING

from dpip.base.files.upwards import upwards
from dpip.base.http.credentials import ANY_VARIABLE, KnownLogin, Login, from_keyring
from dpip.base.http.urls import (
    Origin,
    index_root,
    origin_of,
    split_credentials,
    without_credentials,
)
from dpip.projects.lookup import BY_NAME, PROJECT_TOOLS
from dpip.projects.model import (
    NamedIndex,
    name_in_variables,
)
from dpip.tools.files import (
    PROJECT_FILE,
    read_toml,
    why_not_understood,
)
from dpip.tools.uv_workspace import workspace_root

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping
    from pathlib import Path

    from dpip.projects.inputs import ProjectInputs


_FILES = tuple(dict.fromkeys(name for tool in PROJECT_TOOLS for name in tool.index_tables))


def project_indexes(folder: Path) -> list[NamedIndex]:
    """Return the indexes that the nearest project in or above a folder and its workspace name."""
    for parent in dict.fromkeys(path.parent for path in upwards(folder, *_FILES)):
        indexes = _indexes_in_folder(parent)
        if indexes or os.path.lexists(parent / PROJECT_FILE):
            root = workspace_root(parent.absolute())
            if root and root != parent.absolute():
                indexes += _indexes_in_folder(root)
            return indexes
    return []


def _indexes_in_folder(folder: Path) -> list[NamedIndex]:
    found: list[NamedIndex] = []
    for name in _FILES:
        document = read_toml(folder / name)
        for tool in PROJECT_TOOLS:
            found += tool.declared(folder / name, document)
    return [index for index in found if index.url]


def configured_indexes(folder: Path, environ: Mapping[str, str]) -> list[NamedIndex]:
    """Return the indexes in the variables and the settings of all tools."""
    return [index for tool in PROJECT_TOOLS for index in tool.configured(folder, environ)]


def credentials_of(index: NamedIndex, environ: Mapping[str, str]) -> tuple[str, str] | None:
    """Return the user name and password that the user has set for the name of an index.

    If the user's own settings of that tool have an index of that name, they are only for the host
    of that one. Otherwise any cloned project could get them by using the same name. The tools do
    not check this. A login that a tool has stored is there for every command, and so always needs
    such an index.
    """
    if not index.name:
        return None
    tool = BY_NAME[index.tool]
    if login := tool.login(index, environ):
        hosts = _own_hosts(index, environ)
        return None if hosts and _host(index.url) not in hosts else login
    stored = tool.stored_login(index, environ)
    if stored is None or _host(index.url) not in _own_hosts(index, environ):
        return None
    user, password = stored
    # Where it can, a tool keeps only the user name in its file.
    return stored if password else from_keyring([tool.keyring_prefix + index.name], user)


def known_logins(
    indexes: Iterable[NamedIndex], environ: Mapping[str, str]
) -> dict[str, KnownLogin]:
    """Return by URL the indexes that their tools would not ask without a login.

    dpip must not either: an index may send a caller without a login on to PyPI. Whether a login is
    sent, this one or another, shows only before a request (`resolver/login_guard.py`).
    """
    return {
        root: known
        for index in indexes
        if (root := index_root(index.url)) and (known := _known_login(index, environ))
    }


def _known_login(index: NamedIndex, environ: Mapping[str, str]) -> KnownLogin | None:
    to_netrc = "add its login to ~/.netrc"
    if variable := ANY_VARIABLE.search(" ".join((index.url, *(index.login or ())))):
        if not environ.get(variable[1]):
            return KnownLogin(f"the variable {variable[1]} is not set", f"set it, or {to_netrc}")
        why = f"this command does not read {variable[0]}, because a clone could name any secret"
        return KnownLogin(why, to_netrc)
    tool = BY_NAME.get(index.tool)
    if tool is None or not index.name:
        return None
    for path in tool.login_files(environ):
        if reason := why_not_understood(path):
            return KnownLogin(f"{path} cannot be read: {reason}", "mend that file")
    in_variables = tool.login(index, environ)
    if in_variables and not in_variables[1]:
        return None  # The keyring may have the password, or the user name is a token.
    if not (in_variables or tool.stored_login(index, environ)):
        return None
    name, url = shlex.quote(index.name), shlex.quote(without_credentials(index.url))
    hosts, login = _own_hosts(index, environ), f"{index.tool}'s login for {name}"
    if _host(index.url) in hosts:
        return KnownLogin(f"dpip has found no password in {login}", to_netrc)
    why = f"{login} is not used, because any project could give that name to its own host"
    if in_variables and not hosts:
        return KnownLogin(why, f"if this is yours, name the folder of its project, or {to_netrc}")
    return KnownLogin(why, f"if this is yours, {tool.login_advice.format(name=name, url=url)}")


def _own_hosts(index: NamedIndex, environ: Mapping[str, str]) -> set[Origin | None]:
    """Return the hosts that the user's own settings of an index's tool give to its name."""
    # `Acme` and `acme` have the same variables, so they count as one name.
    name = name_in_variables(index.name)
    own = BY_NAME[index.tool].users_indexes(index.name, environ)
    return {
        _host(named.url) for named in own if named.url and name_in_variables(named.name) == name
    }


def credentials_in_variables(folder: Path, environ: Mapping[str, str]) -> dict[str, Login]:
    """Return the logins that the user has set for the indexes of a folder, by the indexes' URLs."""
    # If the project and a variable give the same name to an index, only the variable's may get the
    # password. So those come last.
    configured = sorted(configured_indexes(folder, environ), key=lambda index: index.file is None)
    by_name = {
        (index.tool, name_in_variables(index.name)): index
        for index in (*project_indexes(folder), *configured)
    }
    return {
        root: Login(*login, index.authenticate)
        for index in by_name.values()
        if (root := index_root(index.url)) and (login := credentials_of(index, environ))
    }


def credentials_in(indexes: Iterable[NamedIndex]) -> dict[str, Login]:
    """Return the logins that are written in or beside the URLs of indexes, by those URLs."""
    found = {}
    for index in indexes:
        if "${" in f"{index.url}{index.login}":
            continue  # No variable is expanded here.
        if (root := index_root(index.url)) is None:
            continue
        _, in_url = split_credentials(index.url)
        if login := _login(index, in_url or index.login):
            found[root] = login
    return found


def note_index(index: NamedIndex, inputs: ProjectInputs, environ: Mapping[str, str]) -> NamedIndex:
    """Return an index with its variables expanded. Add its login and written URL to `inputs`."""
    real = index.expanded(environ)
    if real.url:
        inputs.written[real.url] = index.url
    if index_root(real.url):
        # `environ` has only what may be sent. The tool would see all variables.
        inputs.known_logins |= known_logins([real], os.environ)
        credentials = real.login or credentials_of(real, environ)
        if login := _login(real, credentials):
            inputs.credentials.append(login.url_of(real.url))
    return real


def _login(index: NamedIndex, credentials: tuple[str, str] | None) -> Login | None:
    """Return the login for an index; None if it has no credentials and no rule about them."""
    login = Login(*(credentials or ("", "")), index.authenticate)
    return None if login == Login() else login


def _host(url: str) -> Origin | None:
    root = index_root(url)
    return origin_of(root) if root else None
