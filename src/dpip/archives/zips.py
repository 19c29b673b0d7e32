"""Zip files: a strict parser, and headers as templates for recipes.

(.ZIP File Format Specification 6.3.) A zip has, for each member, a local header, a stream and
perhaps a data descriptor; then the central directory, which repeats all headers; then an end
record. Programs differ in which header they use. So if the headers disagree, or if there is other
data in between, programs see different files. The parser rejects such archives: members must be
adjacent from the first byte to the directory, both headers must agree, and nothing may follow the
end record.

For example, pip reads the central directory, while an installer that unpacks a wheel as it arrives
reads the local headers. A member that is missing from the directory would be installed only by the
second, and a scanner that reads like the first would never see it.

Sizes and offsets have 32 bits. For larger ones, the field is filled with ones, and the value is in
a *zip64* extra field or end record. Some programs write those for small files, too.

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

from dpip.archives.errors import InvalidArchive, MemberTooLarge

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
    """Its path in the archive."""
    flags: int
    """The general purpose bits, such as `STREAMED`."""
    method: int
    """The number of the compression method, such as `DEFLATED`."""
    crc: int
    """The CRC-32 of the uncompressed content."""
    packed: int
    """The compressed size in bytes."""
    size: int
    """The uncompressed size in bytes."""
    offset: int
    central: slice
    """Where its central header is in the archive."""
    end: int = 0


@dataclass(frozen=True, slots=True)
class ArchiveTail:
    """The bytes of an archive from the offset `start` to its end, which are read first."""

    start: int
    data: bytes

    def get(self, at: int, count: int) -> Steps[bytes]:
        """Return a part of the archive. Only requests data that is not in the tail.

        `at` counts from the start of the whole archive. Raises InvalidArchive if there are fewer
        than `count` bytes.
        """
        if at >= self.start:
            chunk = self.data[at - self.start : at - self.start + count]
        else:
            chunk = yield at, count
        if len(chunk) != count:
            raise InvalidArchive("zip file is truncated")
        return chunk


@dataclass(frozen=True, slots=True)
class CentralDirectory:
    """The members in file order, and the offset at which the central directory starts.

    `tail` has been read already, and need not be requested again.
    """

    entries: tuple[CentralEntry, ...]
    start: int
    tail: ArchiveTail


class ZipMember(NamedTuple):
    """Position of a member. Offsets and sizes are bytes of the archive."""

    name: str
    """Its path in the archive."""
    method: int
    """The number of the compression method, such as `DEFLATED`."""
    crc: int
    """The CRC-32 of the uncompressed content."""
    content_size: int
    """The uncompressed size in bytes."""
    local: slice
    """Where its local header is."""
    stream: slice
    """Where its compressed data is."""
    after: int
    """Size of the data descriptor, one of DESCRIPTORS."""
    central: slice
    """Where its header in the central directory is."""


@dataclass(frozen=True, slots=True)
class Zip:
    """Members in file order, and the "end of central directory" record with the comment."""

    members: tuple[ZipMember, ...]
    end: bytes


def run(steps: Steps[T], read: Callable[[int, int], bytes]) -> T:
    """Run a parser such as `read_directory(size)`, and return its result.

    The parser yields the ranges that it needs. `read` returns the bytes for an offset and a count.
    """
    try:
        wanted = next(steps)
        while True:
            wanted = steps.send(read(*wanted))
    except StopIteration as done:
        result: T = done.value
        return result


class Sliceable(Protocol):
    """The bytes of an archive: a memoryview, or a file that is read on demand."""

    def __len__(self) -> int: ...

    def __getitem__(self, part: slice, /) -> bytes | memoryview: ...


def read(data: Sliceable) -> Zip:
    """Parse a whole zip file, such as bytes or a memory map, for a recipe.

    Checks only the layout, because the archive is rebuilt byte for byte and ambiguity is harmless.
    Raises InvalidArchive for zip64 files, and if members are not in the order of the central
    directory.
    """

    def piece(at: int, count: int) -> bytes:
        return bytes(data[at : at + count])

    directory = run(read_directory(len(data), strict=False), piece)
    members, at = run(read_members(directory, strict=False), piece), directory.start
    # A recipe has one list of members, from which it writes both the members and the directory. So
    # their order must be the same. It also fills in sizes and offsets, in fields of 32 bits only.
    for member in members:
        is_plain = member.content_size < _FULL and member.after in DESCRIPTORS
        if member.central.start != at or not is_plain:
            raise InvalidArchive("zip file has unordered or very large members")
        at = member.central.stop
    if data[at : at + 4] != END_MAGIC:
        # Only a zip64 end record can be between the directory and the end record.
        raise InvalidArchive("zip64 files are not supported")
    return Zip(members, bytes(data[at:]))


def read_directory(size: int, *, strict: bool = True) -> Steps[CentralDirectory]:
    """Read the central directory of an archive of `size` bytes.

    With `strict`, rejects members that programs may read differently. Raises InvalidArchive.
    """
    # The end record is followed by a comment of unknown length, so it has to be searched for. The
    # second try has room for the longest comment, and is rarely needed.
    for count in (TAIL, END + 0xFFFF):
        start = max(0, size - count)
        tail = ArchiveTail(start, (yield start, size - start))
        at = tail.data.rfind(END_MAGIC)
        if at >= 0 or start == 0:
            break
    if at < 0 or len(tail.data) - at < END:
        raise InvalidArchive("not a zip file")
    disk, first, *numbers, comment = struct.unpack_from("<4H2IH", tail.data, at + 4)
    stop = tail.start + at
    spans_disks = disk or first
    # With data after the comment, programs differ in which end record they find, if any.
    is_at_end = stop + END + comment == size
    if spans_disks or not is_at_end:
        raise InvalidArchive("zip end record is not at the end")
    if at >= _LOCATOR and tail.data.startswith(_LOCATOR_MAGIC, at - _LOCATOR):
        # A zip64 file: another end record and its locator are between the directory and this one.
        stop -= _LOCATOR + _END64
        numbers = _wide(stop, numbers, (yield from tail.get(max(0, stop), _END64 + _LOCATOR)))
    here, members, length, start = numbers
    # `here` counts the members on this disk, which must be all of them. And the directory must end
    # where the end records begin. Otherwise some programs trust `start`, while Python's zipfile
    # assumes that data was put before the archive, and shifts all offsets.
    if here != members or start + length != stop:
        raise InvalidArchive("zip end record does not match the file")
    # Before the directory is requested, because all of it is held in memory.
    if length > MAX_DIRECTORY or members > MAX_MEMBERS:
        raise InvalidArchive(
            f"zip file has a central directory that is too large ({members:,} members): the limit"
            f" is {MAX_MEMBERS:,} members, and {MAX_DIRECTORY // 2**20} MiB for their list"
        )
    entries = _entries((yield from tail.get(start, length)), start, members, strict=strict)
    return CentralDirectory(_placed(entries, start), start, tail)


def _wide(at: int, narrow: Sequence[int], records: bytes) -> list[int]:
    """Return the numbers of a zip64 end record.

    `records` is that record and its locator, at `at`. `narrow` has the same four numbers from the
    ordinary end record: members on this disk, all members, size and start of the directory.
    """
    magic, size, _, disk, first, *wide = struct.unpack("<4sQ3I4Q", records[:_END64])
    _, locator_disk, where, disks = struct.unpack("<4sIQI", records[_END64:])
    # Some programs follow the locator, and others expect a record of the usual size right before
    # it. Both must find this one. Its `size` does not count the first 12 bytes.
    if magic != _END64_MAGIC or size != _END64 - 12 or where != at:
        raise InvalidArchive("zip64 end record is in the wrong place or of an unknown kind")
    full = (_FULL_COUNT, _FULL_COUNT, _FULL, _FULL)
    # A program may use a narrow number unless it is filled with ones, so the others must be right.
    differ = any(n not in {w, f} for n, w, f in zip(narrow, wide, full, strict=True))
    counts_differ = narrow[0] != narrow[1]
    spans_disks = disk or first or locator_disk or disks > 1
    if spans_disks or differ or counts_differ:
        raise InvalidArchive("zip file has two end records that differ")
    return wide


def _entries(records: bytes, start: int, count: int, *, strict: bool) -> list[CentralEntry]:
    """Parse the central directory, which is `records` at offset `start`."""
    entries, at = [], 0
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
            # A comment is room for data that looks like further headers. And programs differ in
            # whether `a/` with content is a file or a directory.
            if comment or (size and name.endswith("/")):
                raise InvalidArchive(
                    f"zip member {name!r} has a comment, or is a directory with content"
                )
        # An extra field is parsed for its zip64 numbers, or to check that it has no second name.
        if (strict and field) or _FULL in (packed, size, offset):
            # It has only the numbers whose own field is filled with ones, in this order.
            wide = iter(_extra(field, raw))
            size, packed, offset = (
                next(wide, -1) if number == _FULL else number for number in (size, packed, offset)
            )
            if -1 in {size, packed, offset}:
                raise InvalidArchive(f"zip member {name!r} has no zip64 sizes")
        central = slice(start + at, start + comment_at + comment)
        entries.append(
            CentralEntry(
                name=name,
                flags=flags,
                method=method,
                crc=crc,
                packed=packed,
                size=size,
                offset=offset,
                central=central,
            )
        )
        at = comment_at + comment
    if at != len(records):
        raise InvalidArchive("zip central directory has data after its last member")
    # Of two members with one name, some programs take the first and others the last.
    if strict and len({entry.name for entry in entries}) != count:
        raise InvalidArchive("zip file has two members with the same name")
    return entries


def _placed(entries: list[CentralEntry], stop: int) -> tuple[CentralEntry, ...]:
    """Return the members in file order with their ends. They must fill the file up to `stop`."""
    entries.sort(key=lambda entry: entry.offset)
    starts = [entry.offset for entry in entries] + [stop]
    if starts[0] != 0:
        raise InvalidArchive("zip file has data before its first member")
    for number, entry in enumerate(entries):
        end = starts[number + 1]
        # What is not the stream must be a local header, with a name and an extra field of at most
        # 0xFFFF bytes each, and perhaps a descriptor. `_member` checks the exact size. This check
        # needs no further request, and stops bombs whose members all share one stream.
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
    # Without the flag, the format says code page 437, but many programs use the system's encoding.
    try:
        raw.decode("utf-8" if flags & UTF8 else "ascii")
    except UnicodeDecodeError:
        raise InvalidArchive(f"zip member name has an unknown encoding: {raw!r}") from None
    # For example, Python's zipfile cuts a name at a zero byte.
    if not raw or min(raw) < 0x20 or 0x7F in raw:
        raise InvalidArchive(f"zip member name is empty or has control characters: {raw!r}")


def _extra(field: bytes, name: bytes) -> tuple[int, ...]:
    """Return the numbers in the zip64 extra field, after checking all extra fields of a header.

    `field` is a sequence of them, each with its kind, its size and its value.
    """
    numbers: tuple[int, ...] = ()
    kinds, at = set(), 0
    while at < len(field):
        # Padded, so that a truncated field reaches the check below and raises no struct.error.
        kind, size = struct.unpack_from("<2H", field.ljust(at + 4), at)
        value = field[at + 4 : at + 4 + size]
        at += 4 + size
        # These two override the header. If one is repeated, programs differ in which they use.
        is_ambiguous = kind in kinds and kind in {_ZIP64, _OTHER_NAME}
        if at > len(field) or is_ambiguous:
            raise InvalidArchive(f"zip member {decode_name(name)!r} has a damaged extra field")
        kinds.add(kind)
        if kind == _ZIP64:
            numbers = struct.unpack_from(f"<{size // 8}Q", value)
        # Info-ZIP's "Unicode path": a version, a checksum, and a name that only some programs use.
        if kind == _OTHER_NAME and value[5:] != name:
            raise InvalidArchive(f"zip member has two names: {name!r} and {value[5:]!r}")
    return numbers


def read_members(
    directory: CentralDirectory, since: int = 0, *, strict: bool = True
) -> Steps[tuple[ZipMember, ...]]:
    """Read the local headers from offset `since` on. They must agree with the central directory.

    Over HTTP each header would cost a request, so such callers check only those in the tail.

    `strict` also compares names, flags, checksums and sizes, and not only positions.
    """
    members = []
    for entry in directory.entries:
        if entry.offset >= since:
            # The size of header and descriptor together; only the header says how it is divided.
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
    """Return the verified content of a member, which has at most `limit` bytes, compressed or not.

    Raises:
        InvalidArchive: It is too large, damaged, or neither stored nor deflated.
    """
    if max(entry.packed, entry.size) > limit:
        raise MemberTooLarge(entry.name, limit)
    data = yield from directory.tail.get(entry.offset, entry.end - entry.offset)
    member = _member(entry, data[: len(data) - entry.packed], strict=True)
    _check_descriptor(entry, data[len(data) - member.after :] if member.after else b"")
    stream = data[member.stream.start - entry.offset :][: entry.packed]
    if entry.method == DEFLATED:
        inflater = zlib.decompressobj(-zlib.MAX_WBITS)
        try:
            # One byte more than is stated shows that the header lies, without unpacking a bomb.
            stream = inflater.decompress(stream, entry.size + 1)
        except zlib.error as error:
            raise InvalidArchive(f"zip member {entry.name!r} is damaged: {error}") from None
    elif entry.method != STORED:
        raise InvalidArchive(f"zip member {entry.name!r} has an unsupported compression method")
    if len(stream) != entry.size or zlib.crc32(stream) != entry.crc:
        raise InvalidArchive(f"zip member {entry.name!r} does not match its header")
    return stream


def _check_descriptor(entry: CentralEntry, actual: bytes) -> None:
    if actual != descriptor(len(actual), entry.crc, entry.packed, entry.size):
        raise InvalidArchive("zip data descriptor does not match the directory")


def _member(entry: CentralEntry, head: bytes, *, strict: bool) -> ZipMember:
    """Return the positions of a member's parts.

    `head` starts with the local header, and is as long as all of the member except its stream.
    """
    magic, flags, method, crc, packed, size, name, extra = struct.unpack_from("<4s2x2H4x3I2H", head)
    stream = LOCAL + name + extra
    # What is left follows the stream. Anything but a descriptor there could be a hidden member.
    after = len(head) - stream
    possible = DESCRIPTORS + _WIDE_DESCRIPTORS if entry.flags & STREAMED else (0,)
    if magic != LOCAL_MAGIC or after not in possible:
        raise InvalidArchive(f"zip member {entry.name!r} is not where the directory says")
    if strict:
        raw = head[LOCAL : LOCAL + name]
        if extra and (wide := _extra(head[LOCAL + name : stream], raw)):
            # Programs that read sequentially use the size in the extra field.
            size = wide[0] if size == _FULL else size
            if len(wide) > 1:
                packed = wide[1]
            elif method == STORED:
                packed = wide[0]  # without compression, one number is both sizes
            else:
                packed = -1  # they cannot know where the stream ends, so this matches no entry
        same = (raw, flags & _COMPARED_FLAGS, method) == (
            entry.name.encode(), entry.flags & _COMPARED_FLAGS, entry.method
        )  # fmt: skip
        sums = (crc, packed, size)
        # A program that writes to a pipe cannot go back to fill these in. It leaves zeros, and
        # writes a descriptor after the stream, which the callers compare with the directory.
        are_in_descriptor = flags & STREAMED and not any(sums)
        sums_agree = are_in_descriptor or sums == (entry.crc, entry.packed, entry.size)
        if not same or not sums_agree:
            raise InvalidArchive(f"zip member {entry.name!r} has two headers that differ")
    start = entry.offset + stream
    return ZipMember(
        name=entry.name,
        method=entry.method,
        crc=entry.crc,
        content_size=entry.size,
        local=slice(entry.offset, start),
        stream=slice(start, start + entry.packed),
        after=after,
        central=entry.central,
    )


def descriptor(size: int, crc: int, packed: int, content: int) -> bytes:
    """Return the data descriptor that follows a member's compressed data.

    Args:
        size: Its length in bytes: 0 for none, 12, or 16 with a signature; 20 or 24 for zip64.
        crc: The CRC-32 of the uncompressed content.
        packed: The compressed size in bytes.
        content: The uncompressed size in bytes.
    """
    form = "<4sIQQ" if size in _WIDE_DESCRIPTORS else "<4sIII"
    fields = struct.pack(form, DESCRIPTOR_MAGIC, crc, packed, content)
    return fields[len(fields) - size :]  # the shorter forms lack the signature


def decode_name(raw: bytes) -> str:
    """Decode a member's name as UTF-8, whatever its flags say.

    Bytes that are not UTF-8 become lone surrogates.
    """
    return raw.decode("utf-8", "surrogateescape")


# Headers as templates for recipes. These bytes of a header are left out, and filled in again:
#
#                                     local    central
#     time and date                   10:14    12:16     stored apart: each build has new ones
#     checksum, packed size, size     14:26    16:28     calculated from the content
#     offset of the local header               42:46     calculated from the position
#
# Bytes 26:30 of a local header are the lengths of its name and its extra field. They say where the
# central header starts in a template, which is the two headers joined.


def take_head(data: memoryview, member: ZipMember) -> tuple[bytes, bytes | None]:
    """Return the headers as a template and their time, or else `whole_head` and None.

    `data` is the whole archive.
    """
    local, central = bytearray(data[member.local]), bytearray(data[member.central])
    time = bytes(local[10:14])
    local[10:26] = bytes(16)
    central[12:28] = bytes(16)
    central[42:46] = bytes(4)
    stable, packed = bytes(local + central), member.stream.stop - member.stream.start
    given = fill_head(stable, time, (member.crc, packed, member.content_size), member.local.start)
    # Filling in may not give the original, for example if the two headers have different times.
    if given != (bytes(data[member.local]), bytes(data[member.central])):
        return whole_head(data, member), None
    return stable, time


def _split(head: bytes) -> tuple[bytes, bytes]:
    """Return the local and the central header in a template or a `whole_head`."""
    at = LOCAL + sum(struct.unpack("<HH", head[26:30]))
    return head[:at], head[at:]


def fill_head(
    stable: bytes, time: bytes, sums: tuple[int, int, int], offset: int
) -> tuple[bytes, bytes]:
    """Return the complete local and central headers.

    Args:
        stable: A template from `take_head`.
        time: The four bytes of MS-DOS time and date from `take_head`.
        sums: The CRC-32, the compressed size and the uncompressed size.
        offset: Where the local header begins in the archive, in bytes.
    """
    local, central = map(bytearray, _split(stable))
    fields = struct.pack("<III", *sums)
    streamed = int.from_bytes(local[6:8], "little") & STREAMED
    local[10:26] = time + (bytes(12) if streamed else fields)
    central[12:28] = time + fields
    central[42:46] = struct.pack("<I", offset)
    return bytes(local), bytes(central)


def whole_head(data: memoryview, member: ZipMember) -> bytes:
    """Return the headers as they are, but without the offset, which `place_head` adds.

    `data` is the whole archive.
    """
    central = bytearray(data[member.central])
    central[42:46] = bytes(4)
    return bytes(data[member.local]) + bytes(central)


def place_head(whole: bytes, offset: int) -> tuple[bytes, bytes]:
    """Return the local and central headers of a `whole_head` whose local one is at `offset`."""
    local, central = _split(whole)
    return local, central[:42] + struct.pack("<I", offset) + central[46:]


def head_sums(whole: bytes) -> tuple[int, int]:
    """Return checksum and size of the content from a `whole_head`."""
    crc, _, size = struct.unpack("<III", _split(whole)[1][16:28])
    return crc, size


def head_name(stable: bytes) -> str:
    """Return the name in the headers from `take_head` or `whole_head`.

    Raises InvalidArchive if they are truncated.
    """
    _, central = _split(stable)
    length = int.from_bytes(central[28:30], "little")
    if len(central) < CENTRAL + length:
        raise InvalidArchive("zip header in a recipe is truncated")
    return decode_name(central[CENTRAL : CENTRAL + length])


def fill_end(end: bytes, count: int, size: int, start: int) -> bytes:
    """Return the end record for a central directory.

    Args:
        end: An end record such as `Zip.end`, whose other fields and comment are kept.
        count: The number of members, at most 65,535.
        size: The length of the central directory in bytes.
        start: Its offset in the archive.
    """
    return end[:8] + struct.pack("<HHII", count, count, size, start) + end[20:]
