"""A store of whole archives that several homes share, such as a bucket."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol, runtime_checkable

from dpip.archives import ArchiveStore

if TYPE_CHECKING:
    from collections.abc import Callable

    from dpip.archives import StoredArchive

    from ..cid import CID


@runtime_checkable
class SharedArchiveStore(ArchiveStore, Protocol):
    """A remote store that other homes use, too. These methods wait for the network."""

    def share(self, sha256: str) -> None:
        """Let other homes adopt an archive. Never raises."""
        ...

    def adopt(
        self,
        sha256: str,
        filename: str,
        max_size: int,
        blake2b: str = "",
        *,
        must_be_shared: bool = True,
    ) -> tuple[StoredArchive, CID] | None:
        """Verify and add an archive that another home has shared, or return None.

        Args:
            filename: The archive's file name, without a folder.
            max_size: The largest archive to accept, in bytes.
            blake2b: The BLAKE2b-256 digest that it must have too, in hexadecimal; empty for any.
            must_be_shared: Turn this off only for an archive that is known to belong to this home.
                An outage then raises RemoteStoreError.
        """
        ...

    def check(self) -> None:
        """Raise RemoteStoreError unless the store answers."""
        ...

    def is_backing_off(self) -> bool:
        """Return whether a request has failed a short while ago, so that `check` is due."""
        ...

    def catch_up(self, stop: Callable[[], bool]) -> None:
        """Do the uploads and deletions that an outage has left, until `stop`. Raises OSError."""
        ...
