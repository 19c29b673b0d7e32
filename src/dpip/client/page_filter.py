"""Which requests get pages without the wheels for other platforms (`simple/wheel_filter.py`).

The tags come from the user's pip itself. But they are only right for that process: a build backend
inherits the proxy, and may run `pip download --platform …` or another Python. Unless the user has
named a path or a URL, pip builds nothing before it has read a page. So the first connection that
asks for one is pip's own, and all others get complete pages.
"""

from __future__ import annotations

import subprocess
import threading
from typing import TYPE_CHECKING

from dpip.http.pip_config import pip_of
from dpip.safe_path import with_safe_path
from dpip.simple.wheel_tags import WheelTags

if TYPE_CHECKING:
    from dpip.client.pip_arguments import PipArguments

PATIENCE = 5.0
"""Seconds that the first page waits for the tags. They usually come before pip has started."""
_PROBE = """
import sys
from importlib.machinery import PathFinder
from importlib.util import module_from_spec
if sys.argv[1:]:
    sys.modules["pip"] = module_from_spec(PathFinder.find_spec("pip", sys.argv[1:]))
from pip._internal.utils.compatibility_tags import get_supported
print("tags:", *get_supported())
"""
"""Prints what `pip debug --verbose` does, in a fifth of the time. If it fails, pages stay whole."""


class PageFilter:
    """Gives the tags of one pip to its connection. `decide` must be called, from any thread."""

    def __init__(self) -> None:
        self._tags: WheelTags | None = None
        self._is_decided = threading.Event()
        self._lock = threading.Lock()
        self._connection: object = None

    def decide(self, tags: WheelTags | None) -> None:
        """Set the tags; None for complete pages. Only the first call counts."""
        with self._lock:
            if not self._is_decided.is_set():
                self._tags = tags
                self._is_decided.set()

    def tags_for(self, connection: object, path: str) -> WheelTags | None:
        """Return the tags for a request to an index, if the response may be filtered."""
        # pip looks for its own new version first, on another connection.
        if not path.endswith("/") or path.endswith("/pip/"):
            return None
        with self._lock:
            self._connection = self._connection or connection
        if connection is not self._connection:
            return None
        if not self._is_decided.wait(PATIENCE):
            self.decide(None)
        return self._tags


def supported_tags(arguments: PipArguments) -> WheelTags | None:
    """Return the tags of the wheels that pip may choose; None if it needs complete pages."""
    options = arguments.options
    is_for_other = options.platform or options.abi or options.python_version
    if is_for_other or options.implementation or options.verbose or options.log:
        return None
    command = with_safe_path(arguments.python, "-c", _PROBE)
    if arguments.python != arguments.pip_python:
        if (pip := pip_of(arguments.pip_python)) is None:
            return None
        command.append(str(pip.parent))
    probe = subprocess.run(
        command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False
    )
    tags = probe.stdout.partition("tags:")[2].partition("\n")[0].split()
    return WheelTags.of(tags) if tags else None
