"""Core metadata parser: the dependency fields of METADATA and PKG-INFO.

The format is that of email headers. Unknown fields are ignored, so that errors elsewhere in a file
do no harm. Name, Version and Metadata-Version are required.

pip uses the standard library's email parser, which is too slow here. This module must find exactly
the same fields, or a package could have a dependency that only dpip sees. So only CR and LF end a
line, and the headers end at the first line that is no header, even if it is not blank.
"""

from __future__ import annotations

import re
from collections import defaultdict

import msgspec
from packaging.version import Version

from dpip.resolver.errors import BadMetadata
from dpip.simple.names import normalize

_END_OF_HEADERS = re.compile(rb"\n(?![!-9;-~]*:|[ \t]|From )")
"""The email parser skips a line that begins with "From ", as in a mailbox."""
_FIELD = re.compile(
    r"(?ai)\n(metadata-version|name|version|requires-python|requires-dist|provides-extra|dynamic)"
    r":(.*(?:\n[ \t].*)*)"
)
MAX_SIZE = 32 * 2**20
"""Maximum size in bytes. Real files stay below one megabyte."""


class CoreMetadata(msgspec.Struct, frozen=True):
    """Dependency fields, unparsed. `dynamic` is in lower case."""

    metadata_version: str
    """The version of the metadata format, such as "2.4"."""
    name: str
    """The project's name as it is written."""
    version: str
    """The release's version as it is written."""
    requires_dist: tuple[str, ...] = ()
    """One dependency specifier (PEP 508) for each Requires-Dist. A folded one has line breaks."""
    requires_python: str | None = None
    """The supported Python versions, such as ">=3.9"; None if the field is missing."""
    provides_extra: tuple[str, ...] = ()
    """The names of the extras as they are written."""
    dynamic: tuple[str, ...] = ()

    @property
    def is_static(self) -> bool:
        """Whether wheels built from a source archive have the same dependencies (PEP 643)."""
        try:
            major, minor = (int(part) for part in self.metadata_version.split(".")[:2])
        except ValueError:
            return False
        bound = {"requires-dist", "requires-python", "provides-extra", "version", "name"}
        return (major, minor) >= (2, 2) and not bound & set(self.dynamic)


def parse(data: bytes, where: str) -> CoreMetadata:
    """Parse METADATA or PKG-INFO of at most `MAX_SIZE` bytes. Raises BadMetadata.

    `where` names the file in errors.
    """
    if len(data) > MAX_SIZE:
        raise BadMetadata(
            f"{where}: metadata of {len(data):,} bytes is too large: the limit is"
            f" {MAX_SIZE // 2**20} MiB"
        )
    fields = _fields(data)
    single = {name: values[0] for name, values in fields.items()}
    for required in ("metadata-version", "name", "version"):
        if not single.get(required):
            raise BadMetadata(f"{where}: invalid core metadata: no {required.title()}")
    if not single["metadata-version"].startswith(("1.", "2.")):
        version = single["metadata-version"][:20]
        raise BadMetadata(f"{where}: unsupported metadata version {version!r}")
    return CoreMetadata(
        metadata_version=single["metadata-version"],
        name=single["name"],
        version=single["version"],
        requires_dist=tuple(fields["requires-dist"]),
        requires_python=single.get("requires-python") or None,
        provides_extra=tuple(fields["provides-extra"]),
        dynamic=tuple(value.lower() for value in fields["dynamic"]),
    )


def check_identity(metadata: CoreMetadata, name: str, version: str, where: str) -> None:
    """Raise BadMetadata if the metadata belongs to another project or version."""
    if normalize(metadata.name) != normalize(name):
        raise BadMetadata(f"{where}: its metadata is for {metadata.name!r}, not for {name!r}")
    if metadata.version != version and not _same_version(metadata.version, version):
        raise BadMetadata(f"{where}: its metadata has version {metadata.version}, not {version}")


def _same_version(a: str, b: str) -> bool:
    try:
        return Version(a) == Version(b)
    except ValueError:  # also for a number with more digits than Python reads
        return False


def _fields(data: bytes) -> defaultdict[str, list[str]]:
    """Return the values of the known fields by lower-case name."""
    # No header follows a blank line, and the description there may be long.
    lines = b"\n" + data.partition(b"\n\n")[0].replace(b"\r\n", b"\n").replace(b"\r", b"\n")
    head = _END_OF_HEADERS.split(lines, maxsplit=1)[0].decode("utf-8", "replace")
    fields = defaultdict(list)
    for name, value in _FIELD.findall(head):
        fields[name.lower()].append(value.strip())
    return fields


def parse_requires_txt(text: str) -> tuple[list[str], list[str]]:
    """Return the requirements and the extras in the requires.txt of an .egg-info folder.

    The file has sections such as `[extra:marker]`.
    """
    requirements = []
    extras = []
    conditions: list[str] = []
    # Unlike METADATA, pip splits this file at every kind of line break.
    for line in map(str.strip, text.splitlines()):
        if line.startswith("[") and line.endswith("]"):
            extra, _, marker = line.strip("[]").partition(":")
            conditions = [marker] if marker else []
            if extra:
                extras.append(extra)
                conditions = [*(f"({each})" for each in conditions), f'extra == "{extra}"']
        elif line and not line.startswith("#"):
            requirements.append(f"{line} ; {' and '.join(conditions)}" if conditions else line)
    return requirements, extras


def render(metadata: CoreMetadata) -> bytes:
    """Return core metadata as text, with fields in a fixed order."""
    lines = [
        f"Metadata-Version: {metadata.metadata_version}",
        f"Name: {metadata.name}",
        f"Version: {metadata.version}",
    ]
    if metadata.requires_python:
        lines.append(f"Requires-Python: {metadata.requires_python}")
    lines += [f"Provides-Extra: {extra}" for extra in metadata.provides_extra]
    lines += [f"Requires-Dist: {line}" for line in metadata.requires_dist]
    # What follows a line break in a value is indented, so that it cannot become another field.
    folded = (re.sub(r"[\r\n]+[ \t]?", "\n ", line) for line in lines)
    return ("\n".join(folded) + "\n").encode()
