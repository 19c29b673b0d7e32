"""Finds the login for each index of a project, and judges what an index answers without one.

An index *denies* a name if it answers that it has no such project. Without a login, it may only be
hiding the project. A *doubt* is the message that says why such a denial is not believed.
"""

from __future__ import annotations

import os
from contextlib import closing
from typing import TYPE_CHECKING, NamedTuple

from dpip.base.http.credentials import Credentials, Login
from dpip.base.http.transport import Transport
from dpip.base.http.urls import index_root, split_credentials
from dpip.base.pip.config import connection_settings
from dpip.base.secrets.url_secrets import expand_variables
from dpip.client.command.login_guard import login_guard
from dpip.client.proxy.own_commands import OwnRelay
from dpip.projects.indexes import credentials_in_variables
from dpip.resolver import Denial
from dpip.resolver.errors import LoginNeeded

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from dpip.client.proxy.own_commands import HomeNode
    from dpip.features.prefetch.reading.needs import Needs
    from dpip.projects.project import UserProject
    from dpip.settings import Settings


class IndexLogins(NamedTuple):
    """The logins for the indexes of one file. Both tables are keyed by the roots of indexes."""

    urls: dict[str, str]
    """The URLs with credentials."""
    why_not_asked: dict[str, str]
    """Why an index gets no request. The packages that it may have are then "unchecked"."""

    def has_login(self, root: str) -> bool:
        """Return whether an index gets a login, which may also be one from a netrc file."""
        return Credentials([self.urls.get(root, root)]).login_for(root) is not None


def index_logins(
    project: UserProject, needs: Needs, urls: Iterable[str], settings: Settings, *, is_named: bool
) -> IndexLogins:
    """Return the logins for a project's indexes, and for further `urls` as its file writes them.

    Variables in a URL are expanded only for a file that `is_named` by the user.
    """
    logins = credentials_in_variables(project.path.absolute().parent, os.environ)
    logins |= needs.credentials
    # The indexes for which the project shows that they need a login.
    needed_logins = dict(needs.known_logins)
    roots = set()
    for written in (*sorted(urls), *(index.url for index in project.indexes.declared)):
        url = expand_variables(written, os.environ) if is_named else written
        if (root := index_root(url)) is None:
            continue
        roots.add(root)
        if "${" in url:
            if root in needed_logins and not is_named:
                # The login may be in that variable, which naming the file would expand.
                hint = f"if you trust it, run `dpip outdated -r {project.path}`"
                needed_logins[root] = needed_logins[root]._replace(hint=hint)
        elif user_and_password := split_credentials(url)[1]:
            needed_logins.pop(root, None)
            earlier = logins.get(root, Login())
            logins[root] = Login(*user_and_password, earlier.authenticate)
    with_logins = {root: login.url_of(root) for root, login in logins.items()}
    guard = login_guard(settings, known_logins=needed_logins)
    why_not_asked = {}
    for root in roots:
        credentials = Credentials([with_logins.get(root, root)])
        if error := guard.missing_login(root, credentials):
            why_not_asked[root] = f"{error.message}; {error.hint}"
    return IndexLogins(with_logins, why_not_asked)


def doubts_about(
    denied: Mapping[str, list[str]],
    open_pages: Mapping[str, str],
    logins: Mapping[str, str],
    node: HomeNode,
) -> dict[str, str]:
    """Return why each index that has denied names without a login is not believed.

    The result is sent to the node, and has "" for an index that is believed. All tables are keyed
    by the roots of indexes: `denied` has the names that each has denied, `open_pages` a project
    that it has shown without a login, and `logins` its URL with credentials.
    """
    guard = login_guard(node.settings, node_url=node.url)
    for root, name in open_pages.items():
        guard.note_page(root, name, Credentials([logins.get(root, root)]), is_stored=False)
    doubts = dict.fromkeys(denied, "")
    connection = connection_settings()
    relay = OwnRelay(node, connection, denied, offline=True)
    for root, names in denied.items():
        for name in names:
            guard.note_denial(Denial(root, name))
        with closing(Transport([logins.get(root, root)], connection, relay=relay)) as transport:
            try:
                # The proof is about the whole index, so one of its denials is enough.
                guard.require_proof(Denial(root, names[0]), transport)
            except LoginNeeded as error:
                doubts[root] = f"{root} has shown nothing without a login; {error.hint}"
    return doubts
