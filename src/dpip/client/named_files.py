"""The files that a command names by their URL, each with its SHA-256 if the command says it.

A tool does not send the hash that it expects: neither that of its lock file, nor the fragment of a
URL. The proxy adds it to the tool's request, so that the node can find the file by its hash and
need not read the page of its project (`node/relay/files.py`).

The texts are searched, not parsed: this runs before every install. A file that is missed is merely
found by its page, or left to its host.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import unquote

from dpip.base.http.urls import location_of, origin
from dpip.client.command_files import project_folder, project_texts, read_files
from dpip.client.processes import package_tool

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

_IN_LOCK = re.compile(r'url = "(https?://[^"]+)",\s*hash = "sha256:([0-9a-f]{64})"')
"""An entry of uv.lock, or of pdm.lock with static URLs."""
_ARCHIVE_URL = re.compile(
    r"""(https?://[^\s"'#?;]+\.(?:whl|zip|tar\.gz|tgz|tar\.bz2)(?:\?[^\s"'#]*)?)(#[^\s"']*)?(?![\w./])"""
)
_IN_FRAGMENT = re.compile(r"[#&]sha256=([0-9a-fA-F]{64})")
_RENEWS_LOCK = frozenset(
    {"lock", "-U", "-P", "--upgrade", "--upgrade-package", "--refresh", "--refresh-package"}
)


def url_key(url: str) -> str:
    """Return by what a URL in a file and that of a request are compared. Raises ValueError.

    Tools quote a path differently, and send a login in a header. The query is left out because it
    may be a signature that has been renewed.
    """
    return f"{origin(url)}/{unquote(location_of(url).partition('/')[2])}"


class NamedFiles:
    """The SHA-256 of files by their URL; an empty text if the command gives none."""

    def __init__(self) -> None:
        self._hashes: dict[str, str] = {}
        self.origins: set[str] = set()
        """Where the files are, such as "https://files.example"."""

    def add(self, url: str, sha256: str) -> None:
        """Add a file. If it is named twice with different hashes, neither counts."""
        try:
            key = url_key(url)
        except ValueError:
            return  # the tool reports an invalid URL
        if self._hashes.setdefault(key, sha256) != sha256:
            self._hashes[key] = ""
        scheme, _, rest = url.partition("://")
        self.origins.add(f"{scheme}://{rest.partition('/')[0].rpartition('@')[2]}")

    def get(self, url: str) -> str | None:
        """Return the hash of the file at a URL; None if the command does not name it."""
        return self._hashes.get(url_key(url)) if self._hashes else None


def named_files(command: Sequence[str], folder: Path, environ: Mapping[str, str]) -> NamedFiles:
    """Return the files in the arguments of a command, its requirements and its lock files."""
    found, files = NamedFiles(), read_files(command, folder, environ)
    locks = files.locks
    if may_read_project(command):
        locks = [*locks, *project_texts(project_folder(command, folder), "uv.lock")]
    # A command that renews its lock file wants to see what is at a URL now.
    if _RENEWS_LOCK.isdisjoint(word.partition("=")[0] for word in command):
        for text in locks:
            for url, sha256 in _IN_LOCK.findall(text):
                found.add(url, sha256)
    for text in (*command, *(text for text in files.texts if text not in locks)):
        for url, sha256 in _urls_in(text):
            found.add(url, sha256)
    return found


def may_read_project(command: Sequence[str]) -> bool:
    """Return whether a command may install from the uv.lock of its folder.

    The lock file of a stranger's repository must not choose the files for `uv pip install`.
    """
    is_uv = Path(command[0]).stem == "uv"
    if is_uv:
        return {"pip", "tool"}.isdisjoint(command)
    # A program such as make may run `uv sync`.
    return not package_tool(command)


def _urls_in(text: str) -> Iterator[tuple[str, str]]:
    """Yield the URLs of archives in a text, each with the hash in its fragment."""
    for url, fragment in _ARCHIVE_URL.findall(text):
        sha256 = _IN_FRAGMENT.search(fragment)
        yield url, sha256[1].lower() if sha256 else ""
