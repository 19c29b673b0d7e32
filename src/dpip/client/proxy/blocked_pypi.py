"""Advises the user to configure a mirror, if a command has failed because PyPI cannot be reached.

A lock file such as uv.lock may have PyPI's own URLs, while a company's network allows only its
mirror. The node could get the same files from the mirror. But it does so only after the user has
named the mirror in the setting `index_url` (`DefaultIndexes.replaces`). An index in pip.conf is not
enough.

A network can block PyPI in many ways, and some never lead to an answer. So the advice does not
depend on the type of an error, but on whether requests to PyPI have got no useful response.
"""

from __future__ import annotations

import os
import shlex
import sys
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.base.http.urls import index_root, origin_of, without_credentials
from dpip.base.pip.indexes import pip_index, public_index
from dpip.base.pip.program import CONFIGURED_PYTHON
from dpip.client.node import queries
from dpip.ipc.admin import NODE_UPSTREAM, Admin
from dpip.settings import load as load_settings

if TYPE_CHECKING:
    from dpip.client.proxy.report import ProxyReport

_OWN_PYTHON = Path(sys.executable)
"""The command may have installed wheels, whose code the environment's Python would now run."""


def mirror_hint(report: ProxyReport) -> str:
    """Return how to use the user's mirror in the place of PyPI; "" if that would not help.

    Call it only after the command of the `report` has failed.
    """
    try:
        mirror = _possible_mirror() if _has_failed_at_pypi(report) else ""
    except DpipError:
        return ""  # A failed search for advice must not replace the command's own error.
    if not mirror:
        return ""
    safe_url = without_credentials(mirror)
    hint = (
        "PyPI could not be reached; if your own index is a mirror of it, run"
        f" `dpip config set index_url {shlex.quote(safe_url)}` to get PyPI's packages from there"
    )
    if safe_url != mirror:
        hint += " (add the user name and password that pip has in that URL)"
    return hint


def _has_failed_at_pypi(report: ProxyReport) -> bool:
    unanswered = report.unanswered_urls()
    if not unanswered:
        return False
    pypi = public_index(_OWN_PYTHON)
    hosts = {origin_of(pypi.url), origin_of(f"https://{pypi.files}")}
    return any(origin_of(url) in hosts for url in unanswered)


def _possible_mirror() -> str:
    """Return the user's index, unless that is PyPI or replaces it already. Raises DpipError."""
    settings = load_settings()
    node = queries.running(settings.home)
    upstream = Admin(settings.home, node).get(NODE_UPSTREAM)
    # The advice would not help if `index_url` is set already, if the node is told to stay offline,
    # or if it gets its packages from a team's server.
    if upstream["index_url"] or upstream["offline"] or settings.team:
        return ""
    environ = {**os.environ, CONFIGURED_PYTHON: str(_OWN_PYTHON)}
    # A node that was started automatically does not know this command's PIP_INDEX_URL.
    for url in (upstream["url"], pip_index(settings.url, environ)):
        if url and index_root(url) != index_root(public_index(_OWN_PYTHON).url):
            return url
    return ""
