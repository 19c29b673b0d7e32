"""Decides with which login each index of a project is asked, or that it is not asked."""

from __future__ import annotations

import os
import re
from typing import TYPE_CHECKING, NamedTuple

from dpip.base.http.credentials import Credentials, Login
from dpip.base.http.urls import index_root, split_credentials
from dpip.base.secrets.url_secrets import expand_variables
from dpip.projects.indexes import credentials_in_variables

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from dpip.projects.project import UserProject


_VARIABLE = re.compile(r"\$\{([^}]*)\}")
"""Any variable, also one in small letters, which pdm expands and pip does not."""


class IndexLogins(NamedTuple):
    """What the indexes of a file get. Both tables have the roots of indexes as their keys."""

    urls: dict[str, str]
    """The URLs with credentials."""
    why_not_asked: dict[str, str]
    """Why an index gets no request. The packages that it may have are then "unchecked"."""

    def has_login(self, root: str) -> bool:
        """Return whether an index gets a login, which may also be one from a netrc file."""
        return Credentials([self.urls.get(root, root)]).find(root) is not None


def index_logins(
    project: UserProject, known: Mapping[str, Login], urls: Iterable[str], *, is_named: bool
) -> IndexLogins:
    """Return the logins for a project's indexes, and for further `urls` as its file writes them.

    `known` has the logins without variables. The others need a file that `is_named` by the user.
    """
    logins = credentials_in_variables(project.path.absolute().parent, os.environ) | dict(known)
    why_not_asked = {}
    for written in (*sorted(urls), *(index.url for index in project.indexes.declared)):
        url = expand_variables(written, os.environ) if is_named else written
        if (root := index_root(url)) is None:
            continue
        if variable := _VARIABLE.search(url):
            if not is_named:
                why_not_asked[root] = (
                    f"the URL of {root} has the variable {variable[1]}, and a clone could name any"
                    f" secret; if you trust it, run `dpip outdated -r {project.path}`"
                )
            elif root not in logins:
                why_not_asked[root] = (
                    f"the URL of {root} needs the variable {variable[1]}"
                    ", for which dpip has no value"
                )
        elif login := split_credentials(url)[1]:
            logins[root] = Login(*login, logins.get(root, Login()).authenticate)
    return IndexLogins({root: login.url_of(root) for root, login in logins.items()}, why_not_asked)
