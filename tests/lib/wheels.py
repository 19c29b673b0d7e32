"""Wheels and source archives for tests. Their bytes are the same on all machines.

`wheel` and `sdist` return an `Archive`, which is what a `FixtureIndex` lists and `upload` sends. A
`Wheel` describes a release for the indexes of `network_index.py`: once installed, it tells who has
made it. `wheel_bytes` builds both.
"""

from __future__ import annotations

import base64
import gzip
import hashlib
import io
import re
import stat
import tarfile
import zipfile
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import NamedTuple

EPOCH = (1980, 1, 1, 0, 0, 0)


@dataclass(frozen=True)
class Archive:
    """One distribution file; `metadata` is its METADATA (wheels only)."""

    filename: str
    content: bytes
    metadata: bytes | None = None
    requires_python: str | None = None
    yanked: str | None = None
    upload_time: str = "2026-01-02T03:04:05.678901Z"

    @property
    def version(self) -> str:
        return self.filename.removesuffix(".tar.gz").split("-")[1]

    @property
    def sha256(self) -> str:
        return hashlib.sha256(self.content).hexdigest()


def wheel(
    name: str,
    version: str,
    *,
    requires: Sequence[str] = (),
    requires_python: str | None = None,
    files: dict[str, bytes] | None = None,
    size: int = 0,
    yanked: str | None = None,
    extras: Sequence[str] = (),
) -> Archive:
    """Create a wheel. `size` adds a member with incompressible data."""
    escaped = re.sub(r"[-_.]+", "_", name)
    metadata = _metadata(name, version, requires, requires_python)
    metadata += "".join(f"Provides-Extra: {extra}\n" for extra in extras).encode()
    members = {f"{escaped}/__init__.py": f"__version__ = {version!r}\n".encode(), **(files or {})}
    if size:
        members[f"{escaped}/data.bin"] = noise(size)
    content = wheel_bytes(f"{escaped}-{version}", metadata, members)
    filename = f"{escaped}-{version}-py3-none-any.whl"
    return Archive(filename, content, metadata, requires_python, yanked)


def sdist(name: str, version: str, *, requires: Sequence[str] = ()) -> Archive:
    """Create a source distribution whose PKG-INFO has dependencies."""
    escaped = re.sub(r"[-_.]+", "_", name)
    base = f"{escaped}-{version}"
    project = (
        f'[project]\nname = "{name}"\nversion = "{version}"\ndependencies = {list(requires)}\n'
    )
    members = {
        f"{base}/PKG-INFO": _metadata(name, version, requires, None),
        f"{base}/pyproject.toml": project.encode(),
        f"{base}/{escaped}/__init__.py": b"",
    }
    return Archive(f"{base}.tar.gz", tar_bytes(members))


def wheel_bytes(
    stem: str,
    metadata: bytes,
    files: dict[str, bytes],
    *,
    more: Sequence[Member] = (),
    tag: str = "py3-none-any",
    compression: int = zipfile.ZIP_DEFLATED,
) -> bytes:
    """Return a valid wheel with these files. `stem` is its name and version, as in "lamp-1.0"."""
    info = f"{stem}.dist-info"
    about = f"Wheel-Version: 1.0\nGenerator: fixture\nRoot-Is-Purelib: true\nTag: {tag}\n"
    members = files | {f"{info}/METADATA": metadata, f"{info}/WHEEL": about.encode()}
    recorded = members | {each.path: each.content for each in more if each.is_in_record}
    # As in any CSV file, a name with a comma is quoted.
    quoted = {f'"{path}"' if "," in path else path: data for path, data in recorded.items()}
    record = "".join(f"{path},{hash_and_size(data)}\n" for path, data in quoted.items())
    members[f"{info}/RECORD"] = f"{record}{info}/RECORD,,\n".encode()
    return zip_bytes(members, more, compression)


def noise(size: int, seed: bytes = b"dpip") -> bytes:
    """Return `size` incompressible bytes, always the same."""
    return hashlib.shake_128(seed).digest(size)


def zip_bytes(
    members: dict[str, bytes], more: Sequence[Member] = (), compression: int = zipfile.ZIP_DEFLATED
) -> bytes:
    """Return a zip file with constant times. `more` are members that have a mode."""
    buffer = io.BytesIO()
    with zipfile.ZipFile(buffer, "w") as archive:
        for path, data in members.items():
            archive.writestr(zipfile.ZipInfo(path, EPOCH), data, compression)
        for member in more:
            entry = zipfile.ZipInfo(member.path, EPOCH)
            entry.external_attr = (stat.S_IFREG | member.mode) << 16
            archive.writestr(entry, member.content, compression)
    return buffer.getvalue()


def tar_bytes(members: dict[str, bytes]) -> bytes:
    """Return a compressed tar file with these members and constant times."""
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        for path, data in members.items():
            entry = tarfile.TarInfo(path)
            entry.size = len(data)
            archive.addfile(entry, io.BytesIO(data))
    return gzip.compress(buffer.getvalue(), mtime=0)


def _metadata(
    name: str, version: str, requires: Sequence[str], requires_python: str | None
) -> bytes:
    lines = ["Metadata-Version: 2.2", f"Name: {name}", f"Version: {version}"]
    if requires_python:
        lines.append(f"Requires-Python: {requires_python}")
    lines += [f"Requires-Dist: {requirement}" for requirement in requires]
    return ("\n".join(lines) + "\n").encode()


_BACKEND = """
import pathlib
def build_wheel(folder, *_, **__):
    pathlib.Path(folder, {name!r}).write_bytes({content!r})
    return {name!r}
"""


class Member(NamedTuple):
    """A file in a wheel."""

    path: str
    content: bytes
    mode: int = 0o644
    is_in_record: bool = True


@dataclass(frozen=True)
class Wheel:
    """A release whose one module says who made it. A lamp needs a bulb."""

    name: str
    version: str
    maker: str
    uploaded: str = "2021-06-01T12:00:00Z"
    more_members: tuple[Member, ...] = ()
    more_metadata: tuple[str, ...] = ()
    """Lines, such as `Provides-Extra: shade`."""
    tag: str = "py3-none-any"

    @property
    def filename(self) -> str:
        return f"{self.name}-{self.version}-{self.tag}.whl"

    @property
    def requires(self) -> list[str]:
        return ["bulb"] if self.name == "lamp" else []

    @property
    def metadata(self) -> bytes:
        lines = ["Metadata-Version: 2.1", f"Name: {self.name}", f"Version: {self.version}"]
        lines += (f"Requires-Dist: {x}" for x in self.requires)
        return "\n".join([*lines, *self.more_metadata, ""]).encode()

    @property
    def sources(self) -> dict[str, str]:
        """The files of a project that builds this wheel, and needs nothing for that."""
        system = "[build-system]\nrequires = []\nbuild-backend = 'backend'\nbackend-path = ['.']\n"
        backend = _BACKEND.format(name=self.filename, content=self.content)
        return {"pyproject.toml": system, "backend.py": backend}

    @cached_property
    def content(self) -> bytes:
        module = {f"{self.name}.py": f"# {self.name} {self.version} by {self.maker}\n".encode()}
        stem = f"{self.name}-{self.version}"
        return wheel_bytes(
            stem, self.metadata, module, more=self.more_members, tag=self.tag,
            compression=zipfile.ZIP_STORED,
        )  # fmt: skip


class Sdist(Wheel):
    """The source archive from which that wheel is built."""

    @property
    def filename(self) -> str:
        return f"{self.name}-{self.version}.tar.gz"

    @cached_property
    def content(self) -> bytes:
        sources = Wheel(self.name, self.version, self.maker).sources
        stem = f"{self.name}-{self.version}"
        return tar_bytes({f"{stem}/{path}": text.encode() for path, text in sources.items()})


def hash_and_size(data: bytes) -> str:
    """Return what a `RECORD` says of a file with this content."""
    digest = base64.urlsafe_b64encode(hashlib.sha256(data).digest()).decode().rstrip("=")
    return f"sha256={digest},{len(data)}"
