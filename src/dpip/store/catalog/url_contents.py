"""What is known about URLs that are no pages of an index: their last archive, or their links.

The store is by hash, and a lock file may claim any hash for any URL. So the content of a URL is
noted only when that very URL has sent every byte of it. The note has the host's validators, with
which the node asks whether the content is still the same (`node/relay/files/direct_urls.py`).

A page of `--find-links` is stored like the page of a project: as the only one of an index that has
the page's URL.
"""

from __future__ import annotations

import hashlib
import json
from functools import lru_cache
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import unquote, urljoin

from dpip.base.http.urls import (
    MAX_REDIRECTS,
    filename_in,
    location_of,
    origin_of,
    without_credentials,
)
from dpip.base.packages.hashes import is_sha256
from dpip.simple.filenames import has_standard_name, is_safe_filename
from dpip.simple.page import Validators
from dpip.store.catalog.file_records import PUBLIC_URLS, UNVERIFIED, FileRecord
from dpip.tools.uv_pythons import PythonArchive

if TYPE_CHECKING:
    from concurrent.futures import Future

    from dpip.store.catalog.catalog import Catalog

LINKS = "find_links"
"""In place of a project's name, for a page of `--find-links`. No normalized name looks like it."""


class UrlContent(NamedTuple):
    """The archive that a URL has sent last, and the validators that came with it."""

    sha256: str
    validators: Validators


def storable_url(url: str) -> str:
    """Return a URL without its secrets. A query may be one, so only its hash is kept."""
    location, mark, query = without_credentials(url).partition("#")[0].partition("?")
    return f"{location}?{hashlib.sha256(query.encode()).hexdigest()}" if mark else location


@lru_cache(256)
def url_digest(storable: str) -> str:
    """Return a hash of a `storable_url` that does not depend on how a tool quotes its path."""
    segments = [unquote(each) for each in location_of(storable).split("/")[1:]]
    identity = json.dumps([origin_of(storable), segments, storable.partition("?")[2]])
    return hashlib.sha256(identity.encode()).hexdigest()


def record_at(
    url: str, project: str, filename: str, key: str, index_url: str = PUBLIC_URLS
) -> FileRecord:
    """Return the record of a file that is found without a page, in one of the indexes `BY_URL`.

    `key` is its SHA-256, the key of its `DigestPath`, or empty if no hash is known.
    """
    # The query may be a token, so it is never stored. The download uses the tool's own URL.
    url = storable_url(url)
    return FileRecord(
        key=key or f"url-{url_digest(url)}",
        filename=filename,
        project=project,
        url=url,
        sha256=key if is_sha256(key) else None,
        index_url=index_url,
    )


def note_content(catalog: Catalog, file: FileRecord, content: UrlContent) -> Future[None]:
    """Note what the URL of a record has sent."""
    value = [content.sha256, content.validators.etag, content.validators.last_modified]
    key = _mark(file.url, was_tls_verified=not file.index_url.endswith(UNVERIFIED))
    return catalog.set_mark(key, json.dumps(value))


def last_content(catalog: Catalog, url: str, *, verify_tls: bool = True) -> UrlContent | None:
    """Return what a URL has sent last, if that is still stored.

    Only without `verify_tls` does it count if it came without a check of the host's certificate.
    """
    for was_tls_verified in dict.fromkeys((verify_tls, True)):
        if mark := catalog.get_mark(_mark(storable_url(url), was_tls_verified=was_tls_verified)):
            sha256, etag, last_modified = json.loads(mark)
            if catalog.is_stored(sha256):
                return UrlContent(sha256, Validators(etag, last_modified))
    return None


def note_credentials(catalog: Catalog, url: str) -> None:
    """Note that a URL has been requested with credentials."""
    if not has_had_credentials(catalog, url):
        catalog.set_mark(_credentials_mark(storable_url(url)), "")


def has_had_credentials(catalog: Catalog, url: str) -> bool:
    """Return whether `note_credentials` has noted a URL."""
    return catalog.get_mark(_credentials_mark(storable_url(url))) is not None


def marks_of_url(storable: str) -> list[str]:
    """Return the keys of all marks that the catalog may have about a `storable_url`."""
    return [
        _credentials_mark(storable),
        *(_mark(storable, was_tls_verified=each) for each in (True, False)),
    ]


def _credentials_mark(storable: str) -> str:
    return f"login {url_digest(storable)}"  # Existing catalogs have this name.


def _mark(storable: str, *, was_tls_verified: bool) -> str:
    return f"url {url_digest(storable)}{'' if was_tls_verified else UNVERIFIED}"


def release_name(url: str) -> str:
    """Return the name under which a snapshot lists the archive at a URL.

    That is its own name if it says a project and a version. Others, such as `v1.0.tar.gz`, get a
    project that is named after the URL: many repositories have a file of that name.
    """
    filename = filename_in(url)
    if python := PythonArchive.parse(filename):
        # uv may get it from any of several mirrors, so its name must not depend on the URL.
        return python.release_name
    # Existing snapshots depend on this rule, so it does not take all names that pip can read.
    if is_safe_filename(filename) and has_standard_name(filename):
        return filename
    suffix = ".zip" if filename.endswith(".zip") else ".tar.gz"
    return f"url_{url_digest(storable_url(url))[:32]}-0{suffix}"


def stored_links(catalog: Catalog, url: str, *, verify_tls: bool = True) -> Catalog | None:
    """Return the index that has a page of `--find-links`, after its redirects; None if none has."""
    for _ in range(MAX_REDIRECTS):
        index = catalog.for_index(url if verify_tls else url + UNVERIFIED)
        record = index.page_record(LINKS)
        if record is None or not record.location:
            return None if record is None or record.absent else index
        try:
            url = urljoin(url, record.location)
        except ValueError:
            return None
    return None
