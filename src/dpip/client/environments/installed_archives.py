"""Finds the wheels and sdists (*archives*) of installed packages, so that they can be pinned.

Pinning protects a file in dpip's store from removal (`cli/commands/store/pin.py`). A pin names the
file by its *root*: the IPFS content identifier (CID) of the whole archive.

An installed package does not record its file, unless it was installed by URL. So all stored files
of its release are used. If there are none, pip's cache is searched. That cache names files by a
hash of their URL, so each cached file with the right size is hashed, and compared with the hashes
on the project's page. Those pages are in the *catalog*, dpip's database of what indexes list.

`content_store.files` holds every downloaded file. A file gets its root only when
`content_store.add` is called for it, and `content_store.find` knows only such files.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import json
import os
import time
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from packaging.requirements import InvalidRequirement, Requirement
from packaging.utils import canonicalize_name
from packaging.version import InvalidVersion, Version

from dpip.base.errors import DpipError
from dpip.base.pip.program import PipMissing, environment_python, last_line, run_pip
from dpip.cache.configured import ConfiguredIndex
from dpip.cache.pages.cache import PageCache
from dpip.cache.pages.clients import ConfiguredClient
from dpip.cache.pages.freshness import FreshnessPolicy
from dpip.cache.pages.writes import PageWrites
from dpip.client.environments.target_environment import pip_command
from dpip.home import disk_errors
from dpip.simple.filenames import release_of
from dpip.simple.page import PageRequest
from dpip.simple.routing import DEFAULT_SOURCE
from dpip.store.archives.content_store import ipfs_errors
from dpip.store.catalog.file_records import OWN_INDEX
from dpip.store.catalog.records import ArchiveRecord
from dpip.store.databases import Databases
from dpip.tools.pip_cache import ORIGIN, all_bodies

if TYPE_CHECKING:
    from collections.abc import Callable, Container, Iterable, Iterator

    from dpip.archives import ArchiveStore
    from dpip.cache.protocols import PageFetcher
    from dpip.ipfs import CID
    from dpip.ipfs.disk import Archives
    from dpip.settings import Settings
    from dpip.simple.filenames import Release
    from dpip.store.catalog.catalog import Catalog
    from dpip.store.catalog.file_records import FileRecord

    MirrorRulesWrapper = Callable[[ConfiguredIndex, Path, Catalog], PageFetcher]
    """Wraps the default index, so that the user's mirror rules filter its pages."""


class InstalledArchives(NamedTuple):
    """The result of `archives_of`."""

    roots: list[CID]
    """The CIDs of the archives that the store has now."""
    from_pip_cache: list[str]
    """The names of the files that were imported from pip's cache."""
    missing: list[str]
    """The releases for which no archive was found, as "NAME VERSION"."""


def installed() -> dict[Release, str | None]:
    """Return the installed releases, with the SHA-256 of their file if it is known.

    Raises PipMissing, also for pip before 22.2.
    """
    # The command is `PYTHON -m pip ARGUMENTS…`.
    python, _, _, *arguments = pip_command("inspect", ["inspect"], os.environ)
    output = run_pip(Path(python), *arguments)
    # A .pth file may have printed something before the report.
    report = json.loads(output[max(f"\n{output}".find("\n{"), 0) :])
    releases: dict[Release, str | None] = {}
    for package in report["installed"]:
        metadata = package["metadata"]
        hashes = package.get("direct_url", {}).get("archive_info", {}).get("hashes", {})
        try:
            release = canonicalize_name(metadata["name"]), Version(metadata["version"])
        except InvalidVersion:
            continue
        releases[release] = hashes.get("sha256")
    return releases


async def _fetch_missing_pages(
    settings: Settings, names: Iterable[str], apply_mirror_rules: MirrorRulesWrapper
) -> None:
    """Fetch the pages that the catalog lacks, for projects from the default index (upstream).

    Errors are ignored. The pages are stored, and dpip's server will serve them later. So the user's
    mirror rules are applied to upstream, as the server would have done.
    """
    upstream = ConfiguredIndex(settings)
    async with contextlib.aclosing(upstream):
        with Databases(settings.home) as databases:
            catalog, routes = databases.catalog, databases.routes()
            source = apply_mirror_rules(upstream, settings.home, catalog)
            client = ConfiguredClient(upstream, source, FreshnessPolicy())
            pages = PageCache(catalog, client, PageWrites(settings.timeouts), settings.timeouts)

            async def fetch_page(name: str) -> None:
                if routes.source_of(name) == DEFAULT_SOURCE and catalog.page_record(name) is None:
                    with contextlib.suppress(DpipError):
                        await pages.get(PageRequest(name))

            await asyncio.gather(*map(fetch_page, set(names)))


def archives_of(
    settings: Settings, content_store: Archives, apply_mirror_rules: MirrorRulesWrapper
) -> InstalledArchives:
    """Find the archives of the installed releases, and import those that only pip's cache has."""
    releases = installed()
    result = InstalledArchives(roots=[], from_pip_cache=[], missing=[])
    if not settings.offline:
        asyncio.run(
            _fetch_missing_pages(settings, [name for name, _ in releases], apply_mirror_rules)
        )
    with Databases(settings.home) as databases:
        catalog = databases.catalog
        files_by_release = {release: _files_of_release(catalog, release) for release in releases}
        to_import = []
        for files in files_by_release.values():
            if not any(_is_stored(content_store, file) for file in files):
                # Import only files of the node's own index. A file of any other index may be
                # private, and this command cannot mark it as private: only the node can.
                to_import += [file for file in files if file.index_url == OWN_INDEX]
        if to_import:
            result.from_pip_cache.extend(_import_cached(to_import, content_store.files, catalog))

        stored_roots = _stored_roots_by_release(content_store, releases)
        for release, sha256 in releases.items():
            # A root is found by the hash that pip has recorded, by the files on the project's
            # pages, or by the name of a stored file. The key is the SHA-256, so each counts once.
            roots: dict[str, CID] = {}
            if sha256 and (archive := content_store.find(sha256)):
                roots[sha256] = archive.root
            roots |= _ensure_roots(content_store, files_by_release[release])
            roots |= stored_roots.get(release, {})
            result.roots.extend(roots.values())
            if not roots:
                name, version = release
                result.missing.append(f"{name} {version}")
    return result


def parse_filename_or_requirement(text: str) -> tuple[str, Callable[[str], bool]] | None:
    """Parse an argument such as `six-1.17.0.tar.gz` or `six<2`, and return None if it is neither.

    The result is the project's normalized name, and a function that returns whether the argument
    matches a file name.
    """
    if release := release_of(text):
        project, _ = release
        return project, lambda filename: filename == text
    try:
        requirement = Requirement(text)
    except InvalidRequirement:
        return None
    name = canonicalize_name(requirement.name)

    def matches(filename: str) -> bool:
        project, version = release_of(filename) or ("", "")
        return project == name and requirement.specifier.contains(version, prereleases=True)

    return name, matches


def matching_archives(home: Path, content_store: Archives, text: str) -> list[CID]:
    """Return the roots of the stored archives that a file name or a requirement matches."""
    if (parsed := parse_filename_or_requirement(text)) is None:
        return []
    name, matches = parsed
    with Databases(home) as databases:
        files = databases.catalog.files_of_all_indexes(name)
    roots = _ensure_roots(content_store, [file for file in files if matches(file.filename)])
    if release_of(text):
        # The caller has already looked for this file name in the content store.
        return list(roots.values())
    # A file name can have any separators where the normalized name has a hyphen.
    similar = content_store.named_like(f"{name}-".replace("-", "%"))
    stored_roots = {each.sha256: each.root for each in similar if matches(each.filename)}
    return list((stored_roots | roots).values())


def _files_of_release(catalog: Catalog, release: Release) -> list[FileRecord]:
    """Return the files of a release that have a SHA-256 in any index."""
    project, _ = release
    files = catalog.files_of_all_indexes(project)
    return [file for file in files if file.sha256 and release_of(file.filename) == release]


def _is_stored(content_store: Archives, file: FileRecord) -> bool:
    sha256 = file.sha256 or ""
    return bool(content_store.files.find(sha256, file.filename) or content_store.find(sha256))


def _stored_roots_by_release(
    content_store: Archives, releases: Container[Release]
) -> dict[Release, dict[str, CID]]:
    """Return the roots of the stored archives of some releases, by release and then by SHA-256."""
    by_release: dict[Release, dict[str, CID]] = {}
    for archive in content_store.listing():
        release = release_of(archive.filename)
        if release is not None and release in releases:
            by_release.setdefault(release, {})[archive.sha256] = archive.root
    return by_release


def _ensure_roots(content_store: Archives, files: list[FileRecord]) -> dict[str, CID]:
    """Return the roots of those files that are completely downloaded, by their SHA-256.

    A file has a root only once it is in the IPFS content store, so it is added there if necessary.
    """
    roots = {}
    content_store.claims.add(file.filename for file in files)
    for file in files:
        downloaded = content_store.files.find(file.sha256 or "", file.filename)
        if downloaded is not None:
            with ipfs_errors():
                archive = content_store.add(downloaded.sha256)
            roots[archive.sha256] = archive.root
    return roots


def _import_cached(
    files: list[FileRecord], downloads: ArchiveStore, catalog: Catalog
) -> Iterator[str]:
    """Import files from pip's cache; yield their names."""
    try:
        cache = Path(last_line(run_pip(environment_python(), "cache", "dir")))
    except PipMissing:
        return  # This is also raised if pip fails, as `pip cache dir` does when the cache is off.
    files_by_hash = {file.sha256: file for file in files}
    sizes = {file.size for file in files}
    # If the size of any file is unknown, all files in the cache have to be hashed.
    wanted_sizes = None if None in sizes else sizes
    for body in _cached_files(cache, wanted_sizes):
        sha256 = hashlib.sha256(body).hexdigest()
        if (file := files_by_hash.pop(sha256, None)) is None:
            continue
        # Another command may be importing the same file.
        part = downloads.scratch / f"{ORIGIN}-{os.urandom(8).hex()}.part"
        with disk_errors(part):
            part.write_bytes(body)
            stored = downloads.put(part, sha256, file.filename)
        record = ArchiveRecord(
            sha256=sha256,
            filename=file.filename,
            size=stored.size,
            cid=None,
            origin=ORIGIN,
            stored_at=time.time(),
        )
        catalog.put_archive(record).result()
        yield file.filename


def _cached_files(cache: Path, sizes: Container[int | None] | None) -> Iterator[bytes]:
    """Yield the contents of the cached files whose size is in `sizes`. None allows any size."""
    for body in all_bodies(cache):
        if sizes is None or body.size in sizes:
            with contextlib.suppress(OSError):
                yield b"".join(body.pieces())
