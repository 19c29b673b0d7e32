"""Tar files (POSIX.1-2017 pax and GNU long names), with headers as templates for recipes.

A tar has, for each member, header blocks of 512 bytes, then its content padded to a full block.
Zero blocks end it. The last header block has name, size, time and a checksum. Pax blocks before it
contain values that do not fit, as lines "<length> <key>=<value>\\n".

As for zip files, recipes store headers without values that can be calculated (size, checksum), and
times separately, because a release may change all of them.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import TYPE_CHECKING

from dpip.archives.errors import InvalidArchive

if TYPE_CHECKING:
    from collections.abc import Callable

BLOCK = 512
NAME, SIZE, TIME, CHECKSUM = slice(0, 100), slice(124, 135), slice(136, 147), slice(148, 154)
PREFIX = slice(345, 500)
MAX_HEAD, MAX_END = 2**20, 2**24
_CHECKSUM_FIELD = slice(148, 156)
_TYPE = 156
_REGULAR, _EXTENDED, _PAX, _EMPTY = b"0\0", b"xXgLK", b"xXg", b"123456"
_RECORD = re.compile(rb"(\d{1,7}) ([^=]{1,200})=")


@dataclass(frozen=True, slots=True)
class TarMember:
    """Position of a member. `content` is empty except for regular files."""

    name: str
    is_file: bool
    head: slice
    content: slice


def read(data: memoryview) -> tuple[list[TarMember], int]:
    """Return the members of a tar file in order, and the number of zero bytes at its end.

    Raises InvalidArchive if it is damaged or of an unsupported kind.
    """
    members, at = [], 0
    while at < len(data) and data[at] != 0:
        member = _member(data, at)
        members.append(member)
        at = _padded(member.content.stop)
        if at > len(data) or any(data[member.content.stop : at]):
            raise InvalidArchive("tar member is truncated, or has data in its padding")
    if not members or len(data) - at > MAX_END or not _is_zero(data[at:]):
        raise InvalidArchive("not a tar file, or it has data after its end")
    return members, len(data) - at


def _is_zero(data: memoryview) -> bool:
    return not any(any(data[at : at + 65536]) for at in range(0, len(data), 65536))


def _padded(size: int) -> int:
    return -(-size // BLOCK) * BLOCK


def _member(data: memoryview, at: int) -> TarMember:
    start = at

    def take(count: int) -> bytes:
        nonlocal at
        at += count
        return bytes(data[at - count : at])

    head = read_head(take)
    size, is_file = _size(head[-BLOCK:]), _known_type(head) in _REGULAR
    stop = at + (size if is_file else 0)
    if stop > len(data):
        raise InvalidArchive("tar member is truncated")
    return TarMember(head_name(head), is_file, slice(start, at), slice(at, stop))


def _known_type(head: bytes) -> int:
    """Return the type of a member. Python unpacks an unknown one as a file, so that is refused."""
    kind = head[-BLOCK:][_TYPE]
    if kind not in _REGULAR + _EMPTY:
        raise InvalidArchive(f"tar member has the unknown type {chr(kind)!r}")
    return kind


def read_head(read: Callable[[int], bytes]) -> bytes:
    """Return the header blocks of the next member, or nothing at the end of the archive.

    Headers can claim any length, so the limit is checked before reading. Raises InvalidArchive.
    """
    head, kinds = b"", set[int]()
    while True:
        block = read(BLOCK)
        if not head and not block.strip(b"\0"):
            return b""
        size, kind = _size(block), block[_TYPE]
        head += block
        if kind not in _EXTENDED:
            return head
        if kind in kinds or len(head) + size > MAX_HEAD:
            raise InvalidArchive(
                "tar member has a header that is too long: the limit is"
                f" {MAX_HEAD // 2**20} MiB, and one extension of each kind"
            )
        kinds.add(kind)
        head += read(_padded(size))


def content_size(head: bytes) -> int:
    """Return the number of content bytes after a header.

    Raises InvalidArchive if programs could disagree about it, and for sparse files, whose maps have
    no limit.
    """
    main, size = head[-BLOCK:], _octal(head[-BLOCK:][124:136])
    kind = _known_type(head)
    is_old_folder = kind == 0 and main[NAME].rstrip(b"\0").endswith(b"/")
    for each, where in _extended_headers(head):
        records = _pax(head, where) if each in _PAX else {}
        if b"size" in records:
            text = records[b"size"]
            size = int(text) if each != ord("g") and text.isdigit() else -1
        if any(key.startswith(b"GNU.sparse.") for key in records):
            size = -1
    if size < 0 or (is_old_folder and size):
        raise InvalidArchive("tar file has a sparse file, or a member of ambiguous size")
    return 0 if kind in _EMPTY else size


def require_one_name(head: bytes) -> None:
    """Raise InvalidArchive if programs could disagree about the path in a header."""
    main, names = head[-BLOCK:], set[bytes]()
    # Python reads this field even in formats that have no prefix.
    is_ambiguous = main[PREFIX.start] != 0 and main[257:263] != b"ustar\0"
    for kind, where in _extended_headers(head):
        if kind == ord("L"):
            names |= {head[where].rstrip(b"\0"), head[where].partition(b"\0")[0]}
        elif kind in _PAX and (path := _pax(head, where).get(b"path")) is not None:
            names.add(path)
            is_ambiguous |= kind == ord("g")
    if is_ambiguous or len(names) > 1:
        raise InvalidArchive("tar file has a member of ambiguous name")


def _pax(head: bytes, body: slice) -> dict[bytes, bytes]:
    """Return the pax records in the body of a header block. Raises InvalidArchive."""
    records = _records(head, body)
    if (records[-1][1].stop + 1 if records else body.start) != body.stop:
        raise InvalidArchive("tar member has damaged pax records")
    return {key: head[value] for key, value in records}


def _size(block: bytes) -> int:
    if len(block) < BLOCK or _checksum(block) != _octal(block[_CHECKSUM_FIELD]):
        raise InvalidArchive("tar header is damaged")
    return _octal(block[124:136])


def _octal(field: bytes) -> int:
    text = field.split(b"\0", 1)[0].strip()
    if not re.fullmatch(rb"[0-7]{0,12}", text):
        raise InvalidArchive("tar header has an invalid number")
    return int(text or b"0", 8)


def _checksum(block: bytes) -> int:
    return sum(block) - sum(block[_CHECKSUM_FIELD]) + 8 * 0x20


def _extended_headers(head: bytes) -> list[tuple[int, slice]]:
    """Return type and body position of each header block before the last one."""
    headers, at = [], 0
    while at + BLOCK < len(head):
        size = _octal(head[at + 124 : at + 136])
        headers.append((head[at + _TYPE], slice(at + BLOCK, at + BLOCK + size)))
        at += BLOCK + _padded(size)
    return headers


def is_file(head: bytes) -> bool:
    """Return whether a header is that of a regular file."""
    return len(head) >= BLOCK and head[-BLOCK:][_TYPE] in _REGULAR


def head_name(head: bytes) -> str:
    """Return the path in a header."""
    main = head[-BLOCK:]
    name = main[NAME].split(b"\0", 1)[0]
    prefix = main[PREFIX].split(b"\0", 1)[0] if main[257:263] == b"ustar\0" else b""
    if prefix:
        name = prefix + b"/" + name
    for kind, where in _extended_headers(head):
        if kind == ord("L"):
            name = head[where].rstrip(b"\0")
        elif kind in b"xX":
            for value in _values(head, where, b"path"):
                name = head[value]
    return name.decode("utf-8", "surrogateescape")


def take_head(head: bytes, size: int) -> tuple[bytes, bytes | None]:
    """Return a header as a template and its times; if these would not reproduce it, as it is."""
    blank, times = bytearray(head), [head[-BLOCK:][TIME]]
    main = len(head) - BLOCK
    for field in (SIZE, TIME, CHECKSUM):
        blank[main + field.start : main + field.stop] = bytes(field.stop - field.start)
    for where in _pax_times(head):
        times.append(head[where])
        blank[where] = bytes(where.stop - where.start)
    taken = bytes(blank), b"".join(times)
    return taken if fill_head(*taken, size) == head else (head, None)


def time_size(stable: bytes) -> int:
    """Return how many bytes the times of a header template take."""
    fields = (TIME, *_pax_times(stable))
    return sum(int(one.stop - one.start) for one in fields)


def fill_head(stable: bytes, times: bytes, size: int) -> bytes:
    """Return the complete header blocks for a content size."""
    filled = bytearray(stable)
    at = TIME.stop - TIME.start
    for where in _pax_times(stable):
        filled[where] = times[at : at + where.stop - where.start]
        at += where.stop - where.start
    main = bytearray(filled[-BLOCK:])
    main[SIZE] = b"%011o" % size
    main[TIME] = times[: TIME.stop - TIME.start]
    main[CHECKSUM] = b"%06o" % _checksum(bytes(main))
    filled[-BLOCK:] = main
    return bytes(filled)


def _pax_times(head: bytes) -> list[slice]:
    """Return the positions of the pax times in a header."""
    return [
        value
        for kind, where in _extended_headers(head)
        if kind in b"xX"
        for value in _values(head, where, b"mtime")
    ]


def _values(head: bytes, body: slice, key: bytes) -> list[slice]:
    """Return the positions of a key's values in the pax records of `body`."""
    return [value for each, value in _records(head, body) if each == key]


def _records(head: bytes, body: slice) -> list[tuple[bytes, slice]]:
    """Return the key and the position of the value of each pax record, up to a damaged one."""
    records, at = [], body.start
    while record := _RECORD.match(head, at, body.stop):
        at += int(record[1])
        if not record.end() < at <= body.stop:
            break
        records.append((record[2], slice(record.end(), at - 1)))
    return records
