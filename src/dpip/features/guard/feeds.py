"""Loads OSV feeds: a ZIP file as OSV exports it, JSON, JSON Lines, or a folder of such files.

Records are streamed into a new database, which replaces the old copy when it is complete. So a feed
that is broken, empty, truncated or unreachable never lifts a block.
"""

from __future__ import annotations

import contextlib
import os
import sqlite3
import struct
import tempfile
import zipfile
import zlib
from dataclasses import dataclass
from functools import partial
from hashlib import blake2b
from itertools import chain, islice
from pathlib import Path
from typing import IO, TYPE_CHECKING
from urllib.parse import quote

import msgspec
from filelock import FileLock

from dpip.base.cache_directory import state
from dpip.base.errors import DpipError
from dpip.base.http.transport import Request
from dpip.base.http.urls import local_path, without_credentials
from dpip.base.system.databases import replace_database
from dpip.features.guard.advisories import NoOsvData, copy_of
from dpip.features.guard.osv import decode_advisory
from dpip.home import Home, prepare

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from dpip.base.http.transport import Transport
    from dpip.features.guard.advisories import Advisories

MAX_RECORD = 8 * 2**20
MAX_STORED = 256 * 2**20
"""Maximum size of a record in the copy, which has it once for each of its projects."""
MAX_DOCUMENT = 512 * 2**20
"""Maximum size of a JSON array, which is read whole."""
MAX_FEED = 8 * 2**30
"""Maximum size of a feed, both as it is downloaded and as it is stored."""
SUFFIXES = (".json", ".jsonl", ".ndjson", ".zip")
_TABLES = f"""
PRAGMA page_size=16384; PRAGMA max_page_count={MAX_FEED // 16384};
PRAGMA journal_mode=OFF; PRAGMA cache_size=-32000;
CREATE TABLE records (name TEXT, id TEXT, malicious INTEGER, body BLOB);
CREATE TABLE feed (validator TEXT, records INTEGER, invalid INTEGER);
"""
_KEEP_BLOCKS = """
INSERT INTO main.records
SELECT * FROM old.records WHERE malicious AND id NOT IN (SELECT id FROM main.records)
"""
_BATCH = 16
_INVALID = (ValueError, msgspec.DecodeError, RecursionError)
_CENTRAL = struct.Struct("<4s6xH4xIIIHHH8xI")
_LOCAL = struct.Struct("<26xHH")
_WIDE = 0xFFFFFFFF
"""In a ZIP header: the value is in the ZIP64 field."""


@dataclass(slots=True)
class FeedState:
    """What was loaded of a feed. `validator` changes with the feed's content."""

    validator: str = ""
    records: int = 0
    invalid: int = 0


def local_place(home: Path, feed: str) -> Path | None:
    """Return the path of a feed, None for a URL. Relative paths start at the home."""
    if feed.startswith(("http://", "https://")):
        return None
    if feed.startswith("file:"):
        return local_path(feed)
    return Home(home).shared.root / Path(feed).expanduser()


def update(home: Path, feed: str, transport: Transport, *, force: bool = False) -> FeedState:
    """Load a feed if it has changed. Raises NoOsvData."""
    target = copy_of(home, feed)
    prepare(home)
    prepare(target.parent)
    try:
        with FileLock(target.with_suffix(".lock")), tempfile.TemporaryFile(dir=home) as spool:
            known = FeedState() if force else _state(target)
            if (place := local_place(home, feed)) is not None:
                validator, bodies = _fingerprint(place), _read_place(place)
            else:
                validator, bodies = _download(transport, feed, known.validator, spool), _read(spool)
            if validator == known.validator:
                return known
            return _load(bodies, target, validator, has_copy=bool(known.records))
    except (OSError, sqlite3.Error, struct.error, zlib.error, DpipError, *_INVALID) as error:
        raise NoOsvData(f"cannot load {without_credentials(feed)}: {error}") from None


def export(advisories: Advisories, file: IO[bytes]) -> None:
    """Write all records as OSV's `all.zip`, which is also the local database of osv-scanner."""
    with zipfile.ZipFile(file, "w", zipfile.ZIP_DEFLATED, compresslevel=1) as archive:
        for identifier, body in advisories.records():
            archive.writestr(f"{quote(identifier, safe='')}.json", body)


def _state(copy: Path) -> FeedState:
    uri = f"{copy.absolute().as_uri()}?mode=ro"
    try:
        with contextlib.closing(sqlite3.connect(uri, uri=True)) as database:
            return FeedState(*database.execute("SELECT * FROM feed").fetchone())
    except sqlite3.Error:
        return FeedState()


def _download(transport: Transport, url: str, known: str, spool: IO[bytes]) -> str:
    """Write a feed to `spool` unless it is unchanged; return its validator."""
    condition, _, value = known.partition(": ")
    with transport.send(Request(url, {condition: value} if value else {})) as response:
        if response.status == 304 and value:
            return known
        if response.status != 200:
            raise ValueError(f"HTTP {response.status}")
        digest = blake2b()
        for chunk in response.chunks():
            digest.update(chunk)
            spool.write(chunk)
            if spool.tell() > MAX_FEED:
                raise ValueError("the feed is too large")
        spool.flush()
        for given, asked in (("etag", "If-None-Match"), ("last-modified", "If-Modified-Since")):
            if found := response.headers.get(given):
                return f"{asked}: {found}"
        return digest.hexdigest()


def _files(place: Path) -> Iterator[str]:
    if place.is_file():
        yield str(place)
        return
    with os.scandir(place) as entries:
        for entry in entries:
            if entry.name.startswith("."):
                continue
            if entry.is_dir(follow_symlinks=False):
                yield from _files(Path(entry))
            elif entry.name.endswith(SUFFIXES) and entry.is_file():
                yield entry.path


def _fingerprint(place: Path) -> str:
    # A sum does not depend on the order of the files.
    texts = (os.fsencode(path + state(path)) for path in _files(place))
    return str(sum(int.from_bytes(blake2b(text, digest_size=16).digest()) for text in texts))


def _read_place(place: Path) -> Iterator[bytes]:
    is_folder = place.is_dir()
    for path in _files(place):
        with Path(path).open("rb") as file:
            try:
                yield from _read(file)
            except _INVALID:
                if not is_folder or path.endswith(".zip"):
                    raise
                yield b""  # counts as one invalid record


def _read(file: IO[bytes]) -> Iterator[bytes]:
    """Yield the JSON of each record in a file, whose format shows in its first line."""
    file.seek(0)
    first = file.readline(MAX_RECORD).strip()
    has_more = bool(file.read(256).strip())
    size = file.seek(0, os.SEEK_END)
    file.seek(0)
    if first.startswith(b"PK"):
        yield from _read_zip(file, size)
    elif has_more and _is_object(first):
        for line in iter(partial(file.readline, MAX_RECORD), b""):
            if not line.isspace():
                yield line
        if not line.endswith(b"\n") and not _is_object(line):
            raise ValueError("the last line is incomplete")
    elif size > MAX_DOCUMENT:
        raise ValueError("the JSON is too large; use a ZIP file or JSON Lines")
    else:
        data = file.read()
        found = msgspec.json.decode(data, type=list[msgspec.Raw] | _Response)
        records = found if isinstance(found, list) else found.vulns
        yield from [data] if records is None else map(bytes, records)


class _Response(msgspec.Struct):
    """A saved response of the OSV API; without `vulns`, the object is a record itself."""

    vulns: list[msgspec.Raw] | None = None


def _is_object(line: bytes) -> bool:
    try:
        return isinstance(msgspec.json.decode(line), dict)
    except _INVALID:
        return False


def _read_zip(file: IO[bytes], size: int) -> Iterator[bytes]:
    """Yield the JSON members. `zipfile` would keep half a kilobyte in memory for each member."""
    for at, method, checksum, packed in _members(file, size):
        file.seek(at)
        file.read(sum(_LOCAL.unpack(file.read(_LOCAL.size))))
        body = file.read(packed)
        if method == zlib.DEFLATED:
            body = zlib.decompressobj(-zlib.MAX_WBITS).decompress(body, MAX_RECORD)
        if zlib.crc32(body) != checksum:
            raise ValueError("the ZIP file is damaged")
        yield body


def _members(file: IO[bytes], size: int) -> Iterator[tuple[int, int, int, int]]:
    """Yield offset, method, CRC-32 and compressed size of the JSON members of a ZIP file."""
    file.seek(max(0, size - 2**16 - 100))
    tail = file.read()
    if (end := tail.rfind(b"PK\5\6")) < 0:
        raise ValueError("the ZIP file is incomplete")
    left, position = struct.unpack_from("<10xH4xI", tail, end)
    if end >= 76 and tail.startswith(b"PK\6\6", end - 76):
        left, position = struct.unpack_from("<32xQ8xQ", tail, end - 76)
    while left:
        file.seek(min(position, size))
        batch, count = [], min(left, 4096)
        for _ in range(count):
            mark, method, checksum, packed, length, name, extra, comment, at = _CENTRAL.unpack(
                file.read(_CENTRAL.size)
            )
            if mark != b"PK\1\2" or at == _WIDE:
                raise ValueError("the ZIP file is damaged or too large")
            if file.read(name + extra + comment).endswith(b".json", 0, name):
                if packed > MAX_RECORD or length > MAX_RECORD:
                    raise ValueError("a record is too large")
                batch.append((at, method, checksum, packed))
        left, position = left - count, file.tell()
        yield from batch


def _load(bodies: Iterable[bytes], target: Path, validator: str, *, has_copy: bool) -> FeedState:
    loaded, scratch = FeedState(validator), target.with_suffix(".new")
    scratch.unlink(missing_ok=True)
    try:
        with contextlib.closing(sqlite3.connect(scratch)) as database:
            database.executescript(_TABLES)
            values = chain.from_iterable(_rows(bodies, loaded))
            # Several rows in one statement take half the time.
            while batch := tuple(islice(values, 4 * _BATCH)):
                more = ",(?,?,?,?)" * (len(batch) // 4 - 1)
                database.execute(f"INSERT INTO records VALUES (?,?,?,?){more}", batch)
            if loaded.invalid and not loaded.records:
                raise ValueError("it has no valid OSV record")
            if has_copy and not loaded.records:
                raise ValueError(
                    "it has become empty; to accept that: `dpip rules osv update --force`"
                )
            row = (validator, loaded.records, loaded.invalid)
            database.execute("INSERT INTO feed VALUES (?,?,?)", row)
            database.execute("CREATE INDEX by_name ON records (name, malicious)")
            database.execute("CREATE INDEX by_id ON records (id)")
            database.commit()
            if has_copy and loaded.invalid:
                # A missing record may be one of those that cannot be read.
                database.execute("ATTACH ? AS old", (str(target),))
                database.execute(_KEEP_BLOCKS)
                database.commit()
        replace_database(scratch, target)
    finally:
        scratch.unlink(missing_ok=True)
    return loaded


def _rows(bodies: Iterable[bytes], loaded: FeedState) -> Iterator[tuple[str, str, int, bytearray]]:
    size = 0
    for body in bodies:
        size += len(body)
        if size > MAX_FEED:
            raise ValueError("the feed is too large")
        try:
            advisory = decode_advisory(body)
        except _INVALID:
            loaded.invalid += 1
            continue
        names = advisory.projects
        if len(names) * len(body) > MAX_STORED:
            loaded.invalid += 1
            continue
        loaded.records += bool(names)
        for name in names:
            # For bool and bytes, sqlite3 would search for an adapter each time.
            yield name, advisory.id, int(advisory.is_malicious), bytearray(body)
