"""Base classes for components: handler classes and background threads."""

from __future__ import annotations

import threading
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from ..knowledge import STOP_CHAIN, HandlerType, StopChain
from .effector import DerefHandler

if TYPE_CHECKING:
    from logging import Logger
    from queue import Queue

    from ..protocol.event import EventType
    from ..protocol.knowledge_object import KnowledgeObject
    from ..rid import RIDType
    from .pipeline import KnowledgePipeline


@dataclass
class KnowledgeHandler:
    """A handler class that can use other components: add them as fields, and override `handle`.

    Set `handler_type`; `rid_types` and `event_types` restrict what the handler sees.
    """

    log: Logger
    pipeline: KnowledgePipeline

    handler_type: HandlerType = field(init=False)
    rid_types: tuple[RIDType, ...] = field(init=False, default=())
    event_types: tuple[EventType | None, ...] = field(init=False, default=())

    def __post_init__(self) -> None:
        self.pipeline.register_handler(self)

    def handle(self, kobj: KnowledgeObject) -> KnowledgeObject | StopChain | None:
        """Return None (no change), the changed object, or STOP_CHAIN."""
        raise NotImplementedError


@dataclass
class ThreadedComponent:
    """Runs `run` in a thread while the node runs; an exception in it stops the node.

    `run` has to return once `shutdown_signal` is set.
    """

    log: Logger
    shutdown_signal: threading.Event
    exception_queue: Queue[Exception]

    thread: threading.Thread | None = field(init=False, default=None)

    def start(self) -> None:
        """Start the thread, unless it is running."""
        if self.thread is None or not self.thread.is_alive():
            self.thread = threading.Thread(target=self._run, name=type(self).__name__, daemon=True)
            self.thread.start()

    def stop(self) -> None:
        """Wait for `run` to return."""
        if self.thread is not None and self.thread is not threading.current_thread():
            self.thread.join()

    def run(self) -> None:
        """Do the work of this component."""

    def _run(self) -> None:
        try:
            self.run()
        except Exception as error:
            self.log.exception("%s failed, stopping the node", type(self).__name__)
            self.exception_queue.put(error)
            self.shutdown_signal.set()


__all__ = [
    "STOP_CHAIN",
    "DerefHandler",
    "HandlerType",
    "KnowledgeHandler",
    "StopChain",
    "ThreadedComponent",
]
