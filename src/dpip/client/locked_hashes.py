"""The hashes that a command allows for each project, in its lock files or with `--hash`.

pip looks such a file up on the page of its project. The proxy adds the hashes to that request, so
that the node can put the file back if the index has deleted it (`node/deleted_files.py`).

The texts are searched, not parsed, and only at the first request: a tool with nothing to do makes
none. A project that is missed merely gets the page as its index has it.
"""

from __future__ import annotations

import re
import threading
from typing import TYPE_CHECKING

from dpip.client.command_files import ToolCommand, read_files
from dpip.client.named_files import lock_texts
from dpip.resolver.project_files import hashes_in
from dpip.simple.names import normalize

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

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


def pins_of_command(command: ToolCommand) -> Pins:
    """Yield the pins in the requirements and the lock files of a command."""
    # Not `command.files`: the command is running, and a script may have written them meanwhile.
    files = read_files(command.words, command.folder, command.environ)
    locks = lock_texts(command, files)
    for text in locks:
        yield from _in_lock(text)
    for text in files.texts:
        if text not in locks:
            yield from _in_requirements(text)


def _in_lock(text: str) -> Iterator[tuple[str, set[str]]]:
    """Yield the packages from an index in uv.lock, pylock.toml, poetry.lock or pdm.lock."""
    for package in re.split(r"\[\[packages?\]\]", text)[1:]:
        name = re.search(r'\nname = "([\w.-]+)"', package)
        # How each format says that a package is a file or a URL, and so on no page.
        direct = (
            r'\n(?:source = \{ (?!registry)|archive =|\[packages\.archive|type = "(?:url|file))'
        )
        if name and not re.search(direct, package):
            yield name[1], hashes_in(package)


def _in_requirements(text: str) -> Iterator[tuple[str, set[str]]]:
    for line in re.sub(r"\\\r?\n", " ", text).splitlines():
        if pinned := re.match(r"\s*([\w.-]+)\s*(?:\[[^\]]*\]\s*)?==", line):
            yield pinned[1], hashes_in(line.partition(" #")[0])
