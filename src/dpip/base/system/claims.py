"""Claims: how a running command keeps other processes from deleting the files that it needs.

A claim is a list of file names beside a lock file. It counts while its process holds that lock, so
a command that is killed leaves no claim, and the next reader removes what is left of it.

Adding names and deleting a file exclude each other, by one more lock. So once `FileClaim.add` has
returned, a file of such a name that is there, or that arrives later, stays.

All of this is skipped on a disk that is full or read-only, where claims cannot be written.
"""

from __future__ import annotations

import contextlib
import os
import time
from typing import TYPE_CHECKING, Self

from dpip.base.errors import StoreBusy
from dpip.base.system.locks import is_held, try_lock, wait_for_lock
from dpip.base.timeouts import Timeouts

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator
    from pathlib import Path

_NAMES = ".names"


class FileClaim(contextlib.ExitStack):
    """The claim of one command, in the `folder` of all claims. It ends with the `with` block."""

    def __init__(self, folder: Path) -> None:
        super().__init__()
        self._folder = folder
        self._names: set[str] = set()
        self.path = folder / f"{int(time.time())}-{os.urandom(8).hex()}.lock"
        """The lock file. Its name begins with the time at which the claim was made."""

    def __enter__(self) -> Self:
        # Under the lock, so that no reader takes the new file for that of a killed command.
        with _excluding_others(self._folder), contextlib.suppress(OSError):
            release = try_lock(self.path)
            self.callback(_remove, self.path)
            self.callback(release)
        return self

    def add(self, filenames: Iterable[str]) -> None:
        """Claim files by their names. Look whether they are stored only afterwards."""
        if new := set(filenames) - self._names:
            self._names |= new
            with (
                _excluding_others(self._folder),
                contextlib.suppress(OSError),
                self.path.with_suffix(_NAMES).open("a", encoding="utf-8") as file,
            ):
                file.writelines(f"{name}\n" for name in new)

    def release(self) -> None:
        """Give up the files that were claimed so far, such as after pinning them."""
        self._names = set()
        with _excluding_others(self._folder), contextlib.suppress(OSError):
            self.path.with_suffix(_NAMES).unlink()


class Claims:
    """The claims in a folder, for whoever deletes files. The caller's `own` does not count.

    Without a folder, nothing is claimed.
    """

    def __init__(self, folder: Path | None, own: FileClaim | None = None) -> None:
        self._folder = folder
        self._own = own
        self._read: dict[Path, tuple[object, set[str]]] = {}
        """The version and the names of each list."""

    def add(self, filenames: Iterable[str]) -> None:
        """Add files to the caller's own claim, if it has one: a node has none."""
        if self._own is not None:
            self._own.add(filenames)

    def release(self) -> None:
        """Empty the caller's own claim."""
        if self._own is not None:
            self._own.release()

    @contextlib.contextmanager
    def deleting(self, filename: str) -> Iterator[bool]:
        """Yield whether a file may be deleted. Nobody can claim it during the block."""
        with _excluding_others(self._folder):
            yield not any(filename in self._names_of(claim) for claim in self._running())

    def names(self) -> set[str]:
        """Return the names of all files that are claimed at the moment."""
        with _excluding_others(self._folder):
            return set().union(*map(self._names_of, self._running()))

    def oldest(self) -> int | None:
        """Return when the oldest claim was made, in seconds since the epoch; None without any."""
        with _excluding_others(self._folder):
            starts = [int(claim.name.partition("-")[0]) for claim in self._running()]
        return min(starts, default=None)

    def _running(self) -> list[Path]:
        """Return the lock files of the claims that count, and remove those of ended commands."""
        running = []
        for claim in self._folder.glob("[0-9]*-*.lock") if self._folder else ():
            if not is_held(claim):
                _remove(claim)
            elif self._own is None or claim != self._own.path:
                running.append(claim)
        return running

    def _names_of(self, claim: Path) -> set[str]:
        path = claim.with_suffix(_NAMES)
        try:
            status = path.stat()
            version = status.st_size, status.st_mtime_ns
            if path not in self._read or self._read[path][0] != version:
                self._read[path] = version, set(path.read_text("utf-8", "replace").splitlines())
        except FileNotFoundError:
            return set()
        return self._read[path][1]


@contextlib.contextmanager
def _excluding_others(folder: Path | None) -> Iterator[None]:
    with contextlib.ExitStack() as stack:
        if folder is not None:
            with contextlib.suppress(OSError):
                folder.mkdir(mode=0o700, exist_ok=True)
                stack.callback(_lock_all_claims(folder))
        yield


def _lock_all_claims(folder: Path) -> Callable[[], None]:
    try:
        return wait_for_lock(folder / "claims.lock", Timeouts.from_environment().claims_lock)
    except TimeoutError:
        raise StoreBusy(
            "another command is deleting stored files, and does not finish",
            hint="if `dpip store gc` is suspended, let it go on or end it",
        ) from None


def _remove(claim: Path) -> None:
    for path in (claim.with_suffix(_NAMES), claim):
        with contextlib.suppress(OSError):
            path.unlink()
