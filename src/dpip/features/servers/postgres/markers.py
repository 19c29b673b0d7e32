"""The objects in which a team's bucket records its state; see `restore_detection.py`."""

from __future__ import annotations

import errno
import re
from contextlib import contextmanager, suppress
from functools import cached_property
from typing import TYPE_CHECKING, NamedTuple

from obstore.exceptions import BaseError

from dpip.archives import RemoteStoreError
from dpip.features.servers.postgres.model import bucket_location
from dpip.ipfs.errors import InvalidArgument
from dpip.store.bucket import connect, explained

if TYPE_CHECKING:
    from collections.abc import Iterator

    from obstore.store import ObjectStore

    from dpip.features.servers.postgres.model import Position

FOLDER = "uploads/markers"
MAX_SIZE = 2**26
"""Bytes of a marker that are read. That is enough for a million names."""
_KEY = re.compile(rf"{FOLDER}/(\d{{15}})-(\w+)-(\d{{18}})-(\w+)-(\d{{1,18}})", re.ASCII)


class Marker(NamedTuple):
    """What the name of a marker says: how far a database had come."""

    created: int
    """When the database was created, in milliseconds since the epoch."""
    database_id: str
    change_number: int
    change_id: str
    rows: int
    """In all cached tables together."""

    @classmethod
    def of(cls, position: Position, rows: int = 0) -> Marker:
        """Return the marker for a position."""
        created = int(position.created * 1000)
        return cls(created, position.database_id, position.change_number, position.change_id, rows)

    @property
    def key(self) -> str:
        """The name of the object."""
        # Later markers sort last, so a listing cannot miss both an old one and its replacement.
        return "{}/{:015}-{}-{:018}-{}-{}".format(FOLDER, *self)


class Markers:
    """The markers in a bucket. Methods block, and raise RemoteStoreError."""

    def __init__(self, archive_url: str, timeout: float) -> None:
        self._url = archive_url
        self._timeout = timeout

    @cached_property
    def _bucket(self) -> ObjectStore:
        return connect(self._url, self._timeout)

    def find(self) -> list[Marker]:
        """Return all markers, in one request. Usually there is one."""
        with self._errors():
            keys = [_KEY.fullmatch(each["path"]) for each in self._bucket.list(FOLDER).collect()]
        return [
            Marker(int(key[1]), key[2], int(key[3]), key[4], int(key[5])) for key in keys if key
        ]

    def read(self, marker: Marker) -> bytes | None:
        """Return the content of a marker; None if another server has replaced it meanwhile."""
        with self._errors():
            try:
                found = self._bucket.get(marker.key)
            except FileNotFoundError:
                if marker in self.find():
                    raise  # The caller would try again for ever.
                return None
            return bytes(found.bytes()) if found.meta["size"] <= MAX_SIZE else b""

    def write(self, marker: Marker, content: bytes) -> None:
        """Store a marker."""
        with self._errors():
            self._bucket.put(marker.key, content)

    def delete(self, marker: Marker) -> None:
        """Delete a marker, unless another server has done that."""
        with self._errors(), suppress(FileNotFoundError):
            self._bucket.delete(marker.key)

    @contextmanager
    def _errors(self) -> Iterator[None]:
        try:
            yield
        except (BaseError, FileNotFoundError, InvalidArgument) as error:
            message = f"{bucket_location(self._url)}: {explained(error)}"
            raise RemoteStoreError(errno.EIO, message) from None
