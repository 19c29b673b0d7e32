"""Turns the pins of a file into releases for the node: with their indexes, logins and limits.

The node's own index stands in for PyPI. Any further index that a file names is an *other index*.
"""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, NamedTuple

from dpip import projects
from dpip.base.http.connection_settings import Identity
from dpip.base.http.urls import index_root
from dpip.base.pip.config import connection_settings, install_settings
from dpip.base.pip.indexes import is_public_index
from dpip.base.secrets.url_secrets import bare_url
from dpip.client.node.own_urls import own_urls
from dpip.features.prefetch.reading.indexes import with_indexes
from dpip.features.prefetch.reading.needs import Needs
from dpip.features.watch.answers import LockedRelease, OtherIndex
from dpip.features.watch.limits import oldest_python, uploaded_before
from dpip.features.watch.logins import index_logins
from dpip.features.watch.pins import FilePin, read_pins
from dpip.projects.files import ProjectFiles
from dpip.projects.keys import RELEASE_AGE
from dpip.projects.lookup import tool_of
from dpip.projects.pip_settings import read_pip_settings
from dpip.store.catalog.file_records import UNVERIFIED

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

    from dpip.base.http.connection_settings import ConnectionSettings
    from dpip.base.http.own_urls import OwnUrls
    from dpip.features.watch.logins import IndexLogins
    from dpip.settings import Settings


class WatchedLock(NamedTuple):
    """The releases that a file pins, and what it has besides."""

    releases: list[LockedRelease]
    logins: dict[str, str]
    """The URLs with credentials of the file's indexes, by their roots."""
    indirect: set[str]
    """The names of the packages that the project is known to need only through others."""
    omissions: list[str]
    """A phrase for each part of the file that names no release to check."""
    has_unread_lines: bool
    """Whether one of the omissions is an error, which may hide pins."""


def read_locked(
    path: Path, files: ProjectFiles, settings: Settings, *, is_named: bool
) -> WatchedLock:
    """Return what a file pins, for all environments. Raises UsageError.

    Variables in URLs are expanded only if the file `is_named` by the user. Otherwise a file in a
    cloned repository could have any secret from the environment sent to its own server.
    """
    is_for_pip = tool_of(path).reads_pip_settings
    pip_settings = install_settings(own_url="", environ=os.environ) if is_for_pip else ()
    pip_inputs = read_pip_settings(pip_settings, ProjectFiles(), os.environ)
    project = projects.read(path, files, pip=pip_inputs)
    needs = with_indexes(Needs(), project)
    contents = read_pins(project, needs.indexes)
    if any(setting.key == RELEASE_AGE for setting in project.settings.findings):
        contents.omissions.append(f"whether newer releases are old enough for {RELEASE_AGE}")

    own = own_urls(settings)
    urls = {url for pin in contents.pins for url in pin.indexes}
    default_urls = {url for url in urls if _is_default_index(url, own)}
    # The private index is no other index either: the node's own index has its projects too.
    other_urls = {url for url in urls - default_urls if not _is_private_index(url, own)}
    logins = index_logins(project, needs, other_urls, settings, is_named=is_named)
    connection = connection_settings() if is_for_pip else None
    other_indexes = {url: _other_index(url, connection, logins) for url in other_urls}

    python = oldest_python(project)
    searches_all = project.lock is not None or needs.indexes.strategy != "first-index"
    releases = []
    for pin in contents.pins:
        askable, unknown_place = _sources_of(pin, other_indexes)
        release = LockedRelease(
            pin.name,
            pin.version,
            hashes=_sha256_hashes(pin),
            python=python,
            uploaded_before=uploaded_before(project, pin.name),
            indexes=askable,
            is_on_default_index=not default_urls.isdisjoint(pin.indexes),
            searches_all=searches_all,
            unknown_place=unknown_place,
            is_local=pin.is_local,
        )
        releases.append(release)
    return WatchedLock(
        releases, logins.urls, contents.indirect, contents.omissions, contents.has_unread_lines
    )


def _is_default_index(url: str, own: OwnUrls) -> bool:
    """Return whether a URL stands for the node's own index, as PyPI's does. "" means PyPI."""
    if not url:
        return True
    if not index_root(url):
        return False
    if is_public_index(url):
        return True
    own_url = own.find(url)
    return own_url is not None and own_url.is_default_index


def _is_private_index(url: str, own: OwnUrls) -> bool:
    """Return whether a URL is that of the private index of the node or its team."""
    own_url = own.find(url)
    return own_url is not None and own_url.path.rstrip("/") == "/private"


def _other_index(
    url: str, connection: ConnectionSettings | None, logins: IndexLogins
) -> OtherIndex | None:
    """Return the index at a URL; None if it is a folder, or has a variable outside its login."""
    root = index_root(url)
    if not root or "$" in root:
        return None
    verifies_tls = connection is None or Identity.of(None, connection, root).verify_tls
    key = root if verifies_tls else root + UNVERIFIED
    return OtherIndex(key, logins.has_login(root), logins.why_not_asked.get(root))


def _sources_of(
    pin: FilePin, other_indexes: Mapping[str, OtherIndex | None]
) -> tuple[tuple[OtherIndex, ...], str | None]:
    """Return the other indexes of a pin that can be asked, and its first source that cannot."""
    askable, unknown_places = [], []
    for url in pin.indexes:
        if url not in other_indexes:
            continue  # It is the node's own index, or its private one.
        if index := other_indexes[url]:
            askable.append(index)
        else:
            unknown_places.append(url)
    unknown_places += pin.other_places
    unknown_place = _without_secrets(unknown_places[0]) if unknown_places else None
    return tuple(dict.fromkeys(askable)), unknown_place


def _without_secrets(url: str) -> str:
    try:
        return bare_url(url)
    except ValueError:
        return "an invalid URL"


def _sha256_hashes(pin: FilePin) -> tuple[str, ...]:
    """Return the SHA-256 hashes of a pin, without the name of the algorithm."""
    prefix = "sha256:"
    return tuple(digest.removeprefix(prefix) for digest in pin.hashes if digest.startswith(prefix))
