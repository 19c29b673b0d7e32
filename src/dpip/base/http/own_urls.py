"""Tells the URLs of this machine's node and of its team's server from those of other indexes. Pure.

A tool's settings may name either, because `dpip setup` and `dpip join` write them there, or because
the user has. Neither is an index of its own: each stands for one that the node answers for anyway.
Taken for a foreign index, it would be cached twice, and its address would get into lock files. So
whoever reads an index from settings, or writes a URL into a file, asks `OwnUrls.find`.
"""

from __future__ import annotations

import socket
from functools import lru_cache
from typing import NamedTuple
from urllib.parse import urlsplit

from dpip.base.http.urls import index_root, origin_of

SETUP_PREFIX = "/dpip"
"""What `dpip setup` puts before the node's paths, so that the errors of tools mention dpip."""
INDEX_FOR_LOCKS = "/upstream/lock/simple/"
"""Path of a node's index whose links are those of upstream, for plain `pip lock`."""
_INDEX = "/simple/"
_LOOPBACK = frozenset({"127.0.0.1", "::1", "localhost"})


class OwnUrl(NamedTuple):
    """A URL on the node, or on the team's server."""

    path: str
    """Below the server's base URL, and without `SETUP_PREFIX`."""
    is_on_node: bool
    is_from_setup: bool = False
    """Whether dpip has written it into a tool's settings. Otherwise the user has named it."""

    @property
    def is_default_index(self) -> bool:
        """Whether it stands for the node's upstream, with the private packages added."""
        return f"{self.path.rstrip('/')}/" in {_INDEX, INDEX_FOR_LOCKS}

    @property
    def page(self) -> str:
        """The end of a page of the default index, such as "flask/"; "" for any other URL."""
        return self.path.removeprefix(_INDEX) if self.path.startswith(_INDEX) else ""


class OwnUrls(NamedTuple):
    """The base URLs of a home's node and of its team's server. Either may be empty."""

    node: str
    team: str = ""
    host_names: tuple[str, ...] = ()
    """Further names of the node's machine."""
    public: str = ""
    """The URL by which other machines know the node. It counts like that of a team's server."""

    def find(self, url: str) -> OwnUrl | None:
        """Return what a URL is on the node or on the team's server; None if it is on neither."""
        if self.is_node(url):
            path = urlsplit(url).path
            is_from_setup = path.startswith(f"{SETUP_PREFIX}/")
            return OwnUrl(path.removeprefix(SETUP_PREFIX * is_from_setup), True, is_from_setup)
        root, of_team = index_root(url), index_root(self.team)
        if root and of_team and root.startswith(of_team):
            base = urlsplit(of_team).path.rstrip("/")
            return OwnUrl(urlsplit(url).path.removeprefix(base), is_on_node=False)
        if root and path_on_server(root, base := server_base(self.public)):
            return OwnUrl(urlsplit(url).path.removeprefix(urlsplit(base).path), is_on_node=False)
        return None

    def is_node(self, url: str) -> bool:
        """Return whether a URL leads to the node, under any of its usual names."""
        try:
            (scheme, host, port), own = origin_of(url), origin_of(self.node)
        except ValueError:
            return False
        if not self.node or (scheme, port) != (own.scheme, own.port):
            return False
        names = {own.host, *map(str.lower, self.host_names)}
        if own.host in {"0.0.0.0", "::"}:
            names |= {*_LOOPBACK, socket.gethostname().lower()}
        return host in names or {host, own.host} <= _LOOPBACK


@lru_cache(8)
def server_base(url: str) -> str:
    """Return the base URL of a dpip server or of its index, spelled as tools request it."""
    return (index_root(url) or "").removesuffix(_INDEX).rstrip("/")


def path_on_server(url: str, base: str) -> str | None:
    """Return the path of a page or a file below a `server_base`, or None if `url` is not one."""
    path = url.removeprefix(base)
    is_below = path != url and path.startswith((_INDEX, "/private/", "/files/"))
    return path if is_below else None


def is_of_any_setup(url: str) -> bool:
    """Return whether `dpip setup` has written a URL, for whichever data directory."""
    own = OwnUrls(url).find(url)
    return own is not None and own.is_from_setup and origin_of(url).host in _LOOPBACK
