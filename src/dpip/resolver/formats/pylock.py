"""Writes pylock.toml (PEP 751), without a TOML library because the format is small.

Each package has all files of its version, so that installers find one for any platform. Those of a
universal solution also have markers.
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
        lines += ["", "[[packages]]", *_package(pin)]
    return "\n".join(lines) + "\n"


def _package(pin: Pin) -> Iterator[str]:
    version = pin.version if pin.has_file else None
    pythons = RequiresPython.parse(pin.record.requires_python)
    limits = {"marker": pin.marker, "requires-python": pythons.for_lock_file}
    yield from _lines({"name": pin.name, "version": version, **limits})
    if pin.url:
        yield from _lines(_direct(pin))
        return
    files = sorted(pin.files, key=lambda file: file.filename)
    sdist = next((_file(file) for file in files if file.kind == "sdist"), None)
    yield from _lines(
        {"index": pin.file.index and f"{pin.file.index.rstrip('/')}/", "sdist": sdist}
    )
    if wheels := [file for file in files if file.kind == "wheel"]:
        yield "wheels = ["
        yield from (f"    {_value(_file(file))}," for file in wheels)
        yield "]"


def _direct(pin: Pin) -> dict[str, object]:
    location = pin.file.url.partition("#")[0]
    inside = {"subdirectory": fragment(pin.url).get("subdirectory")}
    if pin.url.startswith("git+"):
        vcs = {"type": "git", "url": split_revision(location)[0]}
        commit = {"requested-revision": requested_revision(pin), "commit-id": pin.file.filename}
        return {"vcs": vcs | commit | inside}
    if pin.file.sha256 is None:
        return {"directory": _location(location) | {"editable": pin.editable or None} | inside}
    return {"archive": _location(location) | _contents(pin.file) | inside}


def _location(location: str) -> dict[str, object]:
    if location.startswith("file:"):
        return {"path": path_of(location).as_posix()}
    return {"url" if "://" in location or location.startswith("$") else "path": location}


def _file(file: CandidateFile) -> dict[str, object]:
    uploaded = None
    # `parse_time` has put these two bounds in place of a time that cannot be true.
    if file.upload_time is not None and 0 < file.upload_time < LATEST:
        uploaded = datetime.fromtimestamp(file.upload_time, UTC)
    return {"name": file.filename, "upload-time": uploaded} | _location(file.url) | _contents(file)


def _contents(file: CandidateFile) -> dict[str, object]:
    return {"size": file.size, "hashes": {"sha256": file.sha256}}


def _lines(fields: Mapping[str, object]) -> list[str]:
    """Return `key = value` for each field that is not empty."""
    given = {key: value for key, value in fields.items() if value not in (None, "", [])}
    return [f"{key} = {_value(value)}" for key, value in given.items()]


def _value(value: object) -> str:
    """Return a value as TOML. Strings, numbers, booleans and their lists are as in JSON."""
    if isinstance(value, dict):
        return "{ " + ", ".join(_lines(value)) + " }"
    if isinstance(value, datetime):
        return value.isoformat().replace("+00:00", "Z")
    return json.dumps(value, ensure_ascii=False).replace("\x7f", "\\u007f")
