"""uv's own cache, from which it installs without asking the node."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.base.http.pip_config import public_index

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Sequence


class UvCacheNotCleaned(DpipError):
    """uv's cache has packages that the rules forbid, and uv cannot remove them."""

    slug = "uv-cache-not-cleaned"


class UvCache:
    """The cache of the program `uv`; `options` may name another folder. Raises OSError."""

    def __init__(self, uv: str, options: Sequence[str] = ()) -> None:
        self._command = [uv, "cache", *options]
        found = subprocess.run([*self._command, "dir"], capture_output=True, check=False)
        self._folder = Path(os.fsdecode(found.stdout).strip()) if found.returncode == 0 else None

    def public_pages(self, is_private: Callable[[str], bool]) -> set[str]:
        """Return the private names for which the cache has a page of the public index.

        uv uses a page for ten minutes without asking, and has no variable that makes it ask.
        """
        return {
            page.stem
            for page in self._glob("simple-v*/pypi/*.rkyv")
            if is_private(page.stem) and public_index().files.encode() in page.read_bytes()
        }

    def releases(self) -> set[tuple[str, str]]:
        """Return name and version of the wheels and source distributions from indexes."""
        wheels = self._glob("wheels-v*/pypi/*/*", "wheels-v*/index/*/*/*")
        sdists = self._glob("sdists-v*/pypi/*/*", "sdists-v*/index/*/*/*")
        # Entries with a suffix are records about a wheel; uv also has them for mere metadata.
        unpacked = (path for path in wheels if path.suffix not in {".http", ".msgpack", ".lock"})
        return {(path.parent.name, path.name.partition("-")[0]) for path in (*unpacked, *sdists)}

    def remove(self, names: Collection[str]) -> None:
        """Remove all entries of some projects. Raises UvCacheNotCleaned."""
        if not names:
            return
        # Without --force, uv waits for all other uv processes. Old versions have no such option.
        for options in (["--force"], []):
            command = [*self._command, "clean", "--quiet", *options, "--", *names]
            if subprocess.run(command, capture_output=True, check=False).returncode == 0:
                return
        listed = " ".join(sorted(names))
        raise UvCacheNotCleaned(
            f"uv could use its cached copy of {listed}, which your rules forbid",
            hint=f"run `uv cache clean {listed}`",
        )

    def _glob(self, *patterns: str) -> list[Path]:
        return (
            [path for each in patterns for path in self._folder.glob(each)] if self._folder else []
        )
