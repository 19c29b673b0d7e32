"""Writes pylock.toml (PEP 751), without a TOML library because the format is small.

Each package has all files of its version, so that installers find one for any platform. Those of a
universal solution also have markers.
"""

from __future__ import annotations

import json
from datetime import UTC, datetime
from typing import TYPE_CHECKING

from dpip.base.http.urls import path_of
from dpip.resolver.formats.portable import requested_revision
from dpip.resolver.locations import fragment, split_revision

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from dpip.resolver.search.facts import CandidateFile
    from dpip.resolver.search.result import Pin, Solution

CREATED_BY = "dpip"


def render(solution: Solution, *, requires_python: str = "") -> str:
    """Return a `portable` solution, whose files all have a SHA-256, as the text of pylock.toml."""
    lines = ['lock-version = "1.0"']
    if solution.environments:
        lines.append(f"environments = {_value(list(solution.environments))}")
    if requires_python:
        lines.append(f"requires-python = {_value(requires_python)}")
    lines.append(f"created-by = {_value(CREATED_BY)}")
    if not solution.pins:
        lines.append("packages = []")
    for pin in solution.pins:
        lines += ["", "[[packages]]", *_package(pin)]
    return "\n".join(lines) + "\n"


def _package(pin: Pin) -> Iterator[str]:
    yield f"name = {_value(pin.name)}"
    if not pin.url or pin.file.sha256:
        yield f"version = {_value(pin.version)}"
    if pin.marker:
        yield f"marker = {_value(pin.marker)}"
    if pin.record.requires_python:
        yield f"requires-python = {_value(pin.record.requires_python)}"
    if pin.url:
        yield from _direct(pin)
        return
    if pin.file.index:
        yield f"index = {_value(pin.file.index.rstrip('/') + '/')}"
    files = sorted(pin.files, key=lambda file: file.filename)
    sdist = next((file for file in files if file.kind == "sdist"), None)
    if sdist is not None:
        yield f"sdist = {_inline(_file(sdist))}"
    wheels = [file for file in files if file.kind == "wheel"]
    if wheels:
        yield "wheels = ["
        yield from (f"    {_inline(_file(file))}," for file in wheels)
        yield "]"


def _direct(pin: Pin) -> Iterator[str]:
    location = pin.file.url.partition("#")[0]
    found = fragment(pin.url).get("subdirectory")
    subdirectory = {"subdirectory": found} if found else {}
    if pin.url.startswith("git+"):
        vcs = {"type": "git", "url": split_revision(location)[0]}
        if revision := requested_revision(pin):
            vcs["requested-revision"] = revision
        yield f"vcs = {_inline(vcs | {'commit-id': pin.file.filename} | subdirectory)}"
    elif pin.file.sha256 is None:
        more = {"editable": True} if pin.editable else {}
        yield f"directory = {_inline({**_location(location), **more, **subdirectory})}"
    else:
        archive = _location(location) | _size(pin.file)
        archive["hashes"] = {"sha256": pin.file.sha256}
        yield f"archive = {_inline(archive | subdirectory)}"


def _location(location: str) -> dict[str, object]:
    if location.startswith("file:"):
        return {"path": path_of(location).as_posix()}
    return {"url" if "://" in location or location.startswith("$") else "path": location}


def _file(file: CandidateFile) -> dict[str, object]:
    fields: dict[str, object] = {"name": file.filename}
    if file.upload_time is not None:
        fields["upload-time"] = datetime.fromtimestamp(file.upload_time, UTC)
    fields |= _location(file.url) | _size(file)
    fields["hashes"] = {"sha256": file.sha256}
    return fields


def _size(file: CandidateFile) -> dict[str, object]:
    return {} if file.size is None else {"size": file.size}


def _inline(fields: Mapping[str, object]) -> str:
    return "{ " + ", ".join(f"{key} = {_value(value)}" for key, value in fields.items()) + " }"


def _value(value: object) -> str:
    """Return a value as TOML. Strings, numbers, booleans and their lists are as in JSON."""
    if isinstance(value, dict):
        return _inline(value)
    if isinstance(value, datetime):
        return value.isoformat().replace("+00:00", "Z")
    return json.dumps(value, ensure_ascii=False).replace("\x7f", "\\u007f")
