"""From a solution to a program that installs it elsewhere. Part of the resolver's interface.

Such a program carries a lock, which it reads at the first start. To write that lock, the packer
must know on which other Pythons and platforms a solution holds (`SolutionScope`), and what is in
each wheel (`RemoteWheels`).
"""

from __future__ import annotations

import io
import zipfile
from contextlib import closing, contextmanager
from functools import partial
from typing import TYPE_CHECKING

from dpip.resolver.metadata.remote_zip import RangeMode, RemoteFile
from dpip.resolver.search.result import InstallerWarning
from dpip.resolver.search.scope import VOLATILE, PythonVersion, SolutionScope, dotted

if TYPE_CHECKING:
    from collections.abc import Iterator

    from dpip.resolver.resolve import Resolver
    from dpip.resolver.search.facts import CandidateFile

__all__ = [
    "VOLATILE",
    "InstallerWarning",
    "PythonVersion",
    "RemoteWheels",
    "SolutionScope",
    "dotted",
]

MAX_READ = 64 * 2**20
"""Maximum number of bytes of one range request."""


class RemoteWheels:
    """Opens wheels on their hosts, by range requests. It remembers which ranges a host supports.

    It uses the connections and the downloads of `resolver`, which must stay open.
    """

    def __init__(self, resolver: Resolver) -> None:
        self._resolver = resolver
        self._ranges: dict[str, RangeMode] = {}

    @contextmanager
    def open(self, file: CandidateFile) -> Iterator[zipfile.ZipFile]:
        """Yield a wheel as a zip file. Raises the errors of `zipfile` and of requests.

        The wheel is downloaded whole if its host supports no ranges.
        """
        whole = partial(self._resolver.downloads.path_of, file)
        remote = RemoteFile(file.url, self._resolver.transport, self._ranges, whole, file.size)
        with closing(remote), zipfile.ZipFile(_Seekable(remote)) as archive:
            yield archive


class _Seekable(io.RawIOBase):
    """A remote file as `zipfile` needs it."""

    def __init__(self, remote: RemoteFile) -> None:
        self._remote = remote
        self._position = 0

    def seekable(self) -> bool:
        return True

    def seek(self, offset: int, whence: int = io.SEEK_SET) -> int:
        position = offset + (0, self._position, self._remote.size)[whence]
        if position < 0:
            raise OSError("a position before the start of the file")
        self._position = position
        return position

    def read(self, size: int = -1) -> bytes:
        count = min(MAX_READ if size < 0 else size, MAX_READ)
        data = self._remote.read(self._position, count)
        self._position += len(data)
        return data
