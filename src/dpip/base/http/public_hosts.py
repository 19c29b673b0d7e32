"""The hosts whose files anybody may have, and which nodes therefore share. No I/O.

That a host needs no login proves nothing: an index inside a company may be open to its network and
still be secret. So the setting `public_hosts` lists those that are known to be public. An entry is

    download.pytorch.org                       a host, over HTTPS
    github.com/*/*/releases/download           a part of a host; * stands for one segment
    http://mirror.example:8080/wheels          the same without TLS
    pypi                                       the hosts of pip's default index
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import unquote, urlsplit

from dpip.base.errors import UsageError
from dpip.base.http.urls import origin

if TYPE_CHECKING:
    from collections.abc import Iterable

PUBLIC_INDEX = "pypi"
"""The entry for the public index. dpip asks pip where that is."""
_ENTRY = re.compile(r"(?:https?://)?(?:[\w.-]+|\[[0-9a-fA-F:]+\])(?::\d{1,5})?(?:/[^\s?#@%\\]*)?")


class PublicHost(NamedTuple):
    """An entry: scheme, host and port, and the segments with which a path has to begin."""

    origin: tuple[str, str, int]
    segments: tuple[str, ...]

    @classmethod
    def parse(cls, text: str) -> PublicHost:
        """Read an entry other than `PUBLIC_INDEX`. Raises UsageError."""
        url = text if "://" in text else f"https://{text}"
        try:
            if _ENTRY.fullmatch(text):
                return cls(origin(url), tuple(filter(None, urlsplit(url).path.split("/"))))
        except ValueError:
            pass  # a port above 65535
        hint = "write a host, and perhaps a path, such as download.pytorch.org/whl"
        raise UsageError(f"invalid public host: {text!r}", hint=hint)

    def has(self, segments: list[str]) -> bool:
        """Return whether a path on this host is below the entry."""
        if len(segments) <= len(self.segments):
            return False
        pairs = zip(self.segments, segments, strict=False)
        return all(wanted in {"*", found} for wanted, found in pairs)


class PublicHosts:
    """The entries of the setting. Raises UsageError."""

    def __init__(self, entries: Iterable[str]) -> None:
        listed = set(entries)
        self.has_public_index = PUBLIC_INDEX in listed
        self.hosts = [PublicHost.parse(entry) for entry in sorted(listed - {PUBLIC_INDEX})]

    def lists(self, url: str) -> bool:
        """Return whether an entry other than `PUBLIC_INDEX` covers a URL that has no secret."""
        if not is_plain_url(url):
            return False
        place, segments = origin(url), urlsplit(url).path.split("/")[1:]
        return any(host.origin == place and host.has(segments) for host in self.hosts)


def is_plain_url(url: str) -> bool:
    """Return whether a URL has no login and no query, and a path that all servers read alike."""
    if not url.startswith(("http://", "https://")) or "?" in url:
        return False
    parts = urlsplit(url)
    # A server may take /public/../secret/, /public/%2e%2e/secret/ or /public/..;/secret/ for
    # /secret/. What follows a semicolon may also be a session.
    path = unquote(parts.path)
    is_ambiguous = ".." in path.split("/") or any(sign in path for sign in "\\;%")
    return "@" not in parts.netloc and not is_ambiguous and "%2f" not in parts.path.lower()
