"""Loads OSV feeds: a ZIP file as OSV exports it, or JSON with one record or a list of them.

The copy of a feed is replaced only when all of the new one has been read. So a feed that is broken,
empty, truncated or unreachable never lifts a block. `changes.py` saves most downloads.
"""

from __future__ import annotations

import io
import os
import re
import time
import zipfile
import zlib
from contextlib import suppress
from hashlib import blake2b
from typing import TYPE_CHECKING

import msgspec
from filelock import FileLock

from dpip.base.errors import DpipError, UsageError
from dpip.base.files.cache_directory import state
from dpip.base.http.transport import Request
from dpip.base.http.urls import is_server_url, local_path
from dpip.base.system.files import write_atomically
from dpip.base.system.places import expand_home
from dpip.base.times import parse_time
from dpip.base.units import format_limit
from dpip.features.guard.feeds.advisories import (
    FeedCopy,
    NoOsvData,
    copy_of,
    in_database,
    read_copy,
)
from dpip.features.guard.feeds.changes import with_changes
from dpip.features.guard.feeds.osv import decode_advisory
from dpip.home import Home, prepare
from dpip.store import team_config
from dpip.store.feed_times import note_fetch
from dpip.store.state.notes import Note, Notes

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator
    from pathlib import Path

    from dpip.base.http.transport import Transport
    from dpip.settings import Settings
    from dpip.store.state.state import State

MAX_FEED = 256 * 2**20
"""Bytes of a feed, which is read whole."""
MAX_UNPACKED = 4 * 2**30
"""Bytes of all records in a ZIP file."""
MAX_RECORD = 8 * 2**20
MAX_KEPT = 64 * 2**20
"""Bytes of the records about malware in a feed, as a team server sends them to its members."""
_FETCH_NOTES = "feed fetch"
_INVALID = (ValueError, msgspec.DecodeError, RecursionError)
# The last two are for an encrypted member and for a feature that `zipfile` lacks.
_BAD_ZIP = (zipfile.BadZipFile, zlib.error, EOFError, RuntimeError, NotImplementedError)


def local_place(home: Path, feed: str) -> Path | None:
    """Return the path of a feed, None for a URL. Relative paths start at the home."""
    if feed.startswith(("http://", "https://")):
        return None
    if feed.startswith("file:"):
        return local_path(feed)
    return Home(home).shared.root / expand_home(feed)


def check_feeds(settings: Settings) -> None:
    """Raise UsageError for a feed that can never be loaded: a wrong file, or a malformed URL."""
    for number, feed in enumerate(settings.osv_feeds, 1):
        place = local_place(settings.home, feed)
        word = re.match(r"\w+(?= |$)", feed)
        if place is None:
            if not is_server_url(feed):
                # It is not shown: a password in it cannot be told from the rest.
                raise UsageError(f"setting osv_feeds: entry {number} is not a valid URL")
        elif word and not place.exists():
            raise UsageError(
                f"setting osv_feeds: the entry that begins with {word[0]!r} is no file and no URL",
                hint="use on, off, a path or a URL, and separate several of them with commas",
            )
        elif not os.access(place, os.R_OK):
            raise UsageError(
                f"setting osv_feeds: {feed} does not exist, or cannot be read",
                hint="create the file first; a relative path begins at the data directory",
            )
        elif not _begins_like_feed(place):
            raise UsageError(f"setting osv_feeds: {feed} is not a ZIP or JSON file")


def _begins_like_feed(path: Path) -> bool:
    # Reading all records of a large feed would take many seconds.
    if not path.is_file():
        return False
    with path.open("rb") as file:
        return file.read(4096).lstrip().startswith((b"PK", b"[", b"{"))


def update(
    home: Path, feed: str, transport: Transport, *, force: bool = False, shared: State | None = None
) -> FeedCopy:
    """Load a feed if it has changed; with `shared`, for all servers of a team. Raises NoOsvData."""
    began = time.time()
    target = copy_of(home, feed)
    place = local_place(home, feed)
    prepare(home)
    prepare(target.parent)
    if shared is not None:
        # The copy is as fresh as the last fetch of any server, even if this one's fails.
        with suppress(DpipError):  # Notes are out of reach during an outage of the database.
            for note in Notes(shared, _FETCH_NOTES).read(containing=target.name):
                note_fetch(target, min(note.at, began))
        if not team_config.file_digest(shared, in_database(target)):
            target.unlink(missing_ok=True)  # The database was restored, and needs it again.
        elif place is not None and not place.exists():
            return read_copy(target, shared)  # Another server has the file, which is enough.
    loaded = _fetch(home, feed, transport, force=force, shared=shared)
    note_fetch(target, began)
    if shared is not None:
        with suppress(DpipError):
            Notes(shared, _FETCH_NOTES).write([Note(target.name, began)])
    return loaded


def _fetch(
    home: Path, feed: str, transport: Transport, *, force: bool, shared: State | None
) -> FeedCopy:
    target = copy_of(home, feed)
    place = local_place(home, feed)
    try:
        with FileLock(target.with_suffix(".lock")):
            try:
                old = FeedCopy() if force else read_copy(target)
            except NoOsvData:
                old = FeedCopy()  # a damaged copy is replaced
            new = _current_copy(old, feed, place, transport)
            if new is old:
                return old
            if shared is not None:
                _share(shared, target, new, may_lift_blocks=force or bool(old.validator))
            write_atomically(target, msgspec.json.encode(new))
            return new
    except (OSError, DpipError, *_BAD_ZIP, *_INVALID) as error:
        raise NoOsvData(f"cannot load {feed}: {error}") from None


def _current_copy(old: FeedCopy, feed: str, place: Path | None, transport: Transport) -> FeedCopy:
    """Return `old` itself if the feed has not changed."""
    if place is not None:
        validator, content = state(str(place)), _read_file(place)
    elif (changed := with_changes(old, feed, transport, time.time())) is not None:
        return changed
    else:
        validator, content = _download(transport, feed, old.validator)
    if validator == old.validator:
        return old
    new = _load(_records_in(content), validator)
    _keep_blocks(old, new)
    return new


def _share(shared: State, path: Path, new: FeedCopy, *, may_lift_blocks: bool) -> None:
    """Update the copy in the team's database.

    A server that loads a feed for the first time has not seen it change. Its file may be an old
    one from an image, so it only adds records.
    """
    with shared.transaction() as database:
        earlier = [] if may_lift_blocks else read_copy(path, shared).malicious
        records = sorted([*earlier, *new.malicious], key=lambda each: (each.id, each.modified))
        latest = list({record.id: record for record in records}.values())
        # Without the validator, which for a file differs from server to server.
        content = msgspec.json.encode(FeedCopy("", new.records, new.invalid, latest))
        if content != team_config.read_file(shared, in_database(path)):
            team_config.write_file(database, in_database(path), content)


def _read_file(path: Path) -> bytes:
    if not path.is_file():
        # Without the path, which may be a mistyped URL with a password.
        raise ValueError(
            "it is not a file; a feed is a ZIP or JSON file, or the URL of one, and a relative"
            " path starts at the data directory"
        )
    _check_size("the feed", path.stat().st_size, MAX_FEED)
    return path.read_bytes()


def _check_size(what: str, size: int, limit: int) -> None:
    if size > limit:
        raise ValueError(
            f"{what} is larger than the limit of {format_limit(limit)}; use a feed with only the"
            " records of PyPI, or split it into several"
        )


def _download(transport: Transport, url: str, known: str) -> tuple[str, bytes]:
    """Return the validator of a feed and, unless that is the `known` one, its content."""
    condition, _, value = known.partition(": ")
    with transport.send(Request(url, {condition: value} if value else {})) as response:
        if response.status == 304 and value:
            return known, b""
        if response.status != 200:
            raise ValueError(f"HTTP {response.status}")
        if re.fullmatch("[0-9]{1,18}", length := response.headers.get("content-length", "")):
            _check_size("the feed", int(length), MAX_FEED)
        content = response.read(MAX_FEED)
        for given, asked in (("etag", "If-None-Match"), ("last-modified", "If-Modified-Since")):
            if validator := response.headers.get(given):
                return f"{asked}: {validator}", content
        return blake2b(content).hexdigest(), content


def _records_in(content: bytes) -> Iterable[bytes]:
    """Return the JSON of each record in a feed."""
    if content.startswith(b"PK"):
        return _unzipped(content)
    if content.lstrip().startswith(b"["):
        return map(bytes, msgspec.json.decode(content, type=list[msgspec.Raw]))
    return [content]


def _unzipped(content: bytes) -> Iterator[bytes]:
    with zipfile.ZipFile(io.BytesIO(content)) as archive:
        members = [each for each in archive.infolist() if each.filename.endswith(".json")]
        _check_size("the unpacked feed", sum(each.file_size for each in members), MAX_UNPACKED)
        for member in members:
            if member.file_size > MAX_RECORD:
                raise ValueError(
                    f"the record {member.filename[:100]!r} is larger than the limit of"
                    f" {format_limit(MAX_RECORD)}; remove it from the feed"
                )
            # With other methods, `zipfile` may unpack far more than it is asked for.
            if member.compress_type not in {zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED}:
                raise ValueError("the ZIP file is not compressed with deflate")
            with archive.open(member) as file:
                yield file.read(member.file_size + 1)


def _load(bodies: Iterable[bytes], validator: str) -> FeedCopy:
    loaded, kept = FeedCopy(validator, downloaded_at=time.time()), 0
    for body in bodies:
        try:
            advisory = decode_advisory(body)
        except _INVALID:
            loaded.invalid += 1
            continue
        loaded.newest = max(loaded.newest, parse_time(advisory.modified) or 0.0)
        names = advisory.projects
        # The rules of a team have a record once for each of its projects.
        size = len(names) * len(msgspec.json.encode(advisory))
        if size > MAX_KEPT or (advisory.lacks_ecosystem and not names):
            loaded.invalid += 1
        elif names:
            loaded.records += 1
            if advisory.is_malicious:
                loaded.malicious.append(advisory)
                kept += size
        _check_size("what it says about malware", kept, MAX_KEPT)
    if loaded.invalid and not loaded.records:
        raise ValueError("it has no valid OSV record; a feed is a ZIP file, or one JSON value")
    return loaded


def _keep_blocks(old: FeedCopy, new: FeedCopy) -> None:
    """Keep the blocks that a feed may have lost by accident. Raises ValueError if it is empty."""
    if old.records and not new.records:
        raise ValueError("it has become empty; to accept that: `dpip rules osv update --force`")
    if new.invalid:
        # A missing record may be one of those that cannot be read.
        present = {record.id for record in new.malicious}
        new.malicious += [record for record in old.malicious if record.id not in present]
