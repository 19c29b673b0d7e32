"""Prepare an index page for the catalog, adding hashes that the index does not give.

A file without a SHA-256 is first served under a key derived from its URL. The first download
determines its hash; from then on the page has it, and all clients get the same bytes. The same
applies to the metadata of a wheel if upstream gives a wrong hash or none.
"""

from __future__ import annotations

import dataclasses
from typing import TYPE_CHECKING

from msgspec.structs import replace

from dpip.mirror.catalog.catalog import UNREADABLE
from dpip.simple.filenames import are_safe_filenames, is_safe_filename
from dpip.simple.render import file_key

if TYPE_CHECKING:
    from dpip.mirror.catalog.catalog import Catalog
    from dpip.simple.model import File, Project


def prepare_page(project: Project, catalog: Catalog) -> Project:
    """Return the page with known hashes added, and without files that have unsafe names."""
    safe = list(project.files)
    if not are_safe_filenames([file.filename for file in safe]):
        safe = [file for file in safe if is_safe_filename(file.filename)]
    lacks_hashes = any(not file.core_metadata and file.is_wheel for file in safe)
    if lacks_hashes and (known := catalog.metadata_hashes(project.name)):
        safe = [_with_metadata(file, known) for file in safe]
    files = [
        file if "sha256" in file.hashes and file.size else _with_known_hash(file, catalog)
        for file in safe
    ]
    return dataclasses.replace(project, files=tuple(files))


def _with_metadata(file: File, known: dict[tuple[str, str], str]) -> File:
    sha256 = known.get((file_key(file), file.filename))
    if file.core_metadata or sha256 is None:
        return file
    if sha256 == UNREADABLE:
        return replace(file, unreadable=file.core_metadata is None)
    return replace(file, core_metadata={"sha256": sha256})


def _with_known_hash(file: File, catalog: Catalog) -> File:
    sha256, size = file.sha256, file.size
    if sha256 is None:
        known = catalog.file(file_key(file), file.filename)
        if known is None or known.sha256 is None:
            return file
        sha256, size = known.sha256, size or known.size
    if size is None:
        stored = catalog.archive(sha256)
        size = stored.size if stored is not None else None
    if (sha256, size) == (file.sha256, file.size):
        return file
    return replace(file, hashes={**file.hashes, "sha256": sha256}, size=size)
