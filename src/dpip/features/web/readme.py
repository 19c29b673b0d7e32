"""READMEs as safe HTML.

Anybody can publish a README, and parsers of markup can be made to run for hours. So `markup.py`
runs as a process of its own with a time limit, which also keeps its libraries out of the node's
memory. If it fails, the README is shown as plain text.
"""

from __future__ import annotations

import asyncio
import html
import subprocess
import sys

from cachetools import LRUCache

MAX_CACHED = 16
_FORMATS = frozenset({"text/markdown", "text/x-rst"})


class ReadmeRenderer:
    """Renders one README at a time, and remembers the last ones.

    A README waits at most `timeout` seconds for its turn, and as long again for its process.
    """

    def __init__(self, timeout: float) -> None:
        self._timeout = timeout
        self._lock = asyncio.Lock()
        self._cache: LRUCache[tuple[str, str], str] = LRUCache(MAX_CACHED)

    async def render(self, text: str, content_type: str) -> str:
        """Return HTML that can be put into a page as it is; nothing for an empty README."""
        media_type = content_type.partition(";")[0].strip().lower()
        if not text.strip():
            return ""
        if media_type not in _FORMATS:
            return _plain(text)
        if (text, media_type) in self._cache:
            return self._cache[text, media_type]
        # A visitor who disconnects must not release the lock while the process still runs.
        return await asyncio.shield(self._render_in_turn(text, media_type))

    async def _render_in_turn(self, text: str, media_type: str) -> str:
        try:
            async with asyncio.timeout(self._timeout):
                await self._lock.acquire()
        except TimeoutError:
            return _plain(text)
        try:
            if (key := (text, media_type)) not in self._cache:
                self._cache[key] = await asyncio.to_thread(self._convert, text, media_type)
            return self._cache[key]
        finally:
            self._lock.release()

    def _convert(self, text: str, media_type: str) -> str:
        try:
            return subprocess.run(
                [sys.executable, "-P", "-m", f"{__package__}.markup", media_type],
                input=text.encode(errors="replace"),
                capture_output=True,
                timeout=self._timeout,
                check=True,
            ).stdout.decode()
        except (OSError, subprocess.SubprocessError):
            return _plain(text)


def _plain(text: str) -> str:
    return f"<pre>{html.escape(text)}</pre>"
