"""The guards of all catalogs in a home: that of the node's own index, and one for each extra index.

An extra index may be a mirror of the public index, so the rules about public projects apply to it.
It may also be a company's, so a name that only extra indexes have is kept from peers.
"""

from __future__ import annotations

import contextlib
import re
from typing import TYPE_CHECKING

from dpip.guard.policy import Guard
from dpip.guard.rules import NoticeKind, PackageBlocked, version_of
from dpip.home import Home
from dpip.mirror.catalog.catalog import Catalog
from dpip.mirror.files.content_store import extra_index_folder
from dpip.simple.names import normalize

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from dpip.guard.rules import Notice, Ruling

_ARCHIVE = re.compile(r"(?i).{,255}\.(?:whl|zip|egg|t[gbxl]z|tar(?:\.\w+)?)")
_BEFORE_VERSION = re.compile(r"(?i)-v?\d")


class ExtraIndexGuard(Guard):
    """The guard of an extra index. Its requests are not saved, because peers can read those."""

    def __init__(self, main: Guard, catalog: Catalog, url: str) -> None:
        super().__init__(main.policy, catalog, main.source_of, lambda: url, main.now)
        self._main = main
        self.warnings = main.warnings

    def applies(self, ruling: Ruling, *, is_public: bool) -> bool:
        """Return whether a ruling is meant. A project here may be private without a route."""
        return ruling.private or super().applies(ruling, is_public=is_public)

    def about_file(self, key: str, filename: str) -> Notice | None:
        """Return the notice of a file. A copy of a file that is blocked upstream is blocked too."""
        same = self._main.about_file(key, "")
        if same is not None and same.filename and same.kind is NoticeKind.BLOCKED:
            return same
        return super().about_file(key, filename)


class Guards:
    """The guards of a home. The methods block, and are thread-safe."""

    def __init__(self, home: Path, main: Guard) -> None:
        self.main = main
        self._home = home
        self._extra: dict[Path, Guard] = {}

    def add(self, url: str, catalog: Catalog) -> Guard:
        """Return the guard for an extra index that the node has opened."""
        folder = extra_index_folder(self._home, url)
        with contextlib.suppress(OSError):
            (folder / "url").write_text(url, "utf-8")
        guard = self._extra[folder] = ExtraIndexGuard(self.main, catalog, url)
        return guard

    def in_use(self) -> list[Guard]:
        """Return the guards that clients have used since the start, the main one first."""
        return [self.main, *self._extra.values()]

    @contextlib.contextmanager
    def all(self) -> Iterator[list[Guard]]:
        """Yield all guards, the main one first. Other catalogs are opened for that time."""
        with contextlib.ExitStack() as stack:
            found = self.in_use()
            for path in sorted(Home(self._home).extra_indexes.glob(f"*/{Home.catalog}")):
                if path.parent not in self._extra:
                    url, catalog = "", stack.enter_context(contextlib.closing(Catalog(path)))
                    with contextlib.suppress(OSError):
                        url = path.with_name("url").read_text("utf-8", "replace")
                    found.append(ExtraIndexGuard(self.main, catalog, url))
            yield found

    def is_only_on_extra_index(self, name: str) -> bool:
        """Return whether an extra index has a project that is not known to be public."""
        from dpip.resolve.popular_names import PROJECTS

        if not name or name in PROJECTS or self.main.known_files(name):
            return False
        with self.all() as guards:
            return any(guard.known_files(name) for guard in guards[1:])

    def has_rules_for(self, name: str, url: str) -> bool:
        """Return whether rules may leave files out of a project's page on an extra index."""
        return bool(ExtraIndexGuard(self.main, self.main.catalog, url).rules(name))

    def check_filename(self, filename: str) -> None:
        """Raise PackageBlocked if a file of this name is blocked, whichever host has it."""
        if not _ARCHIVE.fullmatch(filename):
            return
        # In `a-1-2.tar.gz`, the project is `a` or `a-1`.
        for name in (
            normalize(filename[: at.start()]) for at in _BEFORE_VERSION.finditer(filename)
        ):
            for guard in self.in_use():
                known = guard.catalog.files_named(name, filename, listed=False)
                by_name = guard.block_rules(name).block(version_of(name, filename), filename)
                for notice in (by_name, *(guard.about_file(file.key, filename) for file in known)):
                    if notice is not None and notice.kind is NoticeKind.BLOCKED:
                        raise PackageBlocked(notice.message, hint=notice.hint)
