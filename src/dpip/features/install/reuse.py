"""Which wheels an install takes unpacked from the cache, which it keeps there, and how.

Where files can be cloned or linked, an unpacked wheel takes no space beside its environment, so
each wheel is kept at once. Where they must be copied, keeping one costs time and doubles its space.
That is wasted on a wheel that is never installed again, as in a container or a CI job, so there a
wheel is kept only from its second install on (decision 66).
"""

from __future__ import annotations

import math
import os
import shutil
import threading
from contextlib import suppress
from functools import cached_property
from typing import TYPE_CHECKING

from dpip import settings
from dpip.base.errors import DpipError
from dpip.base.system.files import inherited_ownership
from dpip.client import control
from dpip.installer.unpacked_wheel import clone, is_like_new
from dpip.ipc.admin import STORE_USE
from dpip.store.archives.install_cache import InstallCache

if TYPE_CHECKING:
    from pathlib import Path

    from dpip.features.install.environment import ExaminedCommand
    from dpip.installer.unpacked_wheel import UnpackedWheel

LEFT_FREE = 2**28
"""Bytes of the disk that a copy in the cache must not take: the install still has to finish."""


class WheelReuse:
    """The unpacked wheels, for one install into the staging folder `folder`. Thread-safe.

    Nothing here fails: a cache that cannot be used is like an empty one that stays empty.
    """

    def __init__(self, examined: ExaminedCommand, folder: Path) -> None:
        self._settings = settings.load(environ=examined.command.environ)
        self.cache = InstallCache(self._settings.home)
        # pip turns its cache off for any value of the setting, even for "no".
        self._is_on = not examined.options.values("no-cache-dir") and self.cache.open_unpacked()
        wanted = self._settings.link_mode
        self.link_mode = wanted if self._is_on and self._works(wanted, folder) else "copy"
        """How files really get from the cache into this destination."""
        # People reinstall to repair an environment, whose damage may have come from the cache.
        self._checks_hashes = bool(examined.options.get("force-reinstall"))
        self._hashed: set[str] = set()
        self._hashing = threading.Lock()
        self._lock = threading.Lock()
        self._used: dict[str, int] = {}
        """The bytes of the entries that this install has found or added, by SHA-256."""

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

    def find(self, sha256: str, filename: str) -> UnpackedWheel | None:
        """Return the files of a wheel if they are kept."""
        if not (self._is_on and sha256):
            return None
        if self._checks_hashes:
            with self._hashing:
                if sha256 not in self._hashed:
                    self.cache.discard_if_changed(sha256)
                    self._hashed.add(sha256)
        files = self.cache.unpacked(sha256, self.link_mode)
        # The wheel has been checked against its name, so under another one it is checked again.
        if files is None or files.summary.filename != filename:
            return None
        with self._lock:
            self._used[sha256] = files.summary.size
        return files

    def keeps_at_once(self, sha256: str) -> bool:
        """Return whether an archive is unpacked into the cache, and installed from there."""
        # A wheel that pip has built has no hash by which it could be found.
        return bool(sha256) and self.link_mode != "copy"

    def keeps_afterwards(self, sha256: str) -> bool:
        """Note that an archive was installed; return whether to unpack it into the cache too."""
        is_copied = self._is_on and self.link_mode == "copy"
        return is_copied and bool(sha256) and self.cache.note_install(sha256)

    def reserve(self, sha256: str, size: int) -> bool:
        """Return whether there is room for an entry of `size` bytes, and count it if so."""
        try:
            free = shutil.disk_usage(self.cache.unpacked_folder).free
        except OSError:
            return False
        with self._lock:
            self._used.pop(sha256, None)  # It was found, and had changed.
            is_on_disk = size + LEFT_FREE * (self.link_mode == "copy") <= free
            if fits := is_on_disk and sum(self._used.values()) + size <= self._room:
                self._used[sha256] = size
        return fits

    @cached_property
    def _room(self) -> float:
        """The bytes that the size limit leaves for unpacked wheels. The node would remove more."""
        own = self.cache.size()
        try:
            # Only the node knows the default limit, and the size of its archives.
            use = control.admin(self._settings.home).get(STORE_USE)
            limit, others = use["limit"], use["size"] - own.unpacked
        except DpipError:
            limit, others = self._settings.store_size or 0, own.bytecode
        return limit - others if limit else math.inf
