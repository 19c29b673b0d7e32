"""Metadata of wheels and source distributions, read with limits and strict checks.

Archives are rejected if two programs could find different files in them (see
`archives/zips.py`), if they are too large when decompressed, or if they have no metadata in the
right place. The functions raise InvalidArchive.
"""

from __future__ import annotations

import os
import re
import zipfile
from dataclasses import dataclass
from email.parser import HeaderParser
from typing import TYPE_CHECKING

from packaging.metadata import RawMetadata, parse_email
from packaging.utils import (
    InvalidSdistFilename,
    InvalidWheelFilename,
    canonicalize_name,
    parse_sdist_filename,
    parse_wheel_filename,
)
from packaging.version import InvalidVersion, Version

from dpip.archives import InvalidArchive, MemberTooLarge, read_tar, zips
from dpip.base.errors import DpipError
from dpip.base.units import format_limit
from dpip.installer import wheel_install
from dpip.installer.hostile_wheels import refuse_hostile
from dpip.simple.filenames import is_safe_filename, parse_version, release_of
from dpip.simple.names import normalize, version_in

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Sequence
    from email.message import Message
    from pathlib import Path

    from dpip.archives.zips import Steps, T


MAX_METADATA = 16 * 2**20
MAX_UPLOADED_METADATA = 2 * 2**20
"""Bytes of an upload's metadata, which is kept in the database. Zip shrinks it a thousandfold."""
TOO_MUCH_METADATA = f"over {format_limit(MAX_UPLOADED_METADATA)} of metadata"
SHORTEN_DESCRIPTION = "shorten the project's description, for example by linking to its images"
MAX_FIELD_LINES = 20_000
"""Lines before the description. Real packages have up to a few thousand, with a whole license."""
MAX_REQUIRES_PYTHON = 2**10
"""Characters in an upload's Requires-Python, which is repeated on the project's page."""
MAX_UNPACKED, ALWAYS_UNPACKED, MAX_RATIO = 4 * 2**30, 256 * 2**20, 50
"""Source distributions expand about ten times, archive bombs a thousand times."""


def parse_metadata(body: bytes) -> RawMetadata:
    """Return the valid fields of METADATA or PKG-INFO, in linear time; never raises.

    Only fields of core metadata reach `parse_email`. It scans all headers once for each name, and
    follows a Content-Type into nested messages until the stack overflows.
    """
    if _has_too_many_fields(body):
        return {}
    keys = {key.replace("_", "-") for key in RawMetadata.__annotations__}
    # The keys of some repeated fields are plurals.
    known = keys | {key.removesuffix("s") for key in keys}
    # Latin-1 preserves every byte.
    message = HeaderParser().parsestr(body.decode("latin-1"))
    head = "".join(f"{name}: {text}\n" for name, text in message.items() if name.lower() in known)
    return parse_email(f"{head}\n{message.get_payload()}".encode("latin-1"))[0]


def parse_fields(body: bytes) -> RawMetadata:
    """Like `parse_metadata`, but skip the description after the fields, which may be very long."""
    return parse_metadata(_fields_in(body))


def _fields_in(body: bytes) -> bytes:
    """Return the part of METADATA before its first empty line."""
    end = re.search(rb"\n[\r\n]|\r\r", body)
    return body[: end.start() + 1] if end else body


def _has_too_many_fields(body: bytes) -> bool:
    """Return whether parsing would be costly: three bytes make a field, and zip shrinks them."""
    fields = _fields_in(body)
    line_ends = fields.count(b"\n") + fields.count(b"\r") - fields.count(b"\r\n")
    return line_ends > MAX_FIELD_LINES


def wheel_metadata(filename: str, size: int, *, whole: bool = False) -> Steps[bytes]:
    """Read METADATA of a wheel of `size` bytes, using as few ranges as possible.

    Headers are compared with the central directory as far as they are in the last bytes, or all of
    them if the archive is completely available (`whole`).
    """
    directory = yield from zips.read_directory(size)
    yield from zips.read_members(directory, 0 if whole else directory.tail.start)
    entries = [entry for entry in directory.entries if is_metadata(entry.name, filename)]
    if len(entries) != 1:
        raise InvalidArchive(f"the wheel has {len(entries)} METADATA files instead of one")
    return (yield from zips.read_content(directory, entries[0], MAX_METADATA))


def is_metadata(name: str, filename: str) -> bool:
    """Return whether a member is the METADATA file of the wheel's own project."""
    folder, _, member = name.partition("/")
    stem = folder.removesuffix(".dist-info")
    if member != "METADATA" or stem == folder:
        return False
    project = normalize(filename.partition("-")[0])
    return project in {normalize(stem.partition("-")[0]), normalize(stem.rpartition("-")[0])}


def on_disk(path: Path, read: Callable[[int], Steps[T]]) -> T:
    """Run a parsing function on the zip file at `path`. `read` gets the file's size."""
    with path.open("rb") as file:

        def piece(at: int, count: int) -> bytes:
            file.seek(at)
            return file.read(count)

        return zips.run(read(os.fstat(file.fileno()).st_size), piece)


def read_wheel(path: Path, filename: str) -> bytes:
    """Return METADATA of a wheel on disk, after checking all members.

    `filename` is the name of the wheel; `path` may have any name.
    """
    return on_disk(path, lambda size: wheel_metadata(filename, size, whole=True))


def read_entry_points(path: Path) -> bytes:
    """Return entry_points.txt of a wheel on disk; nothing if it has none. Raises InvalidArchive."""

    def read(size: int) -> Steps[bytes]:
        directory = yield from zips.read_directory(size)
        yield from zips.read_members(directory)
        for entry in directory.entries:
            if entry.name.partition("/")[2] == "entry_points.txt" and ".dist-info/" in entry.name:
                return (yield from zips.read_content(directory, entry, MAX_METADATA))
        return b""

    return on_disk(path, read)


def release_members(path: Path, filename: str) -> Sequence[str]:
    """Return the names in an uploaded zip file, or nothing for a tar.gz.

    Raises InvalidArchive if the file type does not match `filename`; `path` may have any name. Also
    rejects zip files with data descriptors: installers can read them, but the public index does not
    accept them.
    """
    with path.open("rb") as file:
        magic = file.read(4)
    if filename.endswith(".tar.gz"):
        if not magic.startswith(b"\x1f\x8b"):
            raise InvalidArchive("not a tar.gz file")
        return ()
    entries = on_disk(path, zips.read_directory).entries
    if any(entry.flags & zips.STREAMED for entry in entries):
        raise InvalidArchive("zip file has data descriptors")
    return [entry.name for entry in entries]


def is_zip(path: Path) -> bool:
    """Return whether a file starts like a zip file."""
    with path.open("rb") as file:
        return file.read(4) in {zips.LOCAL_MAGIC, zips.END_MAGIC}


def read_source(path: Path, names: Collection[str] = ("PKG-INFO",)) -> dict[str, bytes]:
    """Return files from the top directory of a source distribution by name, if they exist.

    `path` is a tar or zip file, under any name. The complete archive is read, so that the result is
    the same as after unpacking it.
    """
    limit = min(MAX_UNPACKED, max(ALWAYS_UNPACKED, path.stat().st_size * MAX_RATIO))
    if is_zip(path):
        return on_disk(path, lambda size: _zip_source(size, names, limit))

    if zipfile.is_zipfile(path):  # pip checks this first
        raise InvalidArchive(
            "the file is both a tar and a zip file, or a zip file with data before it"
        )
    contents: dict[str, bytes] = {}
    with path.open("rb") as file:
        for member in read_tar(file, limit):
            if (name := _top_name(member.name)) in names:
                _put(contents, name, member.read(MAX_METADATA), member.size)
    return contents


def read_metadata(path: Path, filename: str) -> bytes:
    """Return METADATA or PKG-INFO; nothing for an odd archive, which installers may accept.

    The suffix of `filename` says what kind of archive it is; `path` may have any name.
    """
    try:
        if filename.endswith(".whl"):
            return read_wheel(path, filename)
        return read_source(path).get("PKG-INFO", b"")
    except InvalidArchive:
        return b""


def requires_python(metadata: bytes) -> str | None:
    """Return the Python versions that METADATA or PKG-INFO requires.

    `metadata` may be malformed or empty.
    """
    return parse_fields(metadata).get("requires_python", "").strip() or None


def _zip_source(size: int, names: Collection[str], limit: int) -> Steps[dict[str, bytes]]:
    directory = yield from zips.read_directory(size)
    yield from zips.read_members(directory)
    if sum(entry.size for entry in directory.entries) > limit:
        raise InvalidArchive(
            f"decompresses to far more data than real archives, over {format_limit(limit)}"
        )
    contents: dict[str, bytes] = {}
    for entry in directory.entries:
        if (name := _top_name(entry.name)) in names:
            content = yield from zips.read_content(directory, entry, MAX_METADATA)
            _put(contents, name, content, entry.size)
    return contents


def _top_name(path: str) -> str:
    """Return the name of a file in the archive's top directory, or an empty string for others."""
    parts = path.removeprefix("./").split("/")
    return parts[1] if len(parts) == 2 else ""


def _put(contents: dict[str, bytes], name: str, content: bytes, size: int) -> None:
    if size > MAX_METADATA:
        raise MemberTooLarge(name, MAX_METADATA)
    if len(content) != size or contents.setdefault(name, content) != content:
        raise InvalidArchive(f"{name} is truncated or duplicate")


# Validation of distribution files for uploads: name and version in the file name (PEP 427 for
# wheels, PEP 625 and older conventions for sdists) must match the metadata inside.


class DistributionInvalid(DpipError):
    """The file is not a distribution, or its metadata belongs to another project or version."""

    slug = "distribution-invalid"
    http_status = 400
    side = "theirs"


@dataclass(frozen=True, slots=True)
class Distribution:
    """A validated distribution file. `metadata` is its METADATA or PKG-INFO."""

    filename: str
    """The name of the file without a folder, such as "lamp-1.0.tar.gz"."""
    name: str
    """The normalized name of the project (PEP 503)."""
    version: str
    """The version in the file's name; empty if it has none."""
    is_wheel: bool
    """False for a source distribution."""
    metadata: bytes
    requires_python: str | None
    """The supported Python versions, such as ">=3.9"; None if it does not say."""


def describe(path: Path, filename: str, project: str) -> Distribution:
    """Return what is known about a file that another index has accepted, however odd it is.

    `filename` is its name on that index, which gives the version. `project` must be normalized.
    """
    metadata = read_metadata(path, filename)
    version, is_wheel = version_in(filename, project), filename.endswith(".whl")
    return Distribution(filename, project, version, is_wheel, metadata, requires_python(metadata))


def read_distribution(path: Path, filename: str) -> Distribution:
    """Validate the file at `path`, which is released as `filename`.

    Raises DistributionInvalid if the name is invalid, the archive cannot be read, a wheel would
    write outside its environment, or the metadata has another project or version, or requirements
    that installers would refuse.
    """
    name, version, is_wheel = parse_filename(filename)
    try:
        metadata = _metadata(path, filename, version, is_wheel=is_wheel)
    except KeyError:
        raise DistributionInvalid(f"{filename} has no PKG-INFO") from None
    except MemberTooLarge:
        raise _too_much_metadata(filename) from None
    except (InvalidArchive, OSError) as why:
        raise DistributionInvalid(f"{filename} cannot be accepted: {why}") from None
    if len(metadata) > MAX_UPLOADED_METADATA:
        raise _too_much_metadata(filename)
    if _has_too_many_fields(metadata):
        raise DistributionInvalid(
            f"{filename} has over {MAX_FIELD_LINES:,} lines of metadata fields",
            hint="name a long text, such as a license, by its file instead",
        )
    headers = HeaderParser().parsestr(_fields_in(metadata).decode("utf-8", "replace"))
    if len(str(headers.get("Requires-Python", ""))) > MAX_REQUIRES_PYTHON:
        raise DistributionInvalid(
            f"{filename} has a Requires-Python of over {MAX_REQUIRES_PYTHON:,} characters",
            hint="shorten it in the project, and build the file again",
        )
    inside = canonicalize_name(str(headers.get("Name", "")))
    if inside != name or parse_version(str(headers.get("Version", ""))) != Version(version):
        raise DistributionInvalid(
            f"{filename} has metadata for {inside or 'no project'} {headers.get('Version', '')}"
        )
    _check_requirements(filename, headers)
    return Distribution(
        filename, name, version, is_wheel, metadata, headers.get("Requires-Python") or None
    )


def _too_much_metadata(filename: str) -> DistributionInvalid:
    return DistributionInvalid(f"{filename} has {TOO_MUCH_METADATA}", hint=SHORTEN_DESCRIPTION)


def _check_requirements(filename: str, headers: Message) -> None:
    """Raise DistributionInvalid for a field that is not valid by PEP 508 or PEP 440."""
    from packaging.requirements import Requirement  # noqa: PLC0415 - slow, and only for uploads
    from packaging.specifiers import SpecifierSet  # noqa: PLC0415 - as above

    for field, parse in (("Requires-Dist", Requirement), ("Requires-Python", SpecifierSet)):
        for value in headers.get_all(field, ()):
            # A long field may be folded over several lines.
            text = re.sub(r"[\r\n]+", "", str(value)).strip()
            try:
                parse(text)
            except (ValueError, RecursionError):
                raise DistributionInvalid(
                    f"{filename} has an invalid {field}: {text[:200]!r}",
                    hint="correct it in the project, and build the file again",
                ) from None


def parse_filename(filename: str) -> tuple[str, str, bool]:
    """Return normalized name, version, and whether it is a wheel. Raises DistributionInvalid."""
    if not is_safe_filename(filename):
        raise DistributionInvalid(f"invalid file name {filename!r}")
    is_wheel = filename.endswith(".whl")
    try:
        # New files have to meet today's standards, which allow less than installers read.
        if is_wheel:
            parse_wheel_filename(filename)
        else:
            parse_sdist_filename(filename)
    except (InvalidWheelFilename, InvalidSdistFilename, InvalidVersion) as error:
        raise DistributionInvalid(str(error)) from None
    release = release_of(filename)
    if release is None:
        raise DistributionInvalid(f"invalid file name {filename!r}")
    return release[0], str(release[1]), is_wheel


def _metadata(path: Path, filename: str, version: str, *, is_wheel: bool) -> bytes:
    members = release_members(path, filename)
    if not is_wheel:
        return read_source(path)["PKG-INFO"]
    folders = [name.partition(".dist-info")[0] for name in members if is_metadata(name, filename)]
    if Version(version) not in (parse_version(folder.rpartition("-")[2]) for folder in folders):
        raise InvalidArchive(f"no METADATA in a directory for version {version}")
    metadata = read_wheel(path, filename)
    if f"{folders[0]}.dist-info/WHEEL" not in members:
        raise InvalidArchive("it has no WHEEL file beside its METADATA")
    try:
        with wheel_install.opened(str(path)) as files:
            # Clients may be on any system.
            for windows in (False, True):
                refuse_hostile(files, windows=windows)
            _check_scripts(
                wheel_install.read_text(files, f"{folders[0]}.dist-info/entry_points.txt")
            )
    except wheel_install.BadWheel as error:
        raise InvalidArchive(str(error)) from None
    return metadata


def _check_scripts(entry_points: str) -> None:
    """Raise BadWheel for a script that PyPI would not accept, and uv would not install."""
    for script in wheel_install.entry_points(entry_points, windows=False):
        if not re.fullmatch(r"[\w.-]+", script):
            raise wheel_install.BadWheel(
                f"the name of its script {script[:200]!r} may have only letters, digits, dots,"
                " hyphens and underscores"
            )
