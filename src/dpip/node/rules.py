"""What the core asks before a package leaves the node. Here, everything may leave.

The guard (`features/guard/`) has the answers for blocks and the cooldown. Its filter for pages is a
`PageFilter` like any other.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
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

    async def check_filename(self, filename: str) -> None:
        """Raise a DpipError if a file of this name must not be sent, whichever host has it."""

    def refusal(self, file: FileRecord) -> DpipError | None:
        """Return the error for a file of any index that must not be sent. Blocks."""
        return None

    def warn_after_serving(
        self, file: FileRecord, client: str, *, is_deleted: bool = False
    ) -> None:
        """Have a client told if a file that it has got is deleted or blocked after all.

        `is_deleted`: its host has said so, which the catalog does not know.
        """

    def guard_files(self, index_url: str, serve: FileHandler) -> FileHandler:
        """Return `serve` without the withheld files."""
        return serve

    def guard_blocks(self, blocks: Blockstore) -> Blockstore:
        """Return a block store without the blocks of withheld files."""
        return blocks

    def guard_gateway(self, serve: Handler) -> Handler:
        """Return a handler for such a store."""
        return serve
