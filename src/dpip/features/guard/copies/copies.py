"""Describes packages outside dpip's store, so that they can be checked against the user's rules.

A *copy* is a release that is installed in an environment, unpacked in a tool's cache, or downloaded
into a folder. The node has the rules, but may run in a sandbox that hides those folders. So dpip's
commands read each copy into a `Copy`, and send it to the node with `NodeJudge`. The node
(`judge.py`) answers with a `Judgement` for each copy that breaks a rule.

Only standard files are read: the name of a `.dist-info` folder, its `METADATA`, its `WHEEL` and its
`direct_url.json` (PEP 610). For a package from an index, none of them records the hash of the file.
So the wheel's tags are the only hint at which file of the release was installed.
"""

from __future__ import annotations

import contextlib
import enum
import json
import os
import re
from itertools import takewhile
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple, Protocol
from urllib.parse import urlsplit

from dpip.base.files.digest import hash_of
from dpip.base.http.urls import filename_in, without_credentials
from dpip.ipc.admin import AdminCommand, AdminQuery, RepeatableCommand
from dpip.simple.names import normalize, project_from_filename, version_in
from dpip.tools.files import read_toml, table

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping, Sequence

    from dpip.ipc.admin import Admin

MAX_READ = 2**16
"""Bytes that are read of a file that describes a copy."""
UNKNOWN_TAG = "unknown"
"""Stands for the tags of a wheel that names none. No file has it, so any file may be the one."""
SOURCE_TREE_MARKERS = frozenset({"PKG-INFO", "pyproject.toml", "setup.py"})
"""A folder with one of these files is a project."""
SHA256 = re.compile(r"[0-9a-f]{64}")


class Copy(NamedTuple):
    """A release on disk, with all that is recorded there about the file that it came from."""

    project: str
    version: str
    place: str
    """The path of the environment, folder or file that has the copy."""
    tags: Sequence[str] = ()
    """The tags of its wheel, such as "py3-none-any"; empty for a source distribution."""
    url: str = ""
    """The URL of its file, without credentials; empty if that is not recorded."""
    hashes: Sequence[str] = ()
    """Possible SHA-256 hashes of its file: computed from a local archive, or found as 64 hex
    digits in `direct_url.json`, in the URL, or in uv's record of the download."""
    may_be_own_build: bool = False
    """Whether the user may have built it from source, in which case only blocks apply to it."""
    is_download: bool = False
    """Whether it is uv's record of a download, and not a package itself."""

    @property
    def release(self) -> str:
        """A key for its project and version, however that is spelled."""
        from dpip.features.guard.rules import Subject  # noqa: PLC0415 - slow, only with rules

        return Subject(self.project, self.version).key

    def is_from_release_of(self, filename: str) -> bool:
        """Return whether a file of its project has its version."""
        return self._replace(version=version_in(filename, self.project)).release == self.release


class Fault(enum.StrEnum):
    """What is wrong with a copy."""

    BLOCKED = "blocked"
    FOREIGN = "foreign"
    """The project is tied to one index, which does not list this copy (dependency confusion)."""
    COOLDOWN = "cooldown"
    """Its file was uploaded more recently than the user allows."""
    UNCHECKED = "unchecked"
    """A rule needs the age or the hash of its file, and the node does not know that file."""


class Judgement(NamedTuple):
    """A copy that breaks a rule. `message` explains how; for UNCHECKED, it only names the rule."""

    copy: Copy
    fault: Fault
    message: str
    is_certain: bool = True
    """False if the copy may have been built from a source archive that is not blocked."""
    hint: str = ""
    """What to do about a blocked release."""


class Suspects(NamedTuple):
    """A pre-filter: only copies that match one of these fields can be blocked or foreign."""

    names: Sequence[str]
    """Projects of which some release or file is blocked."""
    hashes: Sequence[str]
    """Blocked hashes whose project the node does not know for certain."""
    routes: Mapping[str, str]
    """The routing table: patterns of project names, each with the one source of those names."""


class Judge(Protocol):
    """Applies the rules of a node to copies. The methods block, and raise DpipError."""

    def suspects(self, names: Collection[str]) -> Suspects:
        """Return which of these projects have a block, so that the caller can skip the others."""
        ...

    def forbidden(self, copies: Sequence[Copy]) -> list[Judgement]:
        """Return the copies that are blocked or foreign."""
        ...


def _decode_judgements(rows: list[list[Any]]) -> list[Judgement]:
    """Rebuild judgements from JSON, in which each named tuple is a list of its fields."""
    return [Judgement(Copy(*copy), Fault(fault), *rest) for copy, fault, *rest in rows]


# Operations of the node's admin API. Each has a name, and may have a function to decode its answer.
COOLDOWN: AdminQuery[float] = AdminQuery("cooldown")
"""The longest cooldown that applies, in seconds."""
# The next three change nothing, but are POST requests: their arguments are too long for a URL.
SUSPECTS: AdminCommand[Suspects] = RepeatableCommand("suspects", Suspects._make)
FORBIDDEN_COPIES: AdminCommand[list[Judgement]] = RepeatableCommand(
    "forbidden_copies", _decode_judgements
)
EXAMINE_COPIES: AdminCommand[list[Judgement]] = RepeatableCommand(
    "examine_copies", _decode_judgements
)


class NodeJudge:
    """The Judge that dpip's commands use. It sends each question to the node's admin API."""

    def __init__(self, admin: Admin) -> None:
        self._admin = admin

    def suspects(self, names: Collection[str]) -> Suspects:
        """Return which of these projects have a block, so that the caller can skip the others."""
        return self._admin.post(SUSPECTS, names=sorted(names))

    def forbidden(self, copies: Sequence[Copy]) -> list[Judgement]:
        """Return the copies that are blocked or foreign."""
        return self._ask(FORBIDDEN_COPIES, copies)

    def examine(
        self, copies: Sequence[Copy], seen_at: Mapping[str, str], *, are_new: bool
    ) -> list[Judgement]:
        """Return all that is wrong with copies, or cannot be checked.

        `seen_at` maps a project to a URL from which a tool has downloaded one of its files. The
        cooldown applies only if the copies `are_new`: the command has just installed them.
        """
        return self._ask(EXAMINE_COPIES, copies, seen_at=seen_at, are_new=are_new)

    def _ask(
        self, command: AdminCommand[list[Judgement]], copies: Sequence[Copy], **more: object
    ) -> list[Judgement]:
        if not copies:
            return []
        return self._admin.post(command, copies=copies, **more)


def installed_copy(project: str, version: str, info: Path, place: Path) -> Copy:
    """Read the `.dist-info` folder `info` of a package in the environment or folder `place`.

    Files that are missing or invalid are ignored, and leave their fields of the copy empty.
    """
    tags = re.findall(r"(?m)^Tag: *(\S+)", first_bytes(info / "WHEEL").decode("latin-1"))
    if not tags and info.suffix == ".dist-info":
        tags = [UNKNOWN_TAG]
    project, version = declared_release(project, version, info / "METADATA")
    return _with_direct_url(Copy(project, version, str(place), tags), info)


def declared_release(project: str, version: str, metadata: Path) -> tuple[str, str]:
    """Return the name and the version in a METADATA or PKG-INFO file, else the given ones.

    The given ones are from the name of a folder, which may be spelled otherwise, or lack a version.
    """
    # Both are in the first lines, and a cache has thousands of these files.
    header = b"\n".join(takewhile(bool, first_bytes(metadata, 4096).splitlines()))
    name = re.search(rb"(?mi)^Name:\s*([\w.-]+)\s*$", header)
    number = re.search(rb"(?mi)^Version:\s*([\w.!+-]+)\s*$", header)
    return (
        normalize(name[1].decode()) if name else project,
        number[1].decode() if number else version,
    )


def _with_direct_url(copy: Copy, info: Path) -> Copy:
    """Add what `direct_url.json` says. Installers write it for a package from a URL or a path."""
    # A wheel can bring this file along, with any content. That must not stop a check.
    try:
        return _from_direct_url(copy, json.loads(first_bytes(info / "direct_url.json")))
    except (ValueError, LookupError, TypeError, AttributeError, RecursionError, OSError):
        return copy


def _from_direct_url(copy: Copy, direct_url: Any) -> Copy:
    url = without_credentials(direct_url["url"])
    # Both raise an error here for a URL on which the node would fail later.
    url.encode()
    url_path = urlsplit(url).path
    archive_info = json.dumps(direct_url.get("archive_info"))
    # The URL is searched too, because a node's links contain the hash: /files/<sha256>/….
    hashes = SHA256.findall(f"{archive_info} {url}") if "archive_info" in direct_url else []
    if not url.startswith("file:"):
        return copy._replace(url=url, hashes=hashes)
    from urllib.request import url2pathname  # noqa: PLC0415 - slow, rarely needed

    path = url2pathname(url_path)
    # The key "dir_info" would say that the package was built from a folder. But a wheel can bring
    # its own `direct_url.json`, so the folder itself is examined.
    source_folder = Path(path, str(direct_url.get("subdirectory", "")))
    may_be_own_build = _is_folder_of(copy.project, source_folder)
    # uv records no hash for a local archive, so the file is hashed if it still exists.
    hashes = hashes or _hashes_of(Path(path))
    return copy._replace(url=url, hashes=hashes, may_be_own_build=may_be_own_build)


def _is_folder_of(project: str, folder: Path) -> bool:
    """Return whether a folder is a source tree whose pyproject.toml names no other project."""
    if not any(os.path.isfile(folder / name) for name in SOURCE_TREE_MARKERS):  # noqa: PTH113
        return False
    declared_name = table(read_toml(folder / "pyproject.toml"), "project").get("name", project)
    return normalize(str(declared_name)) == project


def archive_copy(path: Path) -> Copy:
    """Return the copy for a wheel or an sdist on disk, by its file name and its hash."""
    project = project_from_filename(path.name) or ""
    version = version_in(path.name, project)
    return Copy(
        project=project,
        version=version,
        place=str(path.parent),
        url=path.as_uri(),
        hashes=_hashes_of(path),
    )


def url_copy(url: str, sha256: str) -> Copy:
    """Return the copy that a cache may have for a URL. `sha256` may be empty."""
    filename = filename_in(url)
    project = project_from_filename(filename) or ""
    return Copy(
        project=project,
        version=version_in(filename, project),
        place="",
        url=without_credentials(url.partition("#")[0]),
        hashes=[sha256] if sha256 else [],
    )


def first_bytes(path: Path, size: int = MAX_READ) -> bytes:
    """Return the first bytes of a regular file; none if it cannot be read."""
    with contextlib.suppress(OSError):
        if path.is_file():
            with path.open("rb") as file:
                return file.read(size)
    return b""


def _hashes_of(path: Path) -> list[str]:
    """Return `Copy.hashes` for a file on disk: its SHA-256, or nothing if it cannot be read."""
    with contextlib.suppress(OSError, ValueError):
        if path.is_file():
            return [hash_of(path)]
    return []
