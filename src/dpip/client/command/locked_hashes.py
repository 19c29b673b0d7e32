"""Collects the hashes that a command allows for each project, in lock files or with `--hash`.

pip looks for a locked file on its project's page on the index, and fails if the index has deleted
the file. So dpip's proxy adds the allowed hashes to the request for that page. The node can then
list the file again (`node/index/deleted_files.py`).

The hashes are read at the first request, because a tool with nothing to do makes none.
"""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING
from urllib.parse import urljoin

from dpip.base.http.urls import decoded_location, index_root
from dpip.client.command.command_files import ToolCommand, read_files
from dpip.client.command.named_files import lock_texts
from dpip.simple.names import normalize
from dpip.tools import tool_of_lock
from dpip.tools.pipenv import PIPENV

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    ProjectHashes = Iterable[tuple[str, Iterable[str]]]
    """Names of projects, each with some SHA-256 hashes."""


class LockedHashes:
    """The allowed hashes by project. `read` is called once, at the first use. Thread-safe.

    `are_public` means that all extra indexes and `--find-links` of the command are on public hosts.
    If not, a hash may be that of a company's file, and the node must not ask its peers for it.
    """

    def __init__(
        self, read: Callable[[], ProjectHashes] = tuple, *, are_public: bool = False
    ) -> None:
        self.are_public = are_public
        self._read = read
        self._reading = threading.Lock()
        self._hashes: dict[str, set[str]] | None = None

    def of(self, project: str) -> set[str]:
        """Return the hashes for a normalized name."""
        with self._reading:
            if self._hashes is None:
                self._hashes = {}
                for name, hashes in self._read():
                    self._hashes.setdefault(normalize(name), set()).update(hashes)
            return self._hashes.get(project, set())


def allowed_hashes(command: ToolCommand, indexes: Sequence[str] = ()) -> ProjectHashes:
    """Yield each project in a command's requirements and lock files, with its allowed hashes."""
    # The files are read again, because the running command may have written them meanwhile.
    files = read_files(command.argv, command.folder, command.environ)
    locks = lock_texts(command, files)
    # dpip does not know all indexes of a Pipfile.lock, nor whether its hashes are public.
    locks = [lock for lock in locks if tool_of_lock(lock.filename) is not PIPENV]
    for summary in command.summaries(locks):
        foreign_hashes: set[str] = set()
        if not summary.indexes:
            # A lock file from `pip lock` does not name its indexes. Suppose that the command uses
            # https://host/main/simple/, and a locked file is under https://host/other/. The node
            # would miss that file on the page of `main`, and conclude that it was deleted. It would
            # then warn the user and share the file. So the hashes of such files are left out.
            foreign_hashes = _hashes_of_other_indexes(summary.files, indexes)
        for name, hashes in summary.index_hashes.items():
            yield name, [sha256 for sha256 in hashes if sha256 not in foreign_hashes]
    for entry in files.requirements:
        if entry.requirement.specifier.startswith("=="):
            yield entry.requirement.name, entry.sha256_hashes


def _hashes_of_other_indexes(files: Iterable[tuple[str, str]], indexes: Sequence[str]) -> set[str]:
    """Return the hashes of files that share a host with one of `indexes`, but belong to none.

    The index at https://host/main/simple/ is taken to have its files below https://host/main/.
    """
    roots = list(filter(None, map(index_root, indexes)))
    # https://host/main/simple/ gives the prefixes for https://host/ and https://host/main/.
    host_prefixes = tuple(decoded_location(urljoin(root, "/")) for root in roots)
    index_prefixes = tuple(decoded_location(urljoin(root, "..")) for root in roots)
    hashes = set()
    for url, sha256 in files:
        location = decoded_location(url)
        if location.startswith(host_prefixes) and not location.startswith(index_prefixes):
            hashes.add(sha256)
    return hashes


def hashes_in_files(command: ToolCommand) -> set[str]:
    """Return every SHA-256 in the requirements files and lock files that a command names."""
    hashes = {sha256 for entry in command.files.requirements for sha256 in entry.sha256_hashes}
    for summary in command.summaries(command.files.locks):
        hashes.update(*summary.hashes.values())
    return hashes
