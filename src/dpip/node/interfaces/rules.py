"""What the core asks before a package leaves the node. Here, everything may leave.

The guard (`features/guard/`) has the answers for blocks and the cooldown. Its filter for pages is a
`PageFilter` like any other.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Collection

    from dpip.base.errors import DpipError
    from dpip.base.handlers.responses import Handler
    from dpip.ipfs import Blockstore
    from dpip.simple.server import FileHandler
    from dpip.store.catalog.file_records import FileRecord


class ReleaseRules:
    """The rules of a node that withholds nothing. `index_url` is an index of the catalog."""

    @property
    def has_any(self) -> bool:
        """Whether a tool that bypasses the node could install something that is withheld."""
        return False

    @property
    def blocks_hashes(self) -> bool:
        """Whether a file may be blocked for its content, whatever its name and its URL are."""
        return False

    async def wait_until_loaded(self) -> None:
        """Wait until a new node knows its rules."""

    async def reload(self) -> None:
        """Apply the rules that `state.db` has now."""

    def concern(self, index_url: str, name: str) -> bool:
        """Return whether any rule is about a project, so that its host must not answer unread."""
        return False

    def need_page(self, name: str) -> bool:
        """Return whether a file of a project can be judged only with its page, as by its age."""
        return False

    async def withheld_files(self, name: str) -> list[str]:
        """Return the names of the withheld files on the stored page of a project."""
        return []

    async def check_file(self, key: str, filename: str) -> None:
        """Raise a DpipError if a file of the node's own index must not be sent. `key` may be ""."""

    def has_quarantine(self, name: str) -> bool:
        """Return whether any index has put files of a project in quarantine."""
        return False

    async def check_filename(
        self,
        filename: str,
        url: str = "",
        indexes: Collection[str] = (),
        sha256: str = "",
        *,
        is_for_stranger: bool = False,
    ) -> None:
        """Raise a DpipError if a file of this name must not be sent.

        A block applies whichever host has the file. A quarantine depends on its `url`, on the
        `indexes` that the command uses on that host, and on its hash if that is known.

        A name can be read in several ways. `is_for_stranger` leaves out those that lead to a
        private project, whose block would show that it exists.
        """

    def refusal(self, file: FileRecord) -> DpipError | None:
        """Return the error for a file of any index that must not be sent. Blocks."""
        return None

    def warn_after_serving(
        self, file: FileRecord, client: str, *, is_deleted: bool = False
    ) -> None:
        """Have a client told if a file that it has got is deleted or blocked after all.

        `is_deleted`: its host has said so, which the catalog does not know.
        """

    def guard_files(
        self, index_url: str, serve: FileHandler, *, by_url: bool = False
    ) -> FileHandler:
        """Return `serve` without the withheld files.

        With `by_url`, the URL is upstream's or has passed `check_filename`. So it does not matter
        what extra indexes say about a file with the same hash.
        """
        return serve

    def guard_blocks(self, blocks: Blockstore) -> Blockstore:
        """Return a block store without the blocks of withheld files."""
        return blocks

    def guard_gateway(self, serve: Handler) -> Handler:
        """Return a handler for such a store."""
        return serve
