"""What the index has said about each public file in a team's bucket, for a server without its page.

The bucket has an object for each such file, under the name of its project:

    pages/<project>/<SHA-256 of the file>.<index>.<digest of the entry, or "deleted">.<time>

Of several objects about one file, the one with the latest time holds. That is when the index
confirmed the page, so a server with an old page cannot undo what another has seen since. A listing
is enough to tell whether an entry is outdated, and no object is ever overwritten.

Others may write to the bucket too. They cannot forge an archive, because it is known by its hash,
but an entry says which hash a name has. So each is signed, with a key derived from the team's.
"""

from __future__ import annotations

import errno
import hashlib
import hmac
import re
import threading
import time
from contextlib import contextmanager, suppress
from functools import cached_property, partial
from typing import TYPE_CHECKING, NamedTuple

import msgspec
from cachetools import LRUCache
from obstore.exceptions import BaseError

from dpip.archives import RemoteStoreError
from dpip.base.secrets.url_secrets import bare_url
from dpip.base.threads.workers import in_parallel
from dpip.features.servers.pinned_content import FileOrigin, add_origin
from dpip.home import Home
from dpip.ipfs.disk import SharedArchiveStore
from dpip.simple.model import File  # noqa: TC001 - msgspec reads the type
from dpip.simple.routing import DEFAULT_SOURCE
from dpip.store import team_config
from dpip.store.bucket import connect, explained
from dpip.store.catalog.file_records import to_record
from dpip.store.catalog.records import ArchiveRecord

if TYPE_CHECKING:
    from collections.abc import Iterator

    from dpip.ipfs.disk import Archives
    from dpip.settings import Settings
    from dpip.store.databases import Databases
    from dpip.store.state.state import State

MAX_ENTRIES = 2000
"""Of one project, the latest that are read."""
MAX_SIZE = 2**16
"""Bytes of an object."""
AT_ONCE = 16
"""Requests to the bucket in parallel."""
DELETED = "deleted"
_NAME = re.compile(r"([0-9a-f]{64})\.([0-9a-f]{16})\.([0-9a-z]{1,16})\.(\d{1,15})", re.ASCII)


class EntryName(NamedTuple):
    """What the name of an object says. `milliseconds` are since the epoch."""

    sha256: str
    index_id: str
    digest: str
    milliseconds: int

    def key(self, project: str) -> str:
        """Return the whole name of the object."""
        return f"pages/{project}/{'.'.join(map(str, self))}"


class PageEntry(msgspec.Struct, frozen=True):
    """A file as its page has listed it at the time `at` (epoch), or had ceased to."""

    project: str
    index_url: str
    file: File
    at: float
    is_deleted: bool = False
    has_needed_credentials: bool = False

    @property
    def name(self) -> EntryName:
        """The name of its object."""
        file = self.file
        # Not the URL, which some indexes sign anew for each page.
        facts = (file.filename, file.yanked, file.requires_python, file.upload_time)
        digest = DELETED if self.is_deleted else _short_hash(repr(facts))
        return EntryName(
            file.sha256 or "", _short_hash(self.index_url), digest, int(self.at * 1000)
        )

    def adopt(self, databases: Databases, archives: Archives, max_size: int) -> None:
        """Add the file to a home if the bucket has it. Raises the errors of the catalog."""
        record, files = to_record(self.project, self.file), archives.files
        if archives.has(record.key, record.filename) or not isinstance(files, SharedArchiveStore):
            return
        if self.has_needed_credentials:
            databases.home.upstream_credentials_mark.touch()
        if adopted := files.adopt(record.key, record.filename, max_size):
            size, cid = adopted[0].size, str(adopted[1])
            stored = ArchiveRecord(record.key, record.filename, size, cid, "bucket", time.time())
            databases.catalog.put_archive(stored).result()
            facts = (self.file.requires_python, self.file.upload_time, self.is_deleted)
            add_origin(databases.catalog, FileOrigin(record, DEFAULT_SOURCE, *facts))


class PageEntries:
    """The entries in a team's bucket. Thread-safe. Methods block, and raise RemoteStoreError."""

    def __init__(self, settings: Settings, state: State) -> None:
        self._bucket = connect(settings.archive_url, settings.timeouts.object_store)
        self._state = state
        self._read: LRUCache[str, PageEntry | None] = LRUCache(10 * MAX_ENTRIES)
        self._lock = threading.Lock()

    def names(self, project: str, index_url: str | None = None) -> dict[str, list[EntryName]]:
        """Return the objects about a project by SHA-256, each list with the latest first."""
        with _errors():
            paths = [each["path"] for each in self._bucket.list(f"pages/{project}").collect()]
        matches = filter(None, (_NAME.fullmatch(path.rpartition("/")[2]) for path in paths))
        names = [EntryName(match[1], match[2], match[3], int(match[4])) for match in matches]
        by_hash: dict[str, list[EntryName]] = {}
        for name in sorted(names, key=lambda name: -name.milliseconds):
            if index_url is None or name.index_id == _short_hash(index_url):
                by_hash.setdefault(name.sha256, []).append(name)
        return by_hash

    def read(self, project: str, index_url: str | None = None) -> list[PageEntry]:
        """Return the entries that hold for a project: of one index, or else of any."""
        latest = list(self.names(project, index_url).values())[:MAX_ENTRIES]
        entries = in_parallel([partial(self.entry, project, each[0]) for each in latest], AT_ONCE)
        return list(filter(None, entries))

    def entry(self, project: str, name: EntryName) -> PageEntry | None:
        """Return the content of an object; None if it is gone, or no server has written it."""
        key = name.key(project)
        with self._lock:
            if key in self._read:
                return self._read[key]
        entry = None
        with _errors(), suppress(FileNotFoundError):
            response = self._bucket.get(key)
            content = bytes(response.bytes()) if response.meta["size"] <= MAX_SIZE else b""
            signature, _, body = content.partition(b"\n")
            if hmac.compare_digest(signature, self._sign(key, body)):
                entry = msgspec.json.decode(body, type=PageEntry)
        with self._lock:
            self._read[key] = entry
        return entry

    def write(self, entry: PageEntry, earlier: list[EntryName]) -> None:
        """Add an entry, and then delete the earlier objects about its file."""
        # The query of a signed link is a secret, and soon expires.
        url = bare_url(entry.file.url)
        file = msgspec.structs.replace(entry.file, url=url, provenance=None)
        key = entry.name.key(entry.project)
        body = msgspec.json.encode(msgspec.structs.replace(entry, file=file))
        with _errors():
            self._bucket.put(key, self._sign(key, body) + b"\n" + body)
            for name in set(earlier) - {entry.name}:
                with suppress(FileNotFoundError):
                    self._bucket.delete(name.key(entry.project))

    def with_archives(self, hashes: list[str]) -> set[str]:
        """Return those of some hashes whose archives are still in the bucket, and are public."""

        def exists(sha256: str) -> bool:
            with _errors():
                names = {each["path"] for each in self._bucket.list(sha256).collect()}
            return {f"{sha256}/archive", f"{sha256}/public"} <= names

        found = in_parallel([partial(exists, sha256) for sha256 in hashes], AT_ONCE)
        return {sha256 for sha256, is_there in zip(hashes, found, strict=True) if is_there}

    def _sign(self, key: str, body: bytes) -> bytes:
        return hmac.digest(self._secret, f"{key}\n".encode() + body, "sha256").hex().encode()

    @cached_property
    def _secret(self) -> bytes:
        if not (team_key := team_config.read_file(self._state, Home.node_key)):
            raise RemoteStoreError(errno.EIO, "the team's key is missing")
        return hmac.digest(team_key, b"page entries", "sha256")


def _short_hash(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:16]


@contextmanager
def _errors() -> Iterator[None]:
    try:
        yield
    except (BaseError, FileNotFoundError) as error:
        raise RemoteStoreError(errno.EIO, explained(error)) from None
