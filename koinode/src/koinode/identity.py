"""Node identity: RID, profile and private key, created on first use."""

from __future__ import annotations

import dataclasses
import os
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from .bundle import Bundle, utc_now
from .cache import Cache
from .errors import KoiError, UnreadableKey, UnreadableState
from .files import write_atomically
from .model import decode, to_plain
from .protocol.node import NodeProfile
from .rid import KoiNetNode
from .schema import IMPORTED
from .signing import PrivateKey, key_id

if TYPE_CHECKING:
    from collections.abc import Callable
    from datetime import datetime

    from .cache import BundleCache


PASSWORD_VARIABLE = "PRIV_KEY_PASSWORD"


class _IdentityFile(msgspec.Struct):
    rid: KoiNetNode
    profile: NodeProfile


class NodeIdentity:
    """The node's `rid`, `profile` and `bundle`.

    The identity file is JSON, `{"rid", "profile"}`. The key is in the same directory, under the
    same name with the suffix `.pem`. A new RID ends in the hash of the key, which both protocols
    accept. A `keyless` node has no key and a RID with a UUID, as in protocol 1.0, and only uses
    the plain protocol; so does a node whose identity file was written by an implementation of
    1.0. Raises UnreadableState and UnreadableKey.
    """

    rid: KoiNetNode
    profile: NodeProfile
    cache: BundleCache
    file_path: Path

    def __init__(
        self,
        name: str,
        profile: NodeProfile,
        cache: BundleCache,
        file_path: str | Path = "identity.json",
        *,
        key_path: str | Path | None = None,
        key_password: str | None = None,
        keyless: bool = False,
        clock: Callable[[], datetime] = utc_now,
    ) -> None:
        self.name = name
        self.file_path = Path(file_path)
        self.cache = cache
        self._clock = clock
        stored = self._stored_rid()
        self.signs = not keyless if stored is None else stored.names_key
        if self.signs:
            place = Path(key_path or self.file_path.with_suffix(".pem"))
            if stored is not None and not place.exists():
                raise UnreadableKey(f"{place}, the key of {stored}, is missing: {self._remedy}")
            self.key = self._open_key(place, key_password)
            self.rid = stored or self._known_rid() or self.key.node_rid(name)
            if self.rid.id != key_id(self.key.public_text):
                raise UnreadableKey(f"{place} is not the key of {self.rid}: {self._remedy}")
        else:
            self.key = PrivateKey.generate()  # in memory only; its signatures are never sent
            self.rid = stored or KoiNetNode.generate(name)
        public = self.key.public_text if self.signs else None
        self.profile = dataclasses.replace(profile, public_key=public)
        self._save()

    @property
    def bundle(self) -> Bundle:
        """The node's own bundle: the cached one, or a new one if the profile has changed."""
        contents = self.profile.contents()
        cached = self.cache.read(self.rid)
        if cached is not None and cached.contents == contents:
            return cached
        return Bundle.generate(self.rid, contents, now=self._clock())

    def _open_key(self, path: Path, password: str | None) -> PrivateKey:
        password = password or os.environ.get(PASSWORD_VARIABLE) or None
        if path.exists():
            return PrivateKey.load(path, password)
        key = PrivateKey.generate()
        try:
            path.parent.mkdir(parents=True, exist_ok=True)
            key.save(path, password)
        except OSError as error:
            raise UnreadableState(f"cannot write {path}: {error}") from None
        return key

    @property
    def _remedy(self) -> str:
        return (
            f"restore that key, or remove {self.file_path} to create a new identity; if there is a"
            " config.yaml, also remove koi_net.node_rid from it"
        )

    def _stored_rid(self) -> KoiNetNode | None:
        try:
            return decode(self.file_path.read_bytes(), _IdentityFile).rid
        except FileNotFoundError:
            return None
        except (OSError, KoiError) as error:
            raise UnreadableState(f"{self.file_path}: {error}") from None

    def _known_rid(self) -> KoiNetNode | None:
        """Return the RID of this key from the cache, for a node whose identity file is missing."""
        own_id = key_id(self.key.public_text)
        for rid in self.cache.list_rids([KoiNetNode]):
            if isinstance(rid, KoiNetNode) and rid.id == own_id and self._is_own(rid):
                return rid
        return None

    def _is_own(self, rid: KoiNetNode) -> bool:
        # Anybody can send a profile with this node's key and another name.
        record = self.cache.record(rid) if isinstance(self.cache, Cache) else None
        return record is not None and record.source in {None, IMPORTED}

    def _save(self) -> None:
        text = msgspec.json.format(
            msgspec.json.encode({"rid": str(self.rid), "profile": to_plain(self.profile)})
        )
        try:
            if not self.file_path.exists() or self.file_path.read_bytes() != text:
                write_atomically(self.file_path, text)
        except OSError as error:
            raise UnreadableState(f"cannot write {self.file_path}: {error}") from None
