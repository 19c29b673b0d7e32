"""What a process has for itself, for each node that runs inside the test's process.

A node reads environment variables, and writes a log. In one process these are shared, and a test
could pass only because the node saw a variable that was meant for a command. So the threads of a
node get their own `os.environ`, and what they log goes to the log of that node.

A context variable says which node a thread belongs to. Tasks inherit it, and so do threads.
"""

from __future__ import annotations

import contextlib
import contextvars
import logging
import os
import threading
from typing import TYPE_CHECKING, Any

from dpip.node.monitoring.logs import NodeLog

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping
    from pathlib import Path

_variables = contextvars.ContextVar[dict[Any, Any] | None]("variables of the node", default=None)


class _Environ(os._Environ[str]):
    """`os.environ`, with a node's variables for its threads. Nodes only read them."""

    @property
    def _data(self) -> Any:
        own = _variables.get()
        return vars(self)["_data"] if own is None else own


_start_thread = threading.Thread.start


def _start_in_this_context(thread: threading.Thread) -> None:
    """Start a thread as Python 3.14 does with `-X thread_inherit_context`."""
    if is_in_node():
        context, run = contextvars.copy_context(), thread.run
        thread.run = lambda: context.run(run)  # type: ignore[method-assign]
    _start_thread(thread)


os.environ.__class__ = _Environ
threading.Thread.start = _start_in_this_context  # type: ignore[method-assign,assignment]


def is_in_node() -> bool:
    """Return whether this thread belongs to a node."""
    return _variables.get() is not None


def use_variables(environ: Mapping[str, str]) -> None:
    """Let this thread, and the tasks and threads that it starts, see only these variables."""
    key, value = os.environ.encodekey, os.environ.encodevalue
    _variables.set({key(name): value(text) for name, text in environ.items()})


@contextlib.contextmanager
def own_log(path: Path, level: str) -> Iterator[None]:
    """Write what the threads of this node log to its file."""
    root, handler, own = logging.getLogger(), NodeLog(path), _variables.get()
    handler.setLevel(level.upper())
    handler.addFilter(lambda _: _variables.get() is own)
    root.setLevel(min(root.level, handler.level))
    root.addHandler(handler)
    try:
        yield
    finally:
        root.removeHandler(handler)
        handler.close()
