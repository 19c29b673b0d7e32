"""Key store: a directory with a PKCS#8 file for each named key, readable by the owner only."""

from __future__ import annotations

import contextlib
import re
from typing import TYPE_CHECKING

from dpip.base.system.files import write_atomically
from dpip.base.system.names import is_plain_name

from ..errors import InvalidArgument, InvalidKey, NotFound
from .keys import PrivateKey

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

SELF = "self"
"""Name of the default key, which is created when it is first used."""
_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]{0,100}")


class Keystore:
    """Private keys by name, with one file for each in `directory`, which need not exist yet."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory

    def get(self, name: str) -> PrivateKey:
        """Return a key. `self` is created if it does not exist. Raises NotFound, InvalidKey."""
        path = self._path(name)
        try:
            return PrivateKey.from_pem(path.read_bytes())
        except FileNotFoundError:
            if name != SELF:
                raise NotFound(f"no key named {name!r}") from None
        except InvalidKey as error:
            raise InvalidKey(f"{path}: {error}; restore it from a backup, or delete it") from None
        # If two processes create the key at the same time, both use the first one.
        with contextlib.suppress(InvalidArgument):
            return self.generate(SELF)
        return self.get(SELF)

    def generate(self, name: str) -> PrivateKey:
        """Create a key. Raises InvalidArgument if the name is taken."""
        key = PrivateKey.generate()
        self.put(name, key)
        return key

    def put(self, name: str, key: PrivateKey) -> None:
        """Store a key. Raises InvalidArgument if the name is taken.

        The key is written unencrypted, to a file that only its owner can read.
        """
        try:
            write_atomically(self._path(name), key.to_pem(), mode=0o600, only_new=True)
        except FileExistsError:
            raise InvalidArgument(
                f"a key named {name!r} already exists; choose another name"
            ) from None

    def remove(self, name: str) -> None:
        """Delete a key. Raises NotFound."""
        try:
            self._path(name).unlink()
        except FileNotFoundError:
            raise NotFound(f"no key named {name!r}") from None

    def find(self, text: str) -> PrivateKey:
        """Return the key with this local name or this IPNS name. Raises NotFound.

        An IPNS name is in base36 or base32.
        """
        if _NAME.fullmatch(text) and self._path(text).exists():
            return self.get(text)
        for _, key in self:
            if text in {key.name.encode("k"), key.name.encode("b")}:
                return key
        if text == SELF:
            return self.get(SELF)
        raise NotFound(f"no key {text!r}")

    def __iter__(self) -> Iterator[tuple[str, PrivateKey]]:
        for path in sorted(self._directory.glob("*.pem")):
            try:
                yield path.stem, self.get(path.stem)
            except (InvalidKey, InvalidArgument):
                continue  # such as "self copy.pem"

    def _path(self, name: str) -> Path:
        if not (_NAME.fullmatch(name) and is_plain_name(name)):
            raise InvalidArgument(f"invalid key name {name!r}")
        return self._directory / f"{name}.pem"
