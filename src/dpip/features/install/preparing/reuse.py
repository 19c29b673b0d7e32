"""Lets an install reuse the wheels that earlier installs have unpacked.

A *prepared wheel* is an entry of dpip's cache with the files of a wheel, their paths in an
environment, and its parsed metadata. Installing from it saves downloading and unzipping the wheel.
The *link mode* says how its files get into the environment: as a "copy", as a copy-on-write
"clone", or as a "hardlink".

`store/archives/` stores the entries. This module decides which link mode works for a destination,
which entry fits an install (`find`, called by `preparing.py`), and whether there is room for a new
entry (`new_entry`, called by `trees.py`).

See docs/design.md#prepared-wheels.
"""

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
from dpip.base.units import format_size
from dpip.client.node import queries
from dpip.client.run.temporary_home import is_temporary
from dpip.features.install.choosing.wheels import encode_metadata
from dpip.features.install.pip_command.option_names import Option
from dpip.ipc.admin import STORE_USE
from dpip.store.archives.install_cache import InstallCache, entry_name
from dpip.store.archives.prepared_wheel import EntryManifest, EntryWriter, clone, is_like_new

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator
    from pathlib import Path

    from dpip.features.install.choosing.distributions import PackageMetadata
    from dpip.features.install.pip_command.environment import ExaminedCommand, Scheme
    from dpip.installer.wheel_install import InstallPlan
    from dpip.resolver.search.facts import CandidateFile
    from dpip.store.archives.prepared_wheel import PreparedWheel

MIN_FREE_BYTES = 2**28
"""The bytes that must stay free on the disk after adding an entry, so the install can finish."""
LARGE_COPY = 10**9
"""The bytes that an install must copy from the cache before the user is told of hard links."""


class WheelReuse:
    """Finds and adds prepared wheels for one install, whose staging folder is `folder`.

    Thread-safe. Problems with the cache raise no errors: an unusable cache acts like an empty one.
    If `may_write_cache` is false, entries are found but none are added.
    """

    def __init__(
        self,
        examined: ExaminedCommand,
        scheme: Scheme,
        folder: Path,
        *,
        may_write_cache: bool = True,
    ) -> None:
        self._settings = settings.load(environ=examined.command.environ)
        self.cache = InstallCache(self._settings.home)
        is_off = examined.options.has_no_cache or is_temporary(examined.command.environ)
        self._is_enabled = not is_off and self.cache.open_prepared()
        configured_mode = self._settings.link_mode
        self.link_mode = "copy"
        """The link mode in use: the configured one if it works for this destination."""
        if self._is_enabled and self._supports_link_mode(configured_mode, folder):
            self.link_mode = configured_mode
        self._folder = folder
        self._may_write_cache = may_write_cache and self._is_enabled
        self._key = _key(examined, scheme, folder, self.link_mode)
        # People use --force-reinstall to repair an environment, whose damage may have come from the
        # cache. So the files of each entry are then checked against their hashes.
        self._checks_hashes = bool(examined.options.get(Option.FORCE_REINSTALL))
        self._lookups: dict[str, PreparedWheel | None] = {}
        """The results of `find`, by entry name. None stands for a cache miss."""
        self._added_entries: set[str] = set()
        self._entry_sizes: dict[str, int] = {}
        """The size in bytes of each entry that this install has found or added, by entry name."""
        self._lock = threading.Lock()

    def _supports_link_mode(self, link_mode: str, folder: Path) -> bool:
        """Return whether a test file can be linked or cloned from the cache into `folder`.

        That depends on the file system, and on both folders being in one mount.
        """
        if link_mode == "copy":
            return True
        with suppress(OSError), self.cache.temporary_folder() as temporary:
            (temporary / "probe").write_bytes(b"probe")
            link_or_clone = os.link if link_mode == "hardlink" else clone
            # A clone that has failed leaves an empty file, so each mode has a name of its own.
            probe = folder / f"probe-{link_mode}"
            link_or_clone(str(temporary / "probe"), str(probe))
            if link_mode == "clone":
                return True
            # A link does not get the group or access control list that a folder gives to new files.
            # So hard links are used only if they look like the files that pip would create there.
            _, cache_acl = inherited_ownership(temporary)
            _, folder_acl = inherited_ownership(folder)
            return cache_acl == folder_acl and is_like_new(probe.stat(), folder.stat())
        return False

    def describe_link_mode(self) -> str:
        """Return the mode in use, with the reason if the settings ask for another one."""
        configured_mode = self._settings.link_mode
        if self.link_mode == configured_mode:
            return configured_mode
        if not self._is_enabled:
            return "copy, because the cache is turned off or cannot be used"
        verb = "cloned" if configured_mode == "clone" else "linked"
        return f"copy, because files cannot be {verb} from {self._settings.home} to the destination"

    def advice(self, used: Iterable[PreparedWheel]) -> str:
        """Return a line about hard links if they would have spared a large copy, or else ""."""
        size = sum(file.size for prepared in used for file in prepared.manifest.plan.files)
        # Whoever has chosen a link mode knows the setting.
        has_no_clones = (self._settings.link_mode, self.link_mode) == ("clone", "copy")
        if size <= LARGE_COPY or not has_no_clones:
            return ""
        if not self._supports_link_mode("hardlink", self._folder):
            return ""
        return (
            f"dpip: copied {format_size(size)} from the cache. `dpip config set link_mode hardlink`"
            " saves that time and space, but an edit of a file then reaches all environments."
        )

    def find(self, file: CandidateFile) -> PreparedWheel | None:
        """Return the prepared wheel for a file, if the cache has one that fits this install."""
        if not (self._is_enabled and file.sha256):
            return None
        name = self._entry_name(file)
        if name not in self._lookups:
            prepared = self.cache.prepared(name, with_hashes=self._checks_hashes)
            debug_log.cache_lookup("prepared wheel", file.filename, is_hit=prepared is not None)
            with self._lock:
                self._lookups[name] = prepared
                if prepared:
                    self._entry_sizes[name] = prepared.summary.size
        return self._lookups[name]

    def discard(self, file: CandidateFile) -> None:
        """Delete the prepared wheel for a file, because it has turned out to be damaged."""
        self.cache.discard(self._entry_name(file))

    @contextmanager
    def new_entry(
        self, file: CandidateFile | None, package: PackageMetadata, plan: InstallPlan
    ) -> Iterator[EntryWriter | None]:
        """Yield a writer for a new entry, which is added to the cache unless the block raises.

        Yields None if the wheel is not to be cached, or if there is no room for it.
        """
        # A wheel that pip has built has no hash by which it could be found.
        if not (file and file.sha256 and self._may_write_cache):
            yield None
            return
        name = self._entry_name(file)
        if not self._reserve(name, package.unpacked_size):
            yield None
            return
        with self.cache.temporary_folder() as folder:
            manifest = EntryManifest(name, self.link_mode, encode_metadata(package), plan)
            writer = EntryWriter(str(folder), manifest)
            yield writer
            with suppress(OSError):
                size = writer.finish(file.filename)
                self.cache.add(name, folder)
                with self._lock:
                    self._entry_sizes[name] = size

    def delete_added_entries(self) -> bool:
        """Delete the entries that this install has added; return whether that frees disk space.

        It frees space only in the link mode "copy". Clones and hard links share their space with
        the installed files.
        """
        for name in self._added_entries:
            self.cache.discard(name)
        return bool(self._added_entries) and self.link_mode == "copy"

    def has_disk_space(self, size: int = 0) -> bool:
        """Return whether the disk can spare an entry of `size` bytes."""
        if self.link_mode != "copy":
            return True  # Clones and hard links share their space with the installed files.
        try:
            return size + MIN_FREE_BYTES <= shutil.disk_usage(self.cache.prepared_folder).free
        except OSError:
            return False

    def _entry_name(self, file: CandidateFile) -> str:
        assert file.sha256
        # The file name is part of the key because the wheel's metadata was checked against it.
        # The same bytes under another file name have to be checked again.
        return entry_name(file.sha256, ascii((file.filename, self._key)))

    def _reserve(self, name: str, size: int) -> bool:
        """Return whether there is room for an entry of up to `size` bytes, and count it if so."""
        with self._lock:
            # If this entry replaces a damaged one of the same name, the old size must not count.
            self._entry_sizes.pop(name, None)
            total_size = sum(self._entry_sizes.values()) + size
            fits = self.has_disk_space(size) and total_size <= self._size_budget
            if fits:
                self._entry_sizes[name] = size
                self._added_entries.add(name)
        return fits

    @cached_property
    def _size_budget(self) -> float:
        """The bytes that the store's size limit leaves for prepared wheels.

        The node enforces that limit, and would remove entries beyond it.
        """
        cache_size = self.cache.size()
        try:
            # Only the node knows the default limit, and the size of its archives.
            usage = queries.admin(self._settings.home).get(STORE_USE)
            limit = usage["limit"]
            other_bytes = usage["size"] - cache_size.prepared
        except DpipError:
            # Without an answer from the node, use the configured limit and what can be seen here.
            limit = self._settings.store_size or 0
            other_bytes = cache_size.bytecode
        # A limit of 0 means that there is none.
        return limit - other_bytes if limit else math.inf


def _key(examined: ExaminedCommand, scheme: Scheme, folder: Path, link_mode: str) -> list[object]:
    """Return the part of the cache key that describes the install, as opposed to the wheel.

    The key can omit what each install writes anew: scripts, files such as INSTALLER, and the
    permissions of copies and clones. The bytecode of copies and clones has a cache of its own.
    """
    # The key has dpip's version because a prepared wheel skips the safety checks of `wheels.py`,
    # and a newer dpip may check more strictly.
    key: list[object] = [__version__, link_mode]
    key += [scheme.purelib, scheme.platlib, scheme.scripts, scheme.include]
    if link_mode == "hardlink":
        # All links to a file have the same permissions, so the key needs the umask. The mode of the
        # new staging folder shows it.
        key.append(folder.stat().st_mode & 0o666)
        # Bytecode is linked too, so the key needs what the bytecode depends on.
        if examined.options.wants_bytecode:
            uses_timestamps = not examined.command.environ.get("SOURCE_DATE_EPOCH")
            key += [examined.python.compiler, uses_timestamps]
    return key
