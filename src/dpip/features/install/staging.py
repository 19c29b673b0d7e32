"""All or nothing: everything is prepared in a folder beside its place, and then renamed.

Until `commit`, the target has no new file but that folder, which is removed in any case. `commit`
only adds, so an error or a signal is undone by renaming back.

A kill cannot be undone, but needs no journal either. A package counts as installed once its
`.dist-info` is there, and these are moved last. So the same command installs what is still missing,
and finds some of its files in place already, with the right content.
"""

from __future__ import annotations

import contextlib
import filecmp
import os
import shutil
from typing import TYPE_CHECKING

from dpip.base.system.locks import writing
from dpip.features.install.options import FallbackToPip
from dpip.features.install.signals import Stopped

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence
    from pathlib import Path

FOLDER = ".dpip-staging"


@contextlib.contextmanager
def staging(target: Path) -> Iterator[Path]:
    """Yield an empty folder in `target`. Another command of dpip waits until the block ends."""
    folder, lock = target / FOLDER, target / f"{FOLDER}.lock"

    def clean_up() -> None:
        shutil.rmtree(folder, ignore_errors=True)
        lock.unlink(missing_ok=True)

    with _created(target), writing(lock):
        try:
            shutil.rmtree(folder, ignore_errors=True)  # that of a command that was killed
            folder.mkdir()
            yield folder
        finally:
            try:
                clean_up()
            except Stopped:
                clean_up()  # Only the first signal interrupts.
                raise


@contextlib.contextmanager
def _created(target: Path) -> Iterator[None]:
    """Create a folder and its parents. After an error, remove those that were missing."""
    missing = [each for each in (target, *target.parents) if not each.exists()]
    try:
        target.mkdir(parents=True, exist_ok=True)
        yield
    except BaseException:
        for each in missing:
            with contextlib.suppress(OSError):
                each.rmdir()
        raise


def commit(trees: Sequence[Path], target: Path) -> None:
    """Move the contents of some folders into `target`: all of them, or after an error none.

    Raises FallbackToPip if a file would replace one with other content, and OSError.
    """
    merged, *others = trees
    for tree in others:
        for source, destination in list(_moves(tree, merged)):
            source.rename(destination)
    moves = sorted(_moves(merged, target), key=lambda move: move[0].suffix == ".dist-info")
    try:
        for source, destination in moves:
            source.rename(destination)
    except BaseException:
        for source, destination in reversed(moves):
            if not os.path.lexists(source):
                destination.rename(source)
        raise


def _moves(tree: Path, target: Path) -> Iterator[tuple[Path, Path]]:
    """Yield the topmost files and folders of a tree that `target` lacks, each with its place."""
    for source in tree.iterdir():
        destination = target / source.name
        if not os.path.lexists(destination):
            yield source, destination
        elif destination.is_symlink():
            raise FallbackToPip(f"{source.name} would be written through a link")
        elif source.is_dir() and destination.is_dir():
            yield from _moves(source, destination)
        elif not _is_same(source, destination):
            # Which one stays depends on pip's order, and the old one could not be brought back.
            raise FallbackToPip(f"{source.name} would replace another file of that name")


def _is_same(new: Path, old: Path) -> bool:
    """Packages of one namespace often share an `__init__.py`."""
    if new.stat().st_mode != old.stat().st_mode:
        return False
    # Bytecode has the time of its source, and Python renews it if that is wrong.
    return new.parent.name == "__pycache__" or filecmp.cmp(new, old, shallow=False)
