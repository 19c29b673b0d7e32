"""Writes pylock.toml (PEP 751), without a TOML library because the format is small.

Each package has all files of its version, so that installers find one for any platform. In a
universal solution, the packages also have markers.
"""

from __future__ import annotations

import json
from datetime import UTC, datetime
from typing import TYPE_CHECKING

from dpip.base.http.urls import path_of
from dpip.base.packages.requires_python import RequiresPython
from dpip.base.times import LATEST
from dpip.resolver.formats.portable import requested_revision
from dpip.resolver.locations import fragment, split_revision

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from dpip.resolver.search.facts import CandidateFile
    from dpip.resolver.search.result import Pin, Solution

CREATED_BY = "dpip"


def render(solution: Solution, *, requires_python: str = "", platform: str = "") -> str:
    """Return a `portable` solution, whose files all have a SHA-256, as the text of pylock.toml.

    `platform` is the marker of the one platform that it is for, unless it is universal.
    """
    header = {
        "lock-version": "1.0",
        "environments": [platform] if platform else list(solution.environments),
        "requires-python": requires_python,
        "created-by": CREATED_BY,
    }
    lines = _lines(header)
    if not solution.pins:
        lines.append("packages = []")
    for pin in solution.pins:
        lines += ["", "[[packages]]", *_package_lines(pin)]
    return "\n".join(lines) + "\n"


def _package_lines(pin: Pin) -> Iterator[str]:
    """Yield the lines of a pin's table."""
    yield from _lines(
        {
            "name": pin.name,
            "version": pin.version if pin.has_file else None,
            "marker": pin.marker,
            "requires-python": RequiresPython.parse(pin.record.requires_python).for_lock_file,
        }
    )
    if pin.url:
        yield from _lines(_direct_source(pin))
        return
    index = f"{pin.file.index.rstrip('/')}/" if pin.file.index else None
    files = sorted(pin.files, key=lambda file: file.filename)
    sdist = next((_file_table(file) for file in files if file.kind == "sdist"), None)
    yield from _lines({"index": index, "sdist": sdist})
    if wheels := [file for file in files if file.kind == "wheel"]:
        yield "wheels = ["
        yield from (f"    {_as_toml(_file_table(wheel))}," for wheel in wheels)
        yield "]"


def _direct_source(pin: Pin) -> dict[str, object]:
    """Return the field `vcs`, `directory` or `archive` of a direct reference."""
    location = pin.file.url.partition("#")[0]
    subdirectory = {"subdirectory": fragment(pin.url).get("subdirectory")}
    if pin.url.startswith("git+"):
        repository = {
            "type": "git",
            "url": split_revision(location)[0],
            "requested-revision": requested_revision(pin),
            "commit-id": pin.file.filename,  # A repository has its commit in place of a name.
        }
        return {"vcs": repository | subdirectory}
    if pin.file.sha256 is None:  # Only a folder has no hash.
        editable = {"editable": True} if pin.editable else {}
        return {"directory": _url_or_path(location) | editable | subdirectory}
    return {"archive": _url_or_path(location) | _size_and_hash(pin.file) | subdirectory}


def _file_table(file: CandidateFile) -> dict[str, object]:
    """Return the fields of a wheel or a source archive from an index."""
    uploaded = None
    # 0 and LATEST are left out: `parse_time` returns them for a time that cannot be true.
    if file.upload_time is not None and 0 < file.upload_time < LATEST:
        uploaded = datetime.fromtimestamp(file.upload_time, UTC)
    name_and_time = {"name": file.filename, "upload-time": uploaded}
    return name_and_time | _url_or_path(file.url) | _size_and_hash(file)


def _url_or_path(location: str) -> dict[str, object]:
    """Return the field for a location. One that begins with a variable counts as a URL."""
    if location.startswith("file:"):
        return {"path": path_of(location).as_posix()}
    if "://" in location or location.startswith("$"):
        return {"url": location}
    return {"path": location}


def _size_and_hash(file: CandidateFile) -> dict[str, object]:
    return {"size": file.size, "hashes": {"sha256": file.sha256}}


def _lines(fields: Mapping[str, object]) -> list[str]:
    """Return `key = value` for each field that is not empty."""
    given = {key: value for key, value in fields.items() if value not in (None, "", [])}
    return [f"{key} = {_as_toml(value)}" for key, value in given.items()]


def _as_toml(value: object) -> str:
    """Return a value as TOML. Strings, numbers, booleans and their lists are as in JSON."""
    if isinstance(value, dict):
        return "{ " + ", ".join(_lines(value)) + " }"
    if isinstance(value, datetime):
        return value.isoformat().replace("+00:00", "Z")
    # TOML forbids the character DEL in a string, and JSON does not escape it.
    return json.dumps(value, ensure_ascii=False).replace("\x7f", "\\u007f")
