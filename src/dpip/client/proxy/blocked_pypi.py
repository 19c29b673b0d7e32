"""The advice for a command that needs PyPI's own URLs where only a company's mirror can be reached.

A lock file such as uv.lock has the URLs of the index that it was made with. The node could get the
same files from its upstream, but it puts that in the place of PyPI only after the user has named it
in the setting `index_url` (`DefaultIndexes.replaces`). An index in pip.conf is not enough.

A network can block PyPI in many ways, and some never lead to an answer. So the advice does not go
by the kind of an error, but by the requests that have got no useful response.
"""

from __future__ import annotations

import os
import shlex
from typing import TYPE_CHECKING

from dpip import settings
from dpip.base.errors import DpipError
from dpip.base.http.pip_config import pip_index, public_index
from dpip.base.http.urls import index_root, origin_of, without_credentials
from dpip.client import control
from dpip.ipc.admin import NODE_UPSTREAM, Admin

if TYPE_CHECKING:
    from dpip.client.proxy.report import ProxyReport


def mirror_hint(report: ProxyReport) -> str:
    """Return how to use the user's mirror in the place of PyPI; "" if that would not help.

    Call it only after the command of the `report` has failed.
    """
    try:
        mirror = _mirror() if _has_failed_at_pypi(report) else ""
    except DpipError:
        return ""  # A failed search for advice must not replace the command's own error.
    if not mirror:
        return ""
    shown = without_credentials(mirror)
    hint = (
        "PyPI could not be reached; if your own index is a mirror of it, run"
        f" `dpip config set index_url {shlex.quote(shown)}` to get PyPI's packages from there"
    )
    if shown != mirror:
        hint += " (add the user name and password that pip has in that URL)"
    return hint


def _has_failed_at_pypi(report: ProxyReport) -> bool:
    unanswered = report.unanswered_urls()
    if not unanswered:
        return False
    pypi = public_index()
    hosts = {origin_of(pypi.url), origin_of(f"https://{pypi.files}")}
    return any(origin_of(url) in hosts for url in unanswered)


def _mirror() -> str:
    """Return the user's index, unless that is PyPI or replaces it already. Raises DpipError."""
    loaded = settings.load()
    node = control.running(loaded.home)
    upstream = Admin(loaded.home, node).get(NODE_UPSTREAM)
    if upstream["index_url"] or upstream["offline"] or loaded.team:
        return ""
    # A node that has started by itself does not know this command's PIP_INDEX_URL.
    for url in (upstream["url"], pip_index(loaded.url, os.environ)):
        if url and index_root(url) != index_root(public_index().url):
            return url
    return ""
