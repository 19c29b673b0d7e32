"""A page as one value: how it is stored, and the pages that were decoded lately.

The value is the response of the index, so that it can be relayed byte for byte. Pages that no index
has sent in this form, such as filtered or private ones, are stored as their model.

Most requests for a page get "not modified", so a response is stored once more without its body:

    compressed page | response without its body | length of the latter | CRC-32 of all before

A value may also end after its first part. zstd ignores the rest.
"""

from __future__ import annotations

import threading
import zlib
from collections import deque
from dataclasses import replace
from functools import cached_property
from typing import TYPE_CHECKING, NamedTuple

import msgspec
import zstandard
from cachetools import LRUCache

from dpip.simple.codecs import with_chosen_files
from dpip.simple.model import Project
from dpip.simple.page import PageResponse
from dpip.simple.repository import UpstreamInvalid
from dpip.store.catalog.page_index import PageIndex
from dpip.store.catalog.tombstones import QUARANTINED

if TYPE_CHECKING:
    from collections.abc import Callable

    from dpip.simple.model import ChooseFiles

    PageId = tuple[str, str]
    """Index and project."""

MAX_FILES = 10_000
"""Files on the decoded pages in memory; each takes about 1.5 kB."""
MAX_UNSAVED = 20_000
"""Files on the pages that could not be stored. These cannot be decoded again."""
MAX_INDEX_BYTES = 24 * 2**20
"""Bytes of the indexes of pages in memory, which is enough for about 150,000 files."""
MAX_SEARCHED = 500
BYTES_PER_FILE = 600
"""About what a file takes on a page of PyPI."""
_decoder = msgspec.msgpack.Decoder(tuple[PageResponse | None, Project | None])
_shallow_decoder = msgspec.msgpack.Decoder(tuple[PageResponse | None, msgspec.Raw])


def encode_value(project: Project, response: PageResponse | None = None) -> bytes:
    """Return the value of a page. `response` is what `project` was decoded from."""
    if response and response.cookies:
        response = msgspec.structs.replace(response, cookies=())
    value = msgspec.msgpack.encode((response, None if response else project))
    value = zstandard.ZstdCompressor(level=1, write_checksum=True).compress(value)
    if response is None:
        return value
    head = msgspec.msgpack.encode(response.without_body())
    value += head + len(head).to_bytes(4)
    return value + zlib.crc32(value).to_bytes(4)


def project_in(value: bytes, name: str) -> Project | None:
    """Return the page in a value; None if it is damaged. One in quarantine has no files."""
    response, project = _decode(value)
    try:
        project = response.decode(name) if response else project
    except UpstreamInvalid:
        return None
    return project and offered(project)


def part_of_project_in(value: bytes, name: str, choose: ChooseFiles) -> Project | None:
    """Return `project_in` with the chosen files and few others, in a fraction of its time."""
    try:
        response, model = _shallow_decoder.decode(zstandard.decompress(value))
        if response is not None:
            return offered(response.with_chosen_files(choose).decode(name))
        chosen = with_chosen_files(bytes(model), choose, msgspec.msgpack)
        return offered(msgspec.msgpack.decode(chosen, type=Project))
    except (zstandard.ZstdError, msgspec.DecodeError, MemoryError, UpstreamInvalid):
        return None


def has_text(value: bytes, text: bytes) -> bool:
    """Return whether a text is anywhere in the page of a value, without decoding that."""
    try:
        return text in zstandard.decompress(value)
    except (zstandard.ZstdError, MemoryError):
        return False


def response_in(value: bytes) -> PageResponse | None:
    """Return the response in a value; None if it has none, or is damaged."""
    return _decode(value)[0]


def _head_in(value: bytes) -> PageResponse | None:
    """Return the response without its body; None if the value lacks that part, or is damaged."""
    view = memoryview(value)
    # A damaged page must not be confirmed: the next request has to replace it.
    if zlib.crc32(view[:-4]).to_bytes(4) != view[-4:]:
        return None
    length = int.from_bytes(view[-8:-4])
    try:
        return msgspec.msgpack.decode(view[-8 - length : -8], type=PageResponse)
    except msgspec.DecodeError:
        return None


def offered(project: Project) -> Project:
    """Return a page without its files if the project is in quarantine (PEP 792)."""
    return replace(project, files=()) if project.status == QUARANTINED else project


def _decode(value: bytes) -> tuple[PageResponse | None, Project | None]:
    try:
        return _decoder.decode(zstandard.decompress(value))
    except (zstandard.ZstdError, msgspec.DecodeError, MemoryError):
        return None, None


class DecodedPage(NamedTuple):
    """A page with all known facts, in one revision. As a PageContent, it has no response."""

    project: Project
    version: int
    response: None = None
    sender: str = ""
    """Set for a page that could not be stored, and so has no record."""
    head: None = None

    @property
    def size(self) -> int:
        """About how many bytes the page would have."""
        return BYTES_PER_FILE * len(self.project.files)

    def forget_decoded(self) -> None:
        """Do nothing: there is no other form of this page."""


class StoredContent:
    """The PageContent of a value. `decode` returns the page in it, with all known facts."""

    def __init__(self, revision: int, value: bytes, decode: Callable[[], Project | None]) -> None:
        self.version = revision
        self._value = value
        self._decode = decode

    @property
    def size(self) -> int:
        """Bytes of the uncompressed page, as the header of the value says; 0 if that is damaged."""
        try:
            return zstandard.frame_content_size(self._value)
        except zstandard.ZstdError:
            return 0

    @cached_property
    def response(self) -> PageResponse | None:
        """The response in the value; None if it has none, or is damaged."""
        return response_in(self._value)

    @cached_property
    def head(self) -> PageResponse | None:
        """The response, without its body if the value allows that."""
        return _head_in(self._value) or self.response

    @cached_property
    def project(self) -> Project:
        """The page in the value. Raises UpstreamInvalid if it is damaged."""
        if (project := self._decode()) is None:
            raise UpstreamInvalid("the stored page is damaged, and is fetched again", retry_after=0)
        return project

    def forget_decoded(self) -> None:
        """Free the memory of `project`."""
        vars(self).pop("project", None)


class DecodedPages:
    """The pages that were used last, and those that could not be stored. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._pages: LRUCache[PageId, DecodedPage] = LRUCache(MAX_FILES, _weight)
        self._unsaved: LRUCache[PageId, DecodedPage] = LRUCache(MAX_UNSAVED, _weight)
        self._indexes: LRUCache[tuple[int, str | None], PageIndex] = LRUCache(
            MAX_INDEX_BYTES, _index_size
        )
        self._searched: deque[int] = deque(maxlen=MAX_SEARCHED)

    def get(self, page: PageId, revision: int | None) -> DecodedPage | None:
        """Return a page in the revision that the database has, or one that it could not take."""
        with self._lock:
            decoded = self._pages.get(page)
            return self._unsaved.get(page) or (
                decoded if decoded and decoded.version == revision else None
            )

    def put(self, page: PageId, decoded: DecodedPage) -> None:
        """Add a page that the database has."""
        with self._lock:
            self._pages[page] = decoded

    def set_unsaved(self, page: PageId, decoded: DecodedPage | None) -> None:
        """Keep a page that could not be stored, to serve its files; None forgets it."""
        with self._lock:
            self._unsaved.pop(page, None)
            if decoded is not None:
                self._unsaved[page] = decoded

    def forget_unsaved(self, is_trusted: Callable[[str], bool]) -> None:
        """Forget the pages that could not be stored, unless their sender is trusted."""
        with self._lock:
            for page in [page for page, one in self._unsaved.items() if not is_trusted(one.sender)]:
                del self._unsaved[page]

    def unsaved(self, index_url: str) -> list[str]:
        """Return the projects of an index whose pages could not be stored."""
        with self._lock:
            return [name for index, name in self._unsaved if index == index_url]

    def index(self, revision: int, search: str | None = None) -> PageIndex | None:
        """Return the index of a whole page, or else that of the files which a search has found."""
        with self._lock:
            return self._indexes.get((revision, None)) or self._indexes.get((revision, search))

    def add_index(self, decoded: DecodedPage, search: str | None = None) -> PageIndex:
        """Make and keep the index of a page, or of the part that a search has found."""
        index = PageIndex(decoded.project.files)
        with self._lock:
            self._indexes[decoded.version, search] = index
            if search is not None:
                self._searched.append(decoded.version)
        return index

    def searches(self, revision: int) -> int:
        """Return how many parts of a page have got an index lately."""
        with self._lock:
            return self._searched.count(revision)


def _index_size(index: PageIndex) -> int:
    # Even that of an empty page takes some memory.
    return min(MAX_INDEX_BYTES, 1000 + index.size)


def _weight(page: DecodedPage) -> int:
    return min(MAX_FILES, 10 + len(page.project.files))
