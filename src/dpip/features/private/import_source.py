"""The index that packages are imported from, and what is special about devpi."""

from __future__ import annotations

import asyncio
import contextlib
from email.utils import parsedate_to_datetime
from functools import partial
from typing import TYPE_CHECKING
from urllib.parse import quote

import msgspec

from dpip import __version__
from dpip.base.errors import UsageError
from dpip.base.http.async_transport import AsyncTransport
from dpip.base.http.pauses import Patience, Pauses
from dpip.base.http.urls import index_root
from dpip.base.pip.config import connection_settings
from dpip.base.system.files import create, sync
from dpip.simple.answers import NOT_A_PAGE
from dpip.simple.client import IndexClient, ask, body, check_not_busy, file_too_large, patiently
from dpip.simple.model import File, is_valid_name
from dpip.simple.names import normalize
from dpip.simple.repository import (
    AccessDenied,
    NoResponse,
    ProjectNotFound,
    UpstreamInvalid,
    UpstreamUnavailable,
)

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence
    from pathlib import Path

    from dpip.settings import Settings


MAX_DEVPI_INDEXES = 100
MAX_DEVPI_ANSWER = 2**24
_DEVPI_HEADERS = {"Accept": "application/json", "User-Agent": f"dpip/{__version__}"}
"""devpi describes an index only to clients that it does not take for installers."""
CHECK_URL = "use the URL that pip takes as --index-url; it often ends in /simple/"
_TRY_AGAIN = "run the import again later"


class _DevpiIndex(msgspec.Struct):
    type: str
    bases: list[str] = []
    projects: list[str] = []


class _DevpiAnswer(msgspec.Struct):
    result: _DevpiIndex


class ImportSource:
    """The index of the Simple API at a URL. `name` is that URL without credentials.

    Close it with `aclose`. Opening raises UsageError, and methods the errors of `IndexClient`.
    If the index asks for a pause, they wait for some minutes, and say so on standard error.
    """

    def __init__(self, url: str, settings: Settings) -> None:
        if (root := index_root(url)) is None:
            # A URL is not repeated, even a broken one: there may be a password in it.
            shown = "the source" if "@" in url else url
            hint = "upload the files of a folder with twine or `uv publish`"
            raise UsageError(f"{shown} is not the http or https URL of an index", hint=hint)
        transport = AsyncTransport(
            url, connection_settings(), timeout=settings.upstream_timeout, pauses=Pauses()
        )
        self._patience = Patience()
        self.name = root
        self._transport = transport
        self._max_file_size = settings.max_file_size
        self._mirrors: list[str] = []
        self._client = IndexClient(
            root, transport=transport, max_page_size=settings.page_size_limit, own_pages_only=True
        )

    async def aclose(self) -> None:
        """Close all connections."""
        await self._transport.aclose()

    async def names(self) -> set[str]:
        """Return the normalized names of the projects; of devpi, not those that it mirrors."""
        with self._explaining_errors():
            return await patiently(self._names, self._patience)

    async def _names(self) -> set[str]:
        if (uploaded := await self._uploaded_to_devpi()) is not None:
            return set(map(normalize, filter(is_valid_name, uploaded)))
        return {entry.key async for entry in self._client.projects()}

    async def files(self, project: str) -> Sequence[File]:
        """Return the files on the page of a project."""
        with self._explaining_errors():
            return (await patiently(partial(self._client.project, project), self._patience)).files

    async def has_own_files(self, project: str) -> bool:
        """Return whether a project has a page, with files that are not mirrored."""
        try:
            return not all(map(self.is_mirrored, await self.files(project)))
        except ProjectNotFound:
            return False

    async def download(self, file: File, path: Path) -> float:
        """Copy a file durably; return the time of its last change, or 0 if that is unknown.

        devpi and pypiserver say when a file was uploaded only in its headers.
        """
        return await patiently(partial(self._download, file, path), self._patience)

    async def _download(self, file: File, path: Path) -> float:
        try:
            async with self._client.open_file(file.url) as stream:
                with create(path, 0o600) as target:
                    async for chunk in stream.chunks:
                        if target.tell() + len(chunk) > self._max_file_size:
                            raise file_too_large(file.filename, self._max_file_size)
                        target.write(chunk)
                    target.flush()
                    await asyncio.to_thread(sync, target.fileno())
        except UpstreamUnavailable as error:
            if not isinstance(error, AccessDenied):
                error.hint = _TRY_AGAIN
            raise
        with contextlib.suppress(ValueError, OverflowError):
            return parsedate_to_datetime(stream.validators.last_modified or "").timestamp()
        return 0.0

    def is_mirrored(self, file: File) -> bool:
        """Return whether a file is in one of the mirrors of devpi that `names` has come across."""
        return file.url.startswith(tuple(self._mirrors))

    @contextlib.contextmanager
    def _explaining_errors(self) -> Iterator[None]:
        """Reword errors about pages: theirs are for a node's upstream, whose URL once worked."""
        try:
            yield
        except AccessDenied as error:
            if error.status == 407 or not self._client.authorization:
                raise
            raise AccessDenied(
                f"{self.name} refuses the credentials ({error.status})",
                hint="check the user name and the password, and that they may read this index",
                status=error.status,
            ) from None
        except NoResponse as error:
            message = f"{self.name} cannot be reached: {error.cause or error.message}"
            raise NoResponse(message, hint="check the URL and the network") from None
        except UpstreamUnavailable as error:
            error.hint = CHECK_URL if error.retry_after is None else _TRY_AGAIN
            if error.cause == NOT_A_PAGE:
                error.hint = f"{CHECK_URL}; if it is right, {_TRY_AGAIN}"
            raise
        except (ProjectNotFound, UpstreamInvalid) as error:
            error.hint = error.hint or CHECK_URL
            raise

    async def _uploaded_to_devpi(self) -> list[str] | None:
        """Return the projects of a devpi index and its bases; None for other servers.

        Its Simple API would also list every project of the public index that it inherits from.
        """
        url = self.name.removesuffix("+simple/").rstrip("/")
        server, waiting = url.rsplit("/", 2)[0], [url]
        projects: list[str] = []
        for url in waiting:
            index = await self._devpi_index(url)
            if index is None and url == waiting[0]:
                return None
            if len(waiting) > MAX_DEVPI_INDEXES:
                raise UsageError(
                    f"{self.name} inherits from more than {MAX_DEVPI_INDEXES} indexes",
                    hint="import from its bases, one at a time",
                )
            if index is None:
                raise UsageError(f"cannot read {url}, which {self.name} inherits from")
            if index.type == "mirror":
                self._mirrors.append(f"{url}/")
            else:
                projects += index.projects
                bases = dict.fromkeys(f"{server}/{quote(base)}" for base in index.bases)
                waiting.extend([base for base in bases if base not in waiting])
        return projects

    async def _devpi_index(self, url: str) -> _DevpiIndex | None:
        # For a mirror, the list of projects is long, and devpi would fetch it from upstream.
        index = await self._ask_devpi(f"{url}?no_projects")
        return index if index is None or index.type == "mirror" else await self._ask_devpi(url)

    async def _ask_devpi(self, url: str) -> _DevpiIndex | None:
        answer = bytearray()
        async with ask(self._transport, url, _DEVPI_HEADERS) as response:
            # The refusal of a proxy before devpi lacks its header, and says nothing about it.
            check_not_busy(response.status, response.headers, url)
            if "x-devpi-api-version" not in response.headers:
                return None
            async for chunk in body(response, url):
                answer += chunk
                if len(answer) > MAX_DEVPI_ANSWER:
                    return None
        try:
            return msgspec.json.decode(answer, type=_DevpiAnswer).result
        except (msgspec.MsgspecError, UnicodeDecodeError):
            return None
