"""Reads and checks wheels and source archives on disk."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.archives import InvalidArchive
from dpip.resolver.errors import BadMetadata
from dpip.simple import archive_metadata

if TYPE_CHECKING:
    from pathlib import Path

    from dpip.resolver.fetch.downloads import Downloads
    from dpip.resolver.search.facts import CandidateFile


def wheel_metadata(path: Path, filename: str) -> bytes:
    """Return the METADATA of a wheel on disk.

    Raises BadMetadata, also for a zip archive that different programs would read differently.

    `filename` is its name on the index, which says whose metadata to look for.
    """
    try:
        return archive_metadata.read_wheel(path, filename)
    except (InvalidArchive, OSError) as error:
        raise BadMetadata(f"{filename}: {error}") from None


def metadata_of_download(path: Path, file: CandidateFile, downloads: Downloads) -> bytes:
    """Return `wheel_metadata` of a file whose hash has been verified. Each is checked only once.

    `downloads` remembers the result for this run.
    """
    if file.sha256 is None:
        return wheel_metadata(path, file.filename)
    key = file.sha256, file.filename
    if key not in downloads.checked_metadata:
        downloads.checked_metadata[key] = wheel_metadata(path, file.filename)
    return downloads.checked_metadata[key]


def check_source(path: Path, filename: str) -> None:
    """Raise BadMetadata for a zip archive that different programs would read differently."""
    try:
        if archive_metadata.is_zip(path):
            archive_metadata.read_source(path)
    except (InvalidArchive, OSError) as error:
        raise BadMetadata(f"{filename}: {error}") from None
