"""Summarizes a lock file, such as uv.lock: its indexes, URLs and hashes.

dpip needs these before it starts a tool, to set up the proxy through which the tool downloads. But
parsing a large lock file takes much longer than a `uv sync` that has nothing to do. So the summary
is cached in dpip's data directory, by the SHA-256 of the file's text.

A lock file that is invalid or too large counts as empty: reporting it is the job of its tool.
"""

from __future__ import annotations

import hashlib
from functools import lru_cache
from typing import TYPE_CHECKING, NamedTuple

from dpip import __version__
from dpip.base.errors import UsageError
from dpip.base.files.cache_directory import RecordCache
from dpip.base.git.sources import GitSource
from dpip.base.secrets.url_secrets import bare_url
from dpip.projects.files import locked_packages

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path

    from dpip.projects.without_builds import LockedPackage

MAX_CACHED_LOCKS = 64
_CACHE_FORMAT = 3
"""Increase this when the code that makes a summary changes, so that cached ones are not used."""


class LockText(NamedTuple):
    """A lock file that is read but not parsed. `filename` decides its format."""

    filename: str
    text: str


class LockSummary(NamedTuple):
    """The contents of a lock file. Hashes are SHA-256, and URLs have no credentials or query."""

    hashes: dict[str, list[str]]
    """The hashes of all packages, by normalized name."""
    index_hashes: dict[str, list[str]]
    """The same for the packages that come from an index."""
    indexes: list[tuple[str, str]]
    """The URL of each index with the origin of its files, such as "https://files.example"."""
    files: list[tuple[str, str]]
    """The URL and the hash of each file that has both."""
    archives: list[tuple[str, list[str]]]
    """The URL and the allowed hashes of each package that is required by its URL."""
    repositories: list[tuple[str, str]] | None
    """The URL and the commit of each git dependency; None if a URL has credentials."""


def packages_in(lock: LockText) -> list[LockedPackage]:
    """Parse a lock file, without the cache. An invalid one has no packages."""
    try:
        return locked_packages(lock.filename, lock.text)
    except UsageError:
        return []


@lru_cache(maxsize=8)
def summary_of(lock: LockText, cache_folder: Path | None) -> LockSummary:
    """Return the summary of a lock file. The result is shared, so callers must not change it.

    With `cache_folder=None`, nothing is cached on disk.
    """
    if cache_folder is None:
        return _summarize(packages_in(lock))
    cache = RecordCache(str(cache_folder), MAX_CACHED_LOCKS)
    digest = hashlib.sha256(lock.text.encode(errors="surrogatepass")).hexdigest()
    key = f"{_CACHE_FORMAT} {__version__} {lock.filename} {digest}"
    if record := cache.get(key):
        return LockSummary(*record)
    summary = _summarize(packages_in(lock))
    cache.put(key, tuple(summary), private=True)
    return summary


def repositories_of(packages: Iterable[LockedPackage]) -> list[tuple[str, str]]:
    """Return the URL, with any credentials, and the commit of each package that comes from git."""
    repositories = (package.repository for package in packages)
    return [(repository.url, repository.commit) for repository in repositories if repository]


def _summarize(packages: list[LockedPackage]) -> LockSummary:
    repositories = repositories_of(packages)
    # The summary is written to disk, so it must not have credentials.
    has_secrets = any(GitSource(url, commit).plain_url != url for url, commit in repositories)
    summary = LockSummary(
        hashes={},
        index_hashes={},
        indexes=[],
        files=[],
        archives=[],
        repositories=None if has_secrets else repositories,
    )
    for package in packages:
        hashes = [file.sha256 for file in package.files if file.sha256]
        summary.hashes.setdefault(package.name, []).extend(hashes)
        is_from_index = not (package.url or package.archive)
        if is_from_index:
            summary.index_hashes.setdefault(package.name, []).extend(hashes)
        if archive := _storable(package.archive):
            summary.archives.append((archive, hashes))
        files = [(url, file.sha256) for file in package.files if (url := _storable(file.url))]
        summary.files.extend((url, sha256) for url, sha256 in files if sha256)
        if files and (index := _storable(package.index)):
            first_url = files[0][0]
            file_origin = "/".join(first_url.split("/")[:3])  # such as "https://files.example"
            summary.indexes.append((index, file_origin))
    return summary._replace(indexes=list(dict.fromkeys(summary.indexes)))


def _storable(url: str) -> str:
    """Return an HTTP URL without credentials and query; "" for anything else, such as a path."""
    if not url.startswith(("http://", "https://")):
        return ""
    return bare_url(url)
