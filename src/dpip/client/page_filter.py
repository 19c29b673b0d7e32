"""Which requests get pages without the wheels for other platforms (`simple/wheel_filter.py`).

The tags come from the user's pip itself. But they are only right for that process: a build backend
inherits the proxy, and may run `pip download --platform …` or another Python. Unless the user has
named a path or a URL, pip builds nothing before it has read a page. So the first connection that
asks for one is pip's own, and all others get complete pages.
"""

from __future__ import annotations

import subprocess
import threading
from functools import cached_property
from typing import TYPE_CHECKING

from dpip.client.pip_arguments import read_arguments
from dpip.client.pip_inputs import read_inputs
from dpip.http.pip_config import pip_of
from dpip.safe_path import with_safe_path
from dpip.simple.wheel_tags import WheelTags

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

PROBE_TIMEOUT = 10.0
"""Seconds. pip waits meanwhile, and gives up after 15."""
_PROBE = """
import sys
from importlib.machinery import PathFinder
from importlib.util import module_from_spec
if sys.argv[1:]:
    sys.modules["pip"] = module_from_spec(PathFinder.find_spec("pip", sys.argv[1:]))
from pip._internal.utils.compatibility_tags import get_supported
print("tags:", *get_supported())
"""
"""Prints the tags of `pip debug --verbose`, without loading all of pip. It may fail."""


class WheelFilter:
    """Knows the tags of `PYTHON -m pip …`. The proxy asks from a thread for each connection."""

    def __init__(self, command: Sequence[str], environ: Mapping[str, str]) -> None:
        self._command = command
        self._environ = environ
        self._lock = threading.Lock()
        self._connection: threading.Thread | None = None

    def tags_for(self, path: str) -> WheelTags | None:
        """Return the tags for a request to an index, if the response may be filtered."""
        # pip looks for its own new version first, on another connection.
        if not path.endswith("/") or path.endswith("/pip/"):
            return None
        with self._lock:
            self._connection = self._connection or threading.current_thread()
        return self._tags if self._connection is threading.current_thread() else None

    @cached_property
    def _tags(self) -> WheelTags | None:
        try:
            return _supported_tags(self._command, self._environ)
        except Exception:  # noqa: BLE001 - whatever is wrong with a command, pip has to report it
            return None


def _supported_tags(command: Sequence[str], environ: Mapping[str, str]) -> WheelTags | None:
    """Return the tags of the wheels that pip may choose; None if it needs complete pages."""
    arguments = read_arguments(command, environ)
    if arguments is None or read_inputs(arguments.options, environ) is None:
        return None
    if not arguments.pip_python.is_absolute():
        # The configuration of its environment has not been read.
        return None
    options = arguments.options
    is_for_other = options.platform or options.abi or options.python_version
    if is_for_other or options.implementation or options.verbose or options.log:
        return None
    probe = with_safe_path(arguments.python, "-c", _PROBE)
    if arguments.python != arguments.pip_python:
        if (pip := pip_of(arguments.pip_python)) is None:
            return None
        probe.append(str(pip.parent))
    printed = subprocess.check_output(
        probe,
        stdin=subprocess.DEVNULL,
        stderr=subprocess.DEVNULL,
        env=environ,
        timeout=PROBE_TIMEOUT,
    )
    tags = printed.partition(b"tags:")[2].decode().partition("\n")[0].split()
    return WheelTags.of(tags) if tags else None
