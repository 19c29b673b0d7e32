"""What packages can be imported from: an index, or a folder of wheels and source distributions."""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import re
from email.utils import parsedate_to_datetime
from pathlib import Path
from typing import TYPE_CHECKING, Protocol
from urllib.parse import quote

import msgspec

from dpip import __version__
from dpip.base.errors import UsageError
from dpip.base.http.async_transport import AsyncTransport
from dpip.base.http.pip_config import connection_settings
from dpip.base.http.urls import index_root
from dpip.simple.archive_metadata import parse_metadata, read_metadata
from dpip.simple.client import IndexClient, ask, body
from dpip.simple.filenames import release_of
from dpip.simple.model import SDIST_SUFFIXES, File, is_valid_name
from dpip.simple.names import normalize
from dpip.simple.repository import (
    AccessDenied,
    NoResponse,
    ProjectNotFound,
    UpstreamInvalid,
    UpstreamUnavailable,
)
from dpip.store.content_store import with_file_errors
from dpip.store.soundness import is_sound

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator, Sequence

    from dpip.settings import Settings

    Content = tuple[AsyncIterator[bytes], float]
    """The bytes of a file, and when it was last changed, in seconds since 1970; 0 if unknown."""

MAX_DEVPI_INDEXES = 100
MAX_DEVPI_ANSWER = 2**24
_DEVPI_HEADERS = {"Accept": "application/json", "User-Agent": f"dpip/{__version__}"}
"""devpi describes an index only to clients that it does not take for installers."""
_SUFFIXES = (".whl", *SDIST_SUFFIXES)
_CHECK_URL = "use the URL that pip takes as --index-url; it often ends in /simple/"
_TRY_AGAIN = "run the import again later"


class ImportSource(Protocol):
    """Projects and their files. `name` is a path, or a URL without credentials."""

    name: str
    hint_if_empty: str

    def names(self) -> AsyncIterator[str]:
        """Yield the normalized names of the projects."""
        ...

    async def files(self, project: str) -> Sequence[File]:
        """Return the files of a project."""
        ...

    def open(self, file: File) -> contextlib.AbstractAsyncContextManager[Content]:
        """Open one of these files."""
        ...

    def is_mirrored(self, file: File) -> bool:
        """Return whether the source is known to have one of these files from a public index."""
        ...


@contextlib.asynccontextmanager
async def open_source(place: str, settings: Settings) -> AsyncIterator[ImportSource]:
    """Open the URL of an index, or a folder. Raises UsageError and FileUnusable."""
    if "://" not in place and Path(place).is_dir():
        yield FolderSource(Path(place).resolve())
        return
    if (root := index_root(place)) is None:
        # A URL is not repeated, even a broken one: there may be a password in it.
        shown = "the source" if "@" in place else place
        hint = "name the folder that has this file" if place.endswith(_SUFFIXES) else ""
        message = f"{shown} is neither a folder nor the http or https URL of an index"
        raise UsageError(message, hint=hint)
    transport = AsyncTransport(place, connection_settings(), timeout=settings.upstream_timeout)
    async with contextlib.aclosing(transport):
        yield IndexSource(root, transport, settings.page_size_limit)


class FolderSource:
    """The distributions in a folder and below it, except in hidden folders."""

    hint_if_empty = "name a folder with files such as demo-1.0-py3-none-any.whl or demo-1.0.tar.gz"

    def __init__(self, folder: Path) -> None:
        self.name = str(folder)
        self._projects: dict[str, list[File]] = {}
        with with_file_errors():
            for path in sorted(folder.rglob("*")):
                is_hidden = any(part.startswith(".") for part in path.relative_to(folder).parts)
                if not is_hidden and path.is_file() and (project := _project_of(path)):
                    file = File(path.name, str(path), size=path.stat().st_size)
                    self._projects.setdefault(project, []).append(file)

    async def names(self) -> AsyncIterator[str]:
        """Yield the normalized names of the projects."""
        for name in self._projects:
            yield name

    async def files(self, project: str) -> Sequence[File]:
        """Return the files of a project, with their hashes. Raises UsageError and FileUnusable."""
        found: dict[str, File] = {}
        for file in self._projects[project]:
            with with_file_errors():
                self._check_link(file)
                if not await asyncio.to_thread(is_sound, Path(file.url)):
                    # Perhaps a copy has not finished. A released file cannot be replaced.
                    raise UsageError(f"{file.url} is damaged", hint="replace or remove it")
                hashes = {"sha256": await asyncio.to_thread(_sha256, Path(file.url))}
            first = found.setdefault(file.filename, msgspec.structs.replace(file, hashes=hashes))
            if first.hashes != hashes:
                raise UsageError(f"{first.url} and {file.url} differ", hint="remove one of them")
        return list(found.values())

    def is_mirrored(self, file: File) -> bool:
        """Return False: a folder does not tell."""
        del file
        return False

    def _check_link(self, file: File) -> None:
        """Whoever may write the folder must not have the importer's other files published."""
        target = Path(file.url).resolve()
        if not (target.is_relative_to(self.name) and target.name.endswith(_SUFFIXES)):
            message = f"{file.url} is a link, but not to a package in {self.name}"
            raise UsageError(message, hint="replace it with a copy")

    @contextlib.asynccontextmanager
    async def open(self, file: File) -> AsyncIterator[Content]:
        """Open a file."""

        async def chunks() -> AsyncIterator[bytes]:
            with with_file_errors(), Path(file.url).open("rb") as content:  # noqa: ASYNC230
                while chunk := await asyncio.to_thread(content.read, 2**20):
                    yield chunk

        with with_file_errors():
            modified = Path(file.url).stat().st_mtime
        yield chunks(), modified


def _sha256(path: Path) -> str:
    with path.open("rb") as content:
        return hashlib.file_digest(content, "sha256").hexdigest()


def _project_of(path: Path) -> str | None:
    """Return the project of a distribution; by its metadata if its name is not standard."""
    if not path.name.endswith(_SUFFIXES):
        return None
    release = release_of(path.name)
    name = release[0] if release else ""
    # tool-1.0-1.tar.gz may be version 1.0-1 of tool, or version 1 of tool-1-0.
    if not name or re.search(r"-\d", name):
        name = parse_metadata(read_metadata(path, path.name)).get("name", name)
    return normalize(name) if is_valid_name(name) else None


class _DevpiIndex(msgspec.Struct):
    type: str
    bases: list[str] = []
    projects: list[str] = []


class _DevpiAnswer(msgspec.Struct):
    result: _DevpiIndex


class IndexSource:
    """An index of the Simple API. Methods raise the errors of `IndexClient`."""

    hint_if_empty = _CHECK_URL

    def __init__(self, root: str, transport: AsyncTransport, max_page_size: int) -> None:
        self.name = root
        self._transport = transport
        self._mirrors: list[str] = []
        self._client = IndexClient(
            root, transport=transport, max_page_size=max_page_size, own_pages_only=True
        )

    async def names(self) -> AsyncIterator[str]:
        """Yield the normalized names of the projects; of devpi, not those that it mirrors."""
        with self._explaining_errors():
            if (uploaded := await self._uploaded_to_devpi()) is not None:
                for name in filter(is_valid_name, uploaded):
                    yield normalize(name)
                return
            async for entry in self._client.projects():
                yield entry.key

    async def files(self, project: str) -> Sequence[File]:
        """Return the files on the page of a project."""
        with self._explaining_errors():
            return (await self._client.project(project)).files

    @contextlib.asynccontextmanager
    async def open(self, file: File) -> AsyncIterator[Content]:
        """Download a file. devpi and pypiserver say when it was uploaded only in its headers."""
        try:
            async with self._client.open_file(file.url) as stream:
                changed, modified = stream.validators.last_modified or "", 0.0
                with contextlib.suppress(ValueError, OverflowError):
                    modified = parsedate_to_datetime(changed).timestamp()
                yield stream.chunks, modified
        except UpstreamUnavailable as error:
            if not isinstance(error, AccessDenied):
                error.hint = _TRY_AGAIN
            raise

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
                f"{self.name} refuses the login ({error.status})",
                hint="check the user name and the password, and that they may read this index",
                status=error.status,
            ) from None
        except NoResponse as error:
            reason = error.message.partition(" cannot be fetched: ")[2] or error.message
            message = f"{self.name} cannot be reached: {reason}"
            raise NoResponse(message, hint="check the URL and the network") from None
        except UpstreamUnavailable as error:
            error.hint = _CHECK_URL if error.retry_after is None else _TRY_AGAIN
            raise
        except (ProjectNotFound, UpstreamInvalid) as error:
            error.hint = error.hint or _CHECK_URL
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
            if index is None or len(waiting) > MAX_DEVPI_INDEXES:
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
