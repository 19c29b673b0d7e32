"""Downloads the files of pins in parallel, and verifies them.

Resolving uses metadata files only. After the download, the METADATA in the wheel must match them;
otherwise the index served inconsistent data and the solution may be wrong. Archives that different
programs would read differently are rejected.
"""

from __future__ import annotations

import threading
from functools import partial
from typing import TYPE_CHECKING, Any

from dpip.base.errors import UsageError
from dpip.base.files.output import refuse_planted_path
from dpip.base.http.urls import local_path
from dpip.base.system.folders import make_folder
from dpip.base.system.names import inside
from dpip.base.threads.workers import in_parallel
from dpip.resolver.errors import BadMetadata, CannotWrite, HashMismatch, MetadataDiffers
from dpip.resolver.fetch.downloads import MAX_TRANSFERS, check_other_hashes
from dpip.resolver.fetch.find_links import is_on_disk
from dpip.resolver.metadata import local_archives, records, sources

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from pathlib import Path

    from dpip.resolver.fetch.downloads import Downloads
    from dpip.resolver.search.result import Pin


def download(
    pins: Sequence[Pin],
    directory: Path,
    downloads: Downloads,
    progress: Callable[[int, int, str], Any] = lambda _total, _done, _name: None,
) -> list[Path]:
    """Download the files of pins into `directory`; return their paths in order of the pins.

    Pins without an archive are skipped. Existing files with the right hash are kept, and
    interrupted downloads are resumed. `progress` is called with the total number of bytes, those
    done, and the first package that is not complete. Raises DpipError; files that were verified
    before stay.
    """
    chosen = [pin for pin in pins if pin.has_file]
    _require_distinct_names(chosen)
    try:
        make_folder(directory)
    except OSError as error:
        raise CannotWrite.because(error, directory) from None
    # One archive may have several projects.
    by_file: dict[tuple[str, str | None], list[Pin]] = {}
    for pin in chosen:
        by_file.setdefault((pin.file.filename, pin.file.sha256), []).append(pin)
    total = sum(pin.file.size or 0 for pin, *_ in by_file.values())
    awaited = [pin.name for pin, *_ in by_file.values()]
    done, lock = 0, threading.Lock()

    def count(amount: int) -> None:
        nonlocal done
        with lock:
            done += amount
            progress(max(total, done), done, awaited[0] if awaited else "")

    def download_file(pin: Pin, *others: Pin) -> None:
        target = inside(directory, pin.file.filename)
        try:
            # A file with the right hash would be kept, but its owner could change it later.
            refuse_planted_path(target)
            downloads.copy_to(pin.file, target, count)
            try:
                for each in (pin, *others):
                    _verify(each, target, downloads)
            except (MetadataDiffers, BadMetadata, HashMismatch):
                # With `--find-links wheels --download wheels`, it is the user's own file.
                if not (is_on_disk(pin.file) and local_path(pin.file.url).samefile(target)):
                    target.unlink()
                raise
        except OSError as error:
            raise CannotWrite.because(error, target) from None
        with lock:
            awaited.remove(pin.name)
        count(0)

    count(0)
    in_parallel([partial(download_file, *same) for same in by_file.values()], MAX_TRANSFERS)
    return [inside(directory, pin.file.filename) for pin in chosen]


def _require_distinct_names(pins: Sequence[Pin]) -> None:
    """Raise UsageError if two files have one name, such as the `main.tar.gz` of repositories."""
    by_name: dict[str, Pin] = {}
    for pin in pins:
        # Many file systems ignore the case of names.
        other = by_name.setdefault(pin.file.filename.casefold(), pin)
        if other.file.url != pin.file.url:
            raise UsageError(
                f"the files of {other.name} and {pin.name} are both called {pin.file.filename}",
                hint="download each into a folder of its own",
            )


def _verify(pin: Pin, path: Path, downloads: Downloads) -> None:
    """Compare a downloaded file with the metadata that was used to resolve.

    Raises HashMismatch, MetadataDiffers, or BadMetadata for a zip archive that different programs
    would read differently.
    """
    check_other_hashes(path, pin.file)
    if pin.file.kind != "wheel":
        local_archives.check_source(path, pin.file.filename)
        return
    text = local_archives.metadata_of_download(path, pin.file, downloads)
    if pin.read_from.kind != "wheel":
        return
    downloaded = records.from_metadata(sources.identified(text, pin.file), pin.file.filename)
    if pin.read_from.url == pin.file.url and downloaded != pin.record:
        was, now = set(map(str, pin.record.requires)), set(map(str, downloaded.requires))
        change = ", ".join(sorted(now ^ was)) or "its fields"
        raise MetadataDiffers(
            f"{pin.file.filename} has other metadata than the index served: {change} differ"
        )
