"""Fast version of `urljoin` for file URLs on project pages.

A page can have thousands of files. Nearly all URLs are absolute, or relative with some `../` at the
start.
"""

from __future__ import annotations

import re
from functools import lru_cache
from string import ascii_letters, digits
from typing import TYPE_CHECKING
from urllib.parse import urljoin

if TYPE_CHECKING:
    from collections.abc import Sequence

_BELOW = re.compile(
    r"(?:[A-Za-z0-9_~%+!@][A-Za-z0-9._~%+!@-]*/)*[A-Za-z0-9_~%+!@][A-Za-z0-9._~%+!@-]*"
)
_ABSOLUTE = re.compile(r"https?://[A-Za-z0-9.-]+(?::\d+)?/[A-Za-z0-9._~%+!/@-]*")
_IN_PLAIN_URLS = f"{ascii_letters}{digits}._~%+!/@:-".encode()


def join_url(base: str, url: str) -> str:
    """Return the same as `urljoin`, or raise ValueError as it does."""
    if _ABSOLUTE.fullmatch(url):
        return url
    climbs, last, below = url.rpartition("../")
    levels = len(climbs + last) // 3
    if not levels or climbs + last != "../" * levels or not _BELOW.fullmatch(below):
        return urljoin(base, url)
    return _folder(base, levels) + below


def are_absolute_urls(urls: Sequence[str]) -> bool:
    """Return True only if `join_url` would change none of these URLs, which are on one host."""
    if not urls or not _ABSOLUTE.fullmatch(urls[0]):
        return False
    origin = "/".join(urls[0].split("/", 3)[:3])
    lines = "\n".join(["", *urls]).encode("ascii", "replace")
    are_plain = lines.translate(None, _IN_PLAIN_URLS) == b"\n" * len(urls)
    return are_plain and lines.count(f"\n{origin}/".encode()) == len(urls)


@lru_cache(maxsize=4096)
def _folder(base: str, levels: int) -> str:
    return urljoin(base, "../" * levels)
