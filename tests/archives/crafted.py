"""Hand-made zip files: unusual but valid ones, and ambiguous ones."""

from __future__ import annotations

import io
import struct
import zipfile
import zlib
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace

Files = Mapping[str, bytes]
FULL = 0xFFFFFFFF


@dataclass(frozen=True)
class Header:
    """Values of one of a member's two headers."""

    name: bytes
    crc: int
    packed: int
    size: int
    flags: int = 0
    method: int = 0
    extra: bytes = b""
    comment: bytes = b""
    offset: int = 0
    disk: int = 0

    def local(self) -> bytes:
        sums = (self.crc & FULL, self.packed, self.size, len(self.name), len(self.extra))
        fixed = struct.pack("<4s5H3I2H", b"PK\3\4", 20, self.flags, self.method, 0, 33, *sums)
        return fixed + self.name + self.extra

    def central(self) -> bytes:
        lengths = (len(self.name), len(self.extra), len(self.comment))
        fixed = struct.pack(
            "<4s6H3I5H2I", b"PK\1\2", 20, 20, self.flags, self.method, 0, 33, self.crc,
            self.packed, self.size, *lengths, self.disk, 0, 0, self.offset,
        )  # fmt: skip
        return fixed + self.name + self.extra + self.comment


@dataclass
class Member:
    """A member with separate headers. `after` follows its stream."""

    local: Header
    central: Header
    stream: bytes
    after: bytes = b""

    @classmethod
    def of(cls, name: str, content: bytes) -> Member:
        header = Header(name.encode(), zlib.crc32(content), len(content), len(content))
        return cls(header, header, content)


@dataclass
class Zip:
    """A zip file in pieces. `hidden` members are not in its directory."""

    members: list[Member]
    before: bytes = b""
    gap: bytes = b""
    comment: bytes = b""
    after: bytes = b""
    hidden: list[int] = field(default_factory=list)
    absent: list[int] = field(default_factory=list)
    """Members that are only in the directory."""
    shift: int = 0
    """Added to every offset, as for archives behind other data."""
    wide: Callable[[bytes, bytes], bytes] | None = None
    """Joins the end records of zip64, if there are to be any."""

    def data(self) -> bytes:
        out, directory, count = self.before, b"", 0
        for number, member in enumerate(self.members):
            offset = member.central.offset or len(out) + self.shift
            if number not in self.absent:
                out += member.local.local() + member.stream + member.after
            if number not in self.hidden:
                directory += replace(member.central, offset=offset).central()
                count += 1
        out += self.gap
        numbers = (count, count, len(directory), len(out) + self.shift)
        out += directory
        if self.wide:
            record = struct.pack("<4sQ2H2I4Q", b"PK\6\6", 44, 45, 45, 0, 0, *numbers)
            out += self.wide(record, struct.pack("<4sIQI", b"PK\6\7", 0, len(out), 1))
            numbers = (count, count, FULL, FULL)
        end = struct.pack("<4s4H2IH", b"PK\5\6", 0, 0, *numbers, len(self.comment))
        return out + end + self.comment + self.after


def plain(files: Files) -> Zip:
    return Zip([Member.of(name, content) for name, content in files.items()])


def _first(files: Files, change: Callable[[Member], None]) -> bytes:
    """Return a zip whose first member is changed."""
    made = plain(files)
    change(made.members[0])
    return made.data()


def _local(**fields: object) -> Callable[[Files], bytes]:
    def change(member: Member) -> None:
        member.local = replace(member.local, **fields)  # type: ignore[arg-type]

    return lambda files: _first(files, change)


def _central(**fields: object) -> Callable[[Files], bytes]:
    def change(member: Member) -> None:
        member.central = replace(member.central, **fields)  # type: ignore[arg-type]

    return lambda files: _first(files, change)


def _both(**fields: object) -> Callable[[Files], bytes]:
    def change(member: Member) -> None:
        member.local = replace(member.local, **fields)  # type: ignore[arg-type]
        member.central = replace(member.central, **fields)  # type: ignore[arg-type]

    return lambda files: _first(files, change)


def _whole(**fields: object) -> Callable[[Files], bytes]:
    return lambda files: replace(plain(files), **fields).data()  # type: ignore[arg-type]


def _more(name: str, content: bytes, **fields: object) -> Callable[[Files], bytes]:
    """Return a function that creates a zip file with another member."""

    def make(files: Files) -> bytes:
        made = plain(files)
        made.members.append(Member.of(name or next(iter(files)), content))
        return replace(made, **fields).data()  # type: ignore[arg-type]

    return make


def _overlapping(files: Files) -> bytes:
    """Two names for the same bytes."""
    made = plain(files)
    first = made.members[0]
    name = replace(first.central, name=b"also.py")
    made.members[1:1] = [Member(first.local, name, first.stream)]
    data = made.data()
    start = data.index(b"PK\1\2")
    second = data.index(b"PK\1\2", start + 1)
    return data[: second + 42] + bytes(4) + data[second + 46 :]


def _extra(kind: int, value: bytes) -> bytes:
    return struct.pack("<2H", kind, len(value)) + value


def _other_name(name: bytes, other: bytes) -> bytes:
    return _extra(0x7075, b"\1" + struct.pack("<I", zlib.crc32(name)) + other)


def _described(files: Files, *, flags: tuple[int, int] = (8, 8), wrong: int = 0) -> bytes:
    """Return a zip whose first member is followed by a data descriptor."""

    def change(member: Member) -> None:
        sums = (member.local.crc, member.local.packed, member.local.size + wrong)
        member.after = struct.pack("<4s3I", b"PK\7\x08", *sums)
        member.local = replace(member.local, crc=0, packed=0, size=0, flags=flags[0])
        member.central = replace(member.central, flags=flags[1])

    return _first(files, change)


def _in_another_order(files: Files) -> bytes:
    """The directory lists members by name, not as they lie."""
    data = plain(files).data()
    start, end = data.index(b"PK\1\2"), data.rindex(b"PK\5\6")
    records = [b"PK\1\2" + each for each in data[start:end].split(b"PK\1\2")[1:]]
    return data[:start] + b"".join(reversed(records)) + data[end:]


def _by_zipfile(files: Files) -> bytes:
    """As Python writes members of unknown size."""
    out = io.BytesIO()
    with zipfile.ZipFile(out, "w", zipfile.ZIP_DEFLATED) as archive:
        archive.writestr("folder/", b"")
        for name, content in files.items():
            with archive.open(name, "w", force_zip64=True) as member:
                member.write(content)
        archive.writestr("na\u00efve.txt", b"text")
    return out.getvalue()


INNER = plain({"inner.py": b"inner"}).data()

HONEST: dict[str, Callable[[Files], bytes]] = {
    "plain": lambda files: plain(files).data(),
    "zipfile": _by_zipfile,
    "comment": _whole(comment=b"a comment"),
    "long comment": _whole(comment=b"x" * 0xFFFF),
    "zip64 end": _whole(wide=lambda record, locator: record + locator),
    "zip inside": _more("inner.zip", INNER),
    "times in local headers": _local(extra=_extra(0x5455, b"\3" + bytes(8))),
    "same name as extra": _both(name=b"a.py", extra=_other_name(b"a.py", b"a.py")),
    "directory in another order": _in_another_order,
    "data descriptor": _described,
}
"""Valid archives as they exist on package indexes."""

LYING: dict[str, Callable[[Files], bytes]] = {
    "no zip": lambda _: b"not a zip file",
    "two members of one name": _more("", b"other"),
    "member not in the directory": _more("hidden.py", b"hidden", hidden=[2]),
    "member only in the directory": _more("ghost.py", b"", absent=[2]),
    "overlapping members": _overlapping,
    "another name in front": _local(name=b"other.py"),
    "another size in front": _local(size=1),
    "another checksum in front": _local(crc=1),
    "another method in front": _local(method=8),
    "another length in front": _local(packed=1),
    "another size in the directory": _central(size=1),
    "data in front": _whole(before=b"#!/bin/sh\n"),
    "data in front, offsets without it": _whole(before=b"#!/bin/sh\n", shift=-10),
    "archive in front": _whole(before=INNER, shift=-len(INNER)),
    "data behind": _whole(after=b"    "),
    "archive behind": _whole(after=INNER),
    "data before the directory": _whole(gap=b"gap"),
    "end record in the comment": _whole(comment=b"PK\5\6" + bytes(18)),
    "archive in the comment": _whole(comment=INNER),
    "zip64 end with more in it": _whole(wide=lambda record, locator: record + b"xx" + locator),
    "zip64 end without locator": _whole(wide=lambda record, _: record),
    "zip64 end twice": _whole(wide=lambda record, locator: record * 2 + locator),
    "zip64 end that says other numbers": _whole(
        wide=lambda record, locator: record[:32] + bytes(8) + record[40:] + locator
    ),
    "no zip64 sizes": _both(size=FULL),
    "zip64 sizes cut off": _both(size=FULL, packed=FULL, extra=_extra(1, bytes(8))),
    "zip64 sizes that differ": _local(extra=_extra(1, struct.pack("<2Q", 1, 1))),
    "zip64 sizes twice": _both(extra=_extra(1, bytes(16)) * 2),
    "extra field cut off": _both(extra=b"   "),
    "extra field too long": _both(extra=struct.pack("<2H", 9, 50)),
    "another name as extra": _both(name=b"a.py", extra=_other_name(b"a.py", b"b.py")),
    "two names as extra": _both(
        name=b"a.py", extra=_other_name(b"a.py", b"a.py") + _other_name(b"a.py", b"b.py")
    ),
    "data descriptor unannounced": lambda files: _described(files, flags=(8, 0)),
    "data descriptor only in the directory": lambda files: _described(files, flags=(0, 8)),
    "data descriptor that lies": lambda files: _described(files, wrong=1),
    "comment of a member": _central(comment=b"comment"),
    "directory with content": _both(name=b"folder/"),
    "line break in a name": _both(name=b"a\nb.py"),
    "name in no encoding": _both(name=b"\x82.py"),
    "name not in UTF-8": _both(name=b"\x82.py", flags=0x800),
    "encrypted": _both(flags=1),
    "on another disk": _central(disk=1),
}
"""Ambiguous archives, and those that only some programs can read."""
