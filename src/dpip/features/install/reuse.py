"""Which prepared wheels an install takes from the cache, and which it keeps there (decision 66)."""

from __future__ import annotations

import math
import os
import shutil
import threading
from contextlib import contextmanager, suppress
from functools import cached_property
from typing import TYPE_CHECKING

from dpip import __version__, settings
from dpip.base import debug_log
from dpip.base.errors import DpipError
from dpip.base.system.files import inherited_ownership
from dpip.client import control
from dpip.features.install.option_names import Option
from dpip.features.install.wheels import encode_metadata
from dpip.ipc.admin import STORE_USE
from dpip.store.archives.install_cache import InstallCache, entry_name
from dpip.store.archives.prepared_wheel import EntryManifest, EntryWriter, clone, is_like_new

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from dpip.features.install.distributions import PackageMetadata
    from dpip.features.install.environment import ExaminedCommand, Scheme
    from dpip.installer.wheel_install import InstallPlan
    from dpip.resolver.search.facts import CandidateFile
    from dpip.store.archives.prepared_wheel import PreparedWheel

LEFT_FREE = 2**28
"""Bytes of the disk that a copy in the cache must not take: the install still has to finish."""


class WheelReuse:
    """The prepared wheels, for one install into the staging folder `folder`. Thread-safe.

    Nothing here fails: a cache that cannot be used is like an empty one that stays empty.
    """

    def __init__(
        self, examined: ExaminedCommand, scheme: Scheme, folder: Path, *, may_keep: bool = True
    ) -> None:
        self._settings = settings.load(environ=examined.command.environ)
        self.cache = InstallCache(self._settings.home)
        self._is_on = not examined.options.has_no_cache and self.cache.open_prepared()
        wanted = self._settings.link_mode
        self.link_mode = wanted if self._is_on and self._works(wanted, folder) else "copy"
        """How files really get from the cache into this destination."""
        self._may_keep = may_keep and self._is_on
        self._key = _key(examined, scheme, folder, self.link_mode)
        # People reinstall to repair an environment, whose damage may have come from the cache.
        self._checks_hashes = bool(examined.options.get(Option.FORCE_REINSTALL))
        self._found: dict[str, PreparedWheel | None] = {}
        """These three are by the name of the entry."""
        self._kept: set[str] = set()
        self._used: dict[str, int] = {}
        """The bytes of the entries that this install has found or added."""
        self._lock = threading.Lock()

    def _works(self, link_mode: str, folder: Path) -> bool:
        """Try a mode. It depends on the file system, and on both folders being in one mount."""
        if link_mode == "copy":
            return True
        with suppress(OSError), self.cache.temporary_folder() as temporary:
            (temporary / "probe").write_bytes(b"probe")
            share = os.link if link_mode == "hardlink" else clone
            share(str(temporary / "probe"), str(folder / "probe"))
            if link_mode == "clone":
                return True
            # A link does not get the group or access control list that a folder gives to new files.
            acls = {inherited_ownership(each)[1] for each in (temporary, folder)}
            return len(acls) == 1 and is_like_new((folder / "probe").stat(), folder.stat())
        return False

    def describe_link_mode(self) -> str:
        """Return the mode in use, with the reason if the settings ask for another one."""
        wanted = self._settings.link_mode
        if self.link_mode == wanted:
            return wanted
        if not self._is_on:
            return "copy, because the cache is turned off or cannot be used"
        verb = "cloned" if wanted == "clone" else "linked"
        return f"copy, because files cannot be {verb} from {self._settings.home} to the destination"

    def find(self, file: CandidateFile) -> PreparedWheel | None:
        """Return a wheel if it is kept for installs like this one."""
        if not (self._is_on and file.sha256):
            return None
        if (name := self._name(file)) not in self._found:
            prepared = self.cache.prepared(name, with_hashes=self._checks_hashes)
            debug_log.cache_lookup("prepared wheel", file.filename, is_hit=prepared is not None)
            with self._lock:
                self._found[name] = prepared
                if prepared:
                    self._used[name] = prepared.summary.size
        return self._found[name]

    def discard(self, file: CandidateFile) -> None:
        """Delete a wheel that was found, and has turned out to be damaged."""
        self.cache.discard(self._name(file))

    @contextmanager
    def keeping(
        self, file: CandidateFile | None, package: PackageMetadata, plan: InstallPlan
    ) -> Iterator[EntryWriter | None]:
        """Yield a writer, whose entry is kept unless the block raises; None if there is no room."""
        # A wheel that pip has built has no hash by which it could be found.
        name = self._name(file) if file and file.sha256 and self._may_keep else ""
        if not (file and name and self._reserve(name, package.unpacked_size)):
            yield None
            return
        with self.cache.temporary_folder() as folder:
            manifest = EntryManifest(name, self.link_mode, encode_metadata(package), plan)
            yield (writer := EntryWriter(str(folder), manifest))
            with suppress(OSError):
                size = writer.finish(file.filename)
                self.cache.add(name, folder)
                with self._lock:
                    self._used[name] = size

    def give_back_space(self) -> bool:
        """Delete what this install has kept; return whether that took space of its own."""
        for name in self._kept:
            self.cache.discard(name)
        return bool(self._kept) and self.link_mode == "copy"

    def has_disk_space(self, size: int = 0) -> bool:
        """Return whether the disk can spare an entry of `size` bytes."""
        if self.link_mode != "copy":
            return True  # It shares its space with the environment.
        try:
            return size + LEFT_FREE <= shutil.disk_usage(self.cache.prepared_folder).free
        except OSError:
            return False

    def _name(self, file: CandidateFile) -> str:
        assert file.sha256
        # The wheel has been checked against its name, so under another one it is checked again.
        return entry_name(file.sha256, ascii((file.filename, self._key)))

    def _reserve(self, name: str, size: int) -> bool:
        """Return whether there is room for an entry of up to `size` bytes, and count it if so."""
        with self._lock:
            self._used.pop(name, None)  # It was found, and had changed.
            if fits := self.has_disk_space(size) and sum(self._used.values()) + size <= self._room:
                self._used[name] = size
                self._kept.add(name)
        return fits

    @cached_property
    def _room(self) -> float:
        """The bytes that the size limit leaves for prepared wheels. The node would remove more."""
        own = self.cache.size()
        try:
            # Only the node knows the default limit, and the size of its archives.
            use = control.admin(self._settings.home).get(STORE_USE)
            limit, others = use["limit"], use["size"] - own.prepared
        except DpipError:
            limit, others = self._settings.store_size or 0, own.bytecode
        return limit - others if limit else math.inf


def _key(examined: ExaminedCommand, scheme: Scheme, folder: Path, link_mode: str) -> list[object]:
    """Return all that a prepared wheel depends on, besides the wheel.

    Scripts, the files that say who has installed it, and the permissions of copies and clones are
    made anew in each install. Their bytecode is stored apart, for each compiler.
    """
    # A prepared wheel is not checked again, and a newer dpip may refuse what an older one has kept.
    key: list[object] = [__version__, link_mode]
    key += [scheme.purelib, scheme.platlib, scheme.scripts, scheme.include]
    if link_mode == "hardlink":
        # All links to a file have the same permissions, and bytecode is linked too.
        key.append(folder.stat().st_mode & 0o666)
        if examined.options.get(Option.COMPILE, "1"):
            has_times = not examined.command.environ.get("SOURCE_DATE_EPOCH")
            key += [examined.python.compiler, has_times]
    return key
