"""`processor.kobj_queue`: the incoming queue with the interface of `queue.Queue`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from collections.abc import Sequence

    from ..knowledge import KnowledgeObject


class _Owner(Protocol):
    @property
    def queue_size(self) -> int: ...

    def accept(self, kobjs: Sequence[KnowledgeObject]) -> None: ...

    def flush_kobj_queue(self, timeout: float | None = None) -> None: ...


class KnowledgeQueue:
    """The objects that are not processed yet; those of one sender are in the order of arrival.

    There is no `get`: only the processor removes objects, so that none is lost.
    """

    def __init__(self, owner: _Owner) -> None:
        self._owner = owner

    def put(self, kobj: KnowledgeObject) -> None:
        """Queue an object; raise QueueFull."""
        self._owner.accept([kobj])

    def qsize(self) -> int:
        """Return the number of queued objects, including the current one."""
        return self._owner.queue_size

    def empty(self) -> bool:
        """Return whether all objects are processed."""
        return self._owner.queue_size == 0

    @property
    def unfinished_tasks(self) -> int:
        """The number of objects that are not processed yet."""
        return self._owner.queue_size

    def join(self) -> None:
        """Return when all objects are processed."""
        self._owner.flush_kobj_queue()
