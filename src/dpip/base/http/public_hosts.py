"""The hosts whose files anybody may have, and which nodes therefore share. No I/O.

That a host needs no credentials proves nothing: an index inside a company may be open to its
network and still be secret. So the setting `public_hosts` lists those that are known to be public.
An entry is

    download.pytorch.org                       a host, over HTTPS
    github.com/*/*/releases/download           a part of a host; * stands for one segment
    http://mirror.example:8080/wheels          the same without TLS
    pypi                                       the hosts of pip's default index
    wheels.example/cpu=files.example           an index, and where its files are; both are listed

The last form is for uv, which uses a node only for the indexes that its settings name, each with
one URL below which all its files are. A host without a path is taken to have its index at /simple/.

On a *forge*, such as GitHub, anybody can publish any bytes under any name. An entry with * is taken
for one, because that usually stands for an account.
"""

from __future__ import annotations

import re
from functools import lru_cache
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import unquote, urlsplit

from dpip.base.errors import UsageError
from dpip.base.http.urls import Origin, index_root, origin_of

if TYPE_CHECKING:
    from collections.abc import Iterable

PUBLIC_INDEX = "pypi"
"""The entry for the public index. dpip asks pip where that is."""
_FORGES = frozenset({"github.com", "codeberg.org", "gitlab.com"})
_ENTRY = re.compile(r"(?:https?://)?(?:[\w.-]+|\[[0-9a-fA-F:]+\])(?::\d{1,5})?(?:/[\w.~*+/-]*)?")


class PublicHost(NamedTuple):
    """An entry: scheme, host and port, and the segments with which a path has to begin."""

    origin: Origin
    segments: tuple[str, ...]

    @classmethod
    def parse(cls, text: str) -> PublicHost:
        """Read an entry other than `PUBLIC_INDEX`. Raises UsageError."""
        url = _with_scheme(text)
        try:
            if _ENTRY.fullmatch(text):
                return cls(origin_of(url), tuple(filter(None, urlsplit(url).path.split("/"))))
        except ValueError:
            pass  # a port above 65535
        hint = "write a host, and perhaps a path, such as download.pytorch.org/whl"
        raise UsageError(f"invalid public host: {text!r}", hint=hint)

    @property
    def is_forge(self) -> bool:
        """Whether anybody may be able to publish files there."""
        return "*" in self.segments or self.origin.host in _FORGES

    def has(self, segments: list[str]) -> bool:
        """Return whether a path on this host is below the entry."""
        if len(segments) <= len(self.segments):
            return False
        pairs = zip(self.segments, segments, strict=False)
        return all(wanted in {"*", actual} for wanted, actual in pairs)


class PublicHosts:
    """The entries of the setting. Raises UsageError."""

    def __init__(self, entries: Iterable[str]) -> None:
        self.entries = tuple(sorted(set(entries)))
        self.has_public_index = PUBLIC_INDEX in self.entries
        self.hosts: list[PublicHost] = []
        self.indexes: dict[str, str] = {}
        """The URL below which each known index has its files, by that of the index."""
        for entry in self.entries:
            if entry != PUBLIC_INDEX:
                self._add(entry)

    def _add(self, entry: str) -> None:
        first, *files = parts = entry.split("=", 1)
        self.hosts += map(PublicHost.parse, parts)
        if files:
            self.indexes[_root(first, entry)] = _root(files[0], entry)
        elif not self.hosts[-1].segments:
            root = _root(first, entry)
            self.indexes.setdefault(f"{root}simple/", root)

    def indexes_of(self, url: str) -> list[str]:
        """Return the known indexes that may list the file at a URL."""
        return [index for index, files in self.indexes.items() if url.startswith(files)]

    def lists(self, url: str) -> bool:
        """Return whether an entry other than `PUBLIC_INDEX` covers a URL that has no secret."""
        return bool(self._entries_for(url))

    def covers(self, url: str, pypi: tuple[str, str] | None) -> bool:
        """Return whether any entry covers a URL. `pypi` is PyPI's URL and the host of its files."""
        if self.lists(url):
            return True
        if not (self.has_public_index and pypi and is_plain_url(url)):
            return False
        index, files = pypi
        return origin_of(url) in {origin_of(index), origin_of(f"https://{files}")}

    def is_on_forge(self, url: str) -> bool:
        """Return whether a URL is listed, but only by the entries of forges."""
        entries = self._entries_for(url)
        return bool(entries) and all(entry.is_forge for entry in entries)

    def _entries_for(self, url: str) -> list[PublicHost]:
        if not is_plain_url(url):
            return []
        place, segments = origin_of(url), urlsplit(url).path.split("/")[1:]
        return [host for host in self.hosts if host.origin == place and host.has(segments)]


def _with_scheme(text: str) -> str:
    return text if "://" in text else f"https://{text}"


def _root(text: str, entry: str) -> str:
    """Return a part of an entry as one URL that ends with a slash. Raises UsageError."""
    if "*" in text or (root := index_root(_with_scheme(text))) is None:
        hint = "write an index and the host of its files, such as wheels.example/cpu=files.example"
        raise UsageError(f"invalid public host: {entry!r}", hint=hint)
    return root


@lru_cache(256)
def is_plain_url(url: str) -> bool:
    """Return whether a URL has no credentials or query, and a path that all servers read alike."""
    if not url.startswith(("http://", "https://")) or "?" in url:
        return False
    try:
        origin_of(url)
    except ValueError:
        return False
    parts = urlsplit(url)
    # A server may take /public/../secret/, /public/%2e%2e/secret/ or /public/..;/secret/ for
    # /secret/. What follows a semicolon may also be a session.
    path = unquote(parts.path)
    is_ambiguous = ".." in path.split("/") or any(sign in path for sign in "\\;%")
    return "@" not in parts.netloc and not is_ambiguous and "%2f" not in parts.path.lower()
