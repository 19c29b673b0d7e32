"""READMEs as safe HTML.

Anybody can publish a README, and parsers of markup can be made to run for hours. So `markup.py`
runs as a process of its own with a time limit, which also keeps its libraries out of the node's
memory. If it fails, or the extra `readme` is not installed, the README is plain text.
"""

from __future__ import annotations

import asyncio
import html
import subprocess
import sys
from contextlib import suppress
from importlib.util import find_spec

from cachetools import LRUCache

MAX_CACHED = 16
_FORMATS = frozenset({"text/markdown", "text/x-rst"})
_LIBRARIES = ("docutils", "markdown_it", "nh3")
_HINT = '<p class="note">To format READMEs, install dpip with the extra <code>readme</code>.</p>'


class ReadmeRenderer:
    """Renders one README at a time, and remembers the last ones."""

    def __init__(self, timeout: float) -> None:
        self._timeout = timeout
        self._lock = asyncio.Lock()
        self._cache: LRUCache[tuple[str, str], str] = LRUCache(MAX_CACHED)

    async def render(self, text: str, content_type: str) -> str:
        """Return HTML that can be put into a page as it is."""
        key = text, content_type.partition(";")[0].strip().lower()
        if text.strip() and key not in self._cache:
            async with self._lock:
                if key not in self._cache:
                    self._cache[key] = await asyncio.to_thread(self._convert, *key)
        return self._cache.get(key, "")

    def _convert(self, text: str, content_type: str) -> str:
        plain = f"<pre>{html.escape(text)}</pre>"
        if content_type in _FORMATS:
            if not all(map(find_spec, _LIBRARIES)):
                return _HINT + plain
            with suppress(OSError, subprocess.SubprocessError):
                return subprocess.run(
                    [sys.executable, "-P", "-m", f"{__package__}.markup", content_type],
                    input=text.encode(errors="replace"),
                    capture_output=True,
                    timeout=self._timeout,
                    check=True,
                ).stdout.decode()
        return plain
