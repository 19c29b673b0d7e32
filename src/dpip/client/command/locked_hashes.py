"""The hashes that a command allows for each project, in its lock files or with `--hash`.

pip looks such a file up on the page of its project. The proxy adds the hashes to that request, so
that the node can put the file back if the index has deleted it (`node/index/deleted_files.py`).

The hashes are collected at the first request, because a tool with nothing to do makes none.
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

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    Pins = Iterable[tuple[str, Iterable[str]]]
    """Names of projects, each with some SHA-256 hashes."""


class LockedHashes:
    """The hashes that `read` returns, by project. Thread-safe.

    `are_public`: besides upstream, the command uses only indexes and links on public hosts. If not,
    any of the hashes may be that of a company's file, and peers must not be asked for it.
    """

    def __init__(self, read: Callable[[], Pins] = tuple, *, are_public: bool = False) -> None:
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


def pins_of_command(command: ToolCommand, indexes: Sequence[str] = ()) -> Pins:
    """Yield the pins in the requirements and the lock files of a command that uses `indexes`."""
    # Not `command.files`: the command is running, and a script may have written them meanwhile.
    files = read_files(command.argv, command.folder, command.environ)
    # `are_public` says nothing of the hashes in a lock file whose indexes are not known.
    locks = lock_texts(command, files)
    locks = [lock for lock in locks if tool_of_lock(lock.filename).are_lock_indexes_known]
    for summary in command.summaries(locks):
        foreign: set[str] = set()
        if not summary.indexes:
            # `pip lock` names no index. The node would take a file of an unknown one for a file
            # that the nearest index has deleted: it would warn of that, and share the file.
            foreign = _in_other_repositories(summary.files, indexes)
        for name, hashes in summary.index_hashes.items():
            yield name, [each for each in hashes if each not in foreign]
    for given in files.requirements:
        if given.requirement.specifier.startswith("=="):
            yield given.requirement.name, given.sha256_hashes


def _in_other_repositories(files: Iterable[tuple[str, str]], indexes: Sequence[str]) -> set[str]:
    """Return the hashes of the files that are on the host of an index, but belong to none of them.

    The index at https://host/main/simple/ is taken to have its files below https://host/main/.
    """
    roots = list(filter(None, map(index_root, indexes)))
    hosts = tuple(decoded_location(urljoin(root, "/")) for root in roots)
    repositories = tuple(decoded_location(urljoin(root, "..")) for root in roots)
    found = set()
    for url, sha256 in files:
        location = decoded_location(url)
        if location.startswith(hosts) and not location.startswith(repositories):
            found.add(sha256)
    return found


def hashes_in_files(command: ToolCommand) -> set[str]:
    """Return every SHA-256 in the requirements files and lock files that a command names."""
    hashes = {each for given in command.files.requirements for each in given.sha256_hashes}
    for summary in command.summaries(command.files.locks):
        hashes.update(*summary.hashes.values())
    return hashes
