"""Zip files: a strict parser, and headers as templates for recipes.

(.ZIP File Format Specification 6.3.) A zip has, for each member, a local header, a stream and
perhaps a data descriptor; then the central directory, which repeats all headers; then an end
record. Programs differ in which header they use. So if the headers disagree, or if there is other
data in between, programs see different files. The parser rejects such archives: members must be
adjacent from the first byte to the directory, both headers must agree, and nothing may follow the
end record.

Parsing functions are generators that yield (offset, count) and receive the data. So the same code
works in memory, on disk and with HTTP range requests. `run` executes them synchronously.

Most header values can be calculated: checksum and sizes from the content, offsets from the
position. Recipes store headers without them, so the headers of unchanged files are equal in two
releases.
"""

from __future__ import annotations

import re
import struct
import zlib
from collections.abc import Generator
from dataclasses import dataclass
from typing import TYPE_CHECKING, NamedTuple, Protocol, TypeVar

from ..errors import InvalidArchive

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

T = TypeVar("T")
Steps = Generator[tuple[int, int], bytes, T]
"""Generator that yields offset and count, receives the data, and returns a result."""

END_MAGIC, CENTRAL_MAGIC, LOCAL_MAGIC, DESCRIPTOR_MAGIC = (
    b"PK\x05\x06",
    b"PK\x01\x02",
    b"PK\x03\x04",
    b"PK\x07\x08",
)
_END64_MAGIC, _LOCATOR_MAGIC = b"PK\x06\x06", b"PK\x06\x07"
END, CENTRAL, LOCAL, _END64, _LOCATOR = 22, 46, 30, 56, 20
STORED, DEFLATED = 0, 8
STREAMED, UTF8, UNREADABLE = 0x8, 0x800, 0x2061
"""Flags: has a data descriptor; name is UTF-8; encrypted or patched."""
_COMPARED_FLAGS = STREAMED | UTF8
_FULL, _FULL_COUNT = 0xFFFFFFFF, 0xFFFF
"""Values of fields that are replaced by a zip64 record or extra field."""
_ZIP64, _OTHER_NAME = 0x0001, 0x7075
"""Extra fields that override header values."""
MAX_VERSION = 63
"""Maximum format version that installers support, times ten."""
TIME_SIZE = 4
DESCRIPTORS = (0, 12, 16)
"""Possible sizes after a stream: nothing, a descriptor, a descriptor with signature."""
_WIDE_DESCRIPTORS = (20, 24)
"""The same for zip64, which recipes do not support."""
TAIL = 32 * 1024
"""Number of bytes that are read first. Enough for directory and METADATA in 90 % of wheels."""
MAX_DIRECTORY, MAX_MEMBERS = 2**25, 2**17
_CENTRAL_FIELDS = struct.Struct("<6xBx2H4x3I4H6xI")
_PRINTABLE_ASCII = re.compile(rb"[ -~]+")


class CentralEntry(NamedTuple):
    """A member in the central directory. It occupies the bytes from `offset` to `end`."""

    name: str
    flags: int
    method: int
    crc: int
    packed: int
    size: int
    offset: int
    central: slice
    end: int = 0


@dataclass(frozen=True, slots=True)
class ArchiveTail:
    """The last bytes of an archive, which are read first."""

    start: int
    data: bytes

    def get(self, at: int, count: int) -> Steps[bytes]:
        """Return a part of the archive. Only requests data that is not in the tail."""
        if at >= self.start:
            found = self.data[at - self.start : at - self.start + count]
        else:
            found = yield at, count
        if len(found) != count:
            raise InvalidArchive("zip file is truncated")
        return found


@dataclass(frozen=True, slots=True)
class CentralDirectory:
    """The members in file order, and the position of the central directory."""

    entries: tuple[CentralEntry, ...]
    start: int
    tail: ArchiveTail


class ZipMember(NamedTuple):
    """Position of a member. Offsets and sizes are bytes of the archive."""

    name: str
    method: int
    crc: int
    content_size: int
    local: slice
    stream: slice
    after: int
    """Size of the data descriptor, one of DESCRIPTORS."""
    central: slice


@dataclass(frozen=True, slots=True)
class Zip:
    """Members in file order, and the end record."""

    members: tuple[ZipMember, ...]
    end: bytes


@dataclass(frozen=True, slots=True)
class ZipHeaders:
    """Both headers of a member without calculated values, and its time."""

    stable: bytes
    time: bytes


def run(steps: Steps[T], read: Callable[[int, int], bytes]) -> T:
    """Execute a parsing function. `read` returns the data for an offset and a count."""
    try:
        wanted = next(steps)
        while True:
            wanted = steps.send(read(*wanted))
    except StopIteration as done:
        found: T = done.value
        return found


class Sliceable(Protocol):
    """The bytes of an archive: a memoryview, or a file that is read on demand."""

    def __len__(self) -> int: ...

    def __getitem__(self, part: slice, /) -> bytes | memoryview: ...


def read(data: Sliceable) -> Zip:
    """Parse a zip file for a recipe.

    Checks only the layout, because the archive is rebuilt byte for byte and ambiguity is harmless.
    Raises InvalidArchive for zip64 files, and if members are not in the order of the central
    directory.
    """

    def piece(at: int, count: int) -> bytes:
        return bytes(data[at : at + count])

    directory = run(read_directory(len(data), strict=False), piece)
    members, at = run(read_members(directory, strict=False), piece), directory.start
    for member in members:
        is_plain = member.content_size < _FULL and member.after in DESCRIPTORS
        if member.central.start != at or not is_plain:
            raise InvalidArchive("zip file has unordered or very large members")
        at = member.central.stop
    if data[at : at + 4] != END_MAGIC:
        raise InvalidArchive("zip64 files are not supported")
    return Zip(members, bytes(data[at:]))


def read_directory(size: int, *, strict: bool = True) -> Steps[CentralDirectory]:
    """Read the central directory of an archive of `size` bytes.

    With `strict`, rejects members that programs may read differently. Raises InvalidArchive.
    """
    for count in (TAIL, END + 0xFFFF):  # the second has room for the longest comment
        start = max(0, size - count)
        tail = ArchiveTail(start, (yield start, size - start))
        at = tail.data.rfind(END_MAGIC)
        if at >= 0 or start == 0:
            break
    if at < 0 or len(tail.data) - at < END:
        raise InvalidArchive("not a zip file")
    disk, first, *numbers, comment = struct.unpack_from("<4H2IH", tail.data, at + 4)
    stop = tail.start + at
    if disk or first or stop + END + comment != size:
        raise InvalidArchive("zip end record is not at the end")
    if at >= _LOCATOR and tail.data.startswith(_LOCATOR_MAGIC, at - _LOCATOR):
        stop -= _LOCATOR + _END64
        numbers = _wide(stop, numbers, (yield from tail.get(max(0, stop), _END64 + _LOCATOR)))
    here, members, length, start = numbers
    if here != members or start + length != stop:
        raise InvalidArchive("zip end record does not match the file")
    if length > MAX_DIRECTORY or members > MAX_MEMBERS:
        raise InvalidArchive(
            f"zip file has a central directory that is too large ({members:,} members)"
        )
    entries = _entries((yield from tail.get(start, length)), start, members, strict=strict)
    return CentralDirectory(_placed(entries, start), start, tail)


def _wide(at: int, narrow: Sequence[int], records: bytes) -> list[int]:
    """Return the numbers of a zip64 end record.

    `records` is that record and its locator, at `at`.
    """
    magic, size, _, disk, first, *wide = struct.unpack("<4sQ3I4Q", records[:_END64])
    _, also, where, disks = struct.unpack("<4sIQI", records[_END64:])
    if magic != _END64_MAGIC or size != _END64 - 12 or where != at:
        raise InvalidArchive("zip64 end record is in the wrong place or of an unknown kind")
    full = (_FULL_COUNT, _FULL_COUNT, _FULL, _FULL)
    differ = any(n not in {w, f} for n, w, f in zip(narrow, wide, full, strict=True))
    differ = differ or narrow[0] != narrow[1]
    if disk or first or also or disks > 1 or differ:
        raise InvalidArchive("zip file has two end records that differ")
    return wide


def _entries(records: bytes, start: int, count: int, *, strict: bool) -> list[CentralEntry]:
    """Parse the central directory, which is `records` at offset `start`."""
    found, at = [], 0
    for _ in range(count):
        if at + CENTRAL > len(records) or not records.startswith(CENTRAL_MAGIC, at):
            raise InvalidArchive("zip central directory is damaged")
        version, flags, method, crc, packed, size, name_size, extra_size, comment, disk, offset = (
            _CENTRAL_FIELDS.unpack_from(records, at)
        )
        name_at, extra_at = at + CENTRAL, at + CENTRAL + name_size
        comment_at = extra_at + extra_size
        raw, field = records[name_at:extra_at], records[extra_at:comment_at]
        name = decode_name(raw)
        if flags & UNREADABLE or disk or version > MAX_VERSION:
            raise InvalidArchive(
                f"zip member {name!r} is encrypted, on another disk or of a newer format"
            )
        if strict:
            _check_name(raw, flags)
            if comment or (size and name.endswith("/")):
                raise InvalidArchive(
                    f"zip member {name!r} has a comment, or is a directory with content"
                )
        if (strict and field) or _FULL in (packed, size, offset):
            wide = iter(_extra(field, raw))
            size, packed, offset = (
                next(wide, -1) if number == _FULL else number for number in (size, packed, offset)
            )
            if -1 in {size, packed, offset}:
                raise InvalidArchive(f"zip member {name!r} has no zip64 sizes")
        central = slice(start + at, start + comment_at + comment)
        found.append(CentralEntry(name, flags, method, crc, packed, size, offset, central))
        at = comment_at + comment
    if at != len(records):
        raise InvalidArchive("zip central directory has data after its last member")
    if strict and len({entry.name for entry in found}) != count:
        raise InvalidArchive("zip file has two members with the same name")
    return found


def _placed(entries: list[CentralEntry], stop: int) -> tuple[CentralEntry, ...]:
    """Return the members in file order with their ends. They must fill the file up to `stop`."""
    entries.sort(key=lambda entry: entry.offset)
    starts = [entry.offset for entry in entries] + [stop]
    if starts[0] != 0:
        raise InvalidArchive("zip file has data before its first member")
    for number, entry in enumerate(entries):
        end = starts[number + 1]
        headers = end - entry.offset - entry.packed
        if not LOCAL <= headers <= LOCAL + 2 * 0xFFFF + _WIDE_DESCRIPTORS[-1]:
            raise InvalidArchive(
                f"zip members overlap, are unordered or leave a gap: {entry.name!r}"
            )
        entries[number] = CentralEntry(*entry[:-1], end)
    return tuple(entries)


def _check_name(raw: bytes, flags: int) -> None:
    """Raise InvalidArchive for names that programs read differently or not at all."""
    if _PRINTABLE_ASCII.fullmatch(raw):
        return
    try:
        raw.decode("utf-8" if flags & UTF8 else "ascii")
    except UnicodeDecodeError:
        raise InvalidArchive(f"zip member name has an unknown encoding: {raw!r}") from None
    if not raw or min(raw) < 0x20 or 0x7F in raw:
        raise InvalidArchive(f"zip member name is empty or has control characters: {raw!r}")


def _extra(field: bytes, name: bytes) -> tuple[int, ...]:
    """Return the numbers in the zip64 extra field."""
    found: tuple[int, ...] = ()
    kinds, at = set(), 0
    while at < len(field):
        kind, size = struct.unpack_from("<2H", field.ljust(at + 4), at)
        value = field[at + 4 : at + 4 + size]
        at += 4 + size
        if at > len(field) or (kind in kinds and kind in {_ZIP64, _OTHER_NAME}):
            raise InvalidArchive(f"zip member {decode_name(name)!r} has a damaged extra field")
        kinds.add(kind)
        if kind == _ZIP64:
            found = struct.unpack_from(f"<{size // 8}Q", value)
        if kind == _OTHER_NAME and value[5:] != name:
            raise InvalidArchive(f"zip member has two names: {name!r} and {value[5:]!r}")
    return found


def read_members(
    directory: CentralDirectory, since: int = 0, *, strict: bool = True
) -> Steps[tuple[ZipMember, ...]]:
    """Read the local headers from offset `since` on. They must agree with the central directory."""
    members = []
    for entry in directory.entries:
        if entry.offset >= since:
            count = entry.end - entry.offset - entry.packed
            head = yield from directory.tail.get(entry.offset, count)
            member = _member(entry, head, strict=strict)
            if member.after:
                _check_descriptor(
                    entry, (yield from directory.tail.get(member.stream.stop, member.after))
                )
            members.append(member)
    return tuple(members)


def read_content(directory: CentralDirectory, entry: CentralEntry, limit: int) -> Steps[bytes]:
    """Return the verified content of a member.

    Raises InvalidArchive if it exceeds `limit` bytes.
    """
    if max(entry.packed, entry.size) > limit:
        raise InvalidArchive(f"zip member {entry.name!r} is larger than {limit:,} bytes")
    data = yield from directory.tail.get(entry.offset, entry.end - entry.offset)
    member = _member(entry, data[: len(data) - entry.packed], strict=True)
    _check_descriptor(entry, data[len(data) - member.after :] if member.after else b"")
    stream = data[member.stream.start - entry.offset :][: entry.packed]
    if entry.method == DEFLATED:
        inflater = zlib.decompressobj(-zlib.MAX_WBITS)
        try:
            stream = inflater.decompress(stream, entry.size + 1)
        except zlib.error as error:
            raise InvalidArchive(f"zip member {entry.name!r} is damaged: {error}") from None
    elif entry.method != STORED:
        raise InvalidArchive(f"zip member {entry.name!r} has an unsupported compression method")
    if len(stream) != entry.size or zlib.crc32(stream) != entry.crc:
        raise InvalidArchive(f"zip member {entry.name!r} does not match its header")
    return stream


def _check_descriptor(entry: CentralEntry, found: bytes) -> None:
    if found != descriptor(len(found), entry.crc, entry.packed, entry.size):
        raise InvalidArchive("zip data descriptor does not match the directory")


def _member(entry: CentralEntry, head: bytes, *, strict: bool) -> ZipMember:
    """Return the positions of a member's parts. `head` is all of its data except the stream."""
    magic, flags, method, crc, packed, size, name, extra = struct.unpack_from("<4s2x2H4x3I2H", head)
    stream = LOCAL + name + extra
    after = len(head) - stream
    possible = DESCRIPTORS + _WIDE_DESCRIPTORS if entry.flags & STREAMED else (0,)
    if magic != LOCAL_MAGIC or after not in possible:
        raise InvalidArchive(f"zip member {entry.name!r} is not where the directory says")
    if strict:
        raw = head[LOCAL : LOCAL + name]
        if extra and (wide := _extra(head[LOCAL + name : stream], raw)):
            # Programs that read sequentially use the size in the extra field.
            size = wide[0] if size == _FULL else size
            packed = wide[1] if len(wide) > 1 else wide[0] if method == STORED else -1
        same = (raw, flags & _COMPARED_FLAGS, method) == (
            entry.name.encode(), entry.flags & _COMPARED_FLAGS, entry.method
        )  # fmt: skip
        sums = (crc, packed, size)
        later = flags & STREAMED and not any(sums)
        if not same or (sums != (entry.crc, entry.packed, entry.size) and not later):
            raise InvalidArchive(f"zip member {entry.name!r} has two headers that differ")
    start = entry.offset + stream
    return ZipMember(
        entry.name, entry.method, entry.crc, entry.size, slice(entry.offset, start),
        slice(start, start + entry.packed), after, entry.central,
    )  # fmt: skip


def descriptor(size: int, crc: int, packed: int, content: int) -> bytes:
    """Return a data descriptor of this size."""
    form = "<4sIQQ" if size in _WIDE_DESCRIPTORS else "<4sIII"
    fields = struct.pack(form, DESCRIPTOR_MAGIC, crc, packed, content)
    return fields[len(fields) - size :]


def decode_name(raw: bytes) -> str:
    """Decode a member's name. Bytes that are not UTF-8 become lone surrogates."""
    return raw.decode("utf-8", "surrogateescape")


def take_head(data: memoryview, member: ZipMember) -> ZipHeaders | None:
    """Return the headers as templates, or None if that would not reproduce them."""
    local, central = bytearray(data[member.local]), bytearray(data[member.central])
    head = ZipHeaders(b"", bytes(local[10:14]))
    local[10:26] = bytes(16)
    central[12:28] = bytes(16)
    central[42:46] = bytes(4)
    head = ZipHeaders(bytes(local + central), head.time)
    packed = member.stream.stop - member.stream.start
    given = fill_head(head, member.crc, packed, member.content_size, member.local.start)
    return head if given == (bytes(data[member.local]), bytes(data[member.central])) else None


def fill_head(
    head: ZipHeaders, crc: int, packed: int, size: int, offset: int
) -> tuple[bytes, bytes]:
    """Return the complete local and central headers."""
    split = LOCAL + sum(struct.unpack("<HH", head.stable[26:30]))
    local, central = bytearray(head.stable[:split]), bytearray(head.stable[split:])
    fields = struct.pack("<III", crc, packed, size)
    streamed = int.from_bytes(local[6:8], "little") & STREAMED
    local[10:26] = head.time + (bytes(12) if streamed else fields)
    central[12:28] = head.time + fields
    central[42:46] = struct.pack("<I", offset)
    return bytes(local), bytes(central)


def whole_head(data: memoryview, member: ZipMember) -> bytes:
    """Return the headers as they are, but without the offset, which `place_head` adds."""
    central = bytearray(data[member.central])
    central[42:46] = bytes(4)
    return bytes(data[member.local]) + bytes(central)


def place_head(whole: bytes, offset: int) -> tuple[bytes, bytes]:
    """Return the local and central headers of a `whole_head` with an offset."""
    split = LOCAL + sum(struct.unpack("<HH", whole[26:30]))
    central = whole[split : split + 42] + struct.pack("<I", offset) + whole[split + 46 :]
    return whole[:split], central


def head_sums(whole: bytes) -> tuple[int, int]:
    """Return checksum and size of the content from a `whole_head`."""
    central = whole[LOCAL + sum(struct.unpack("<HH", whole[26:30])) :]
    crc, _, size = struct.unpack("<III", central[16:28])
    return crc, size


def head_name(stable: bytes) -> str:
    """Return the name in a header template. Raises InvalidArchive if it is truncated."""
    central = stable[LOCAL + sum(struct.unpack("<HH", stable[26:30])) :]
    length = int.from_bytes(central[28:30], "little")
    if len(central) < CENTRAL + length:
        raise InvalidArchive("zip header in a recipe is truncated")
    return decode_name(central[CENTRAL : CENTRAL + length])


def fill_end(end: bytes, count: int, size: int, start: int) -> bytes:
    """Return the end record for a central directory of `size` bytes at `start`."""
    return end[:8] + struct.pack("<HHII", count, count, size, start) + end[20:]
