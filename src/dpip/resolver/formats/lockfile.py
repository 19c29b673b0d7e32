"""Writes solutions as requirements.txt and JSON. `earlier_lock.py` reads them again.

`pylock.py` writes pylock.toml. The output is sorted and contains no times, and after `portable.py`
no paths of this machine. So the same solution gives the same bytes. requirements.txt looks as
`uv pip compile` and `pip-compile` write it: hashes on request, and comments that say what requires
a package.
"""

from __future__ import annotations

import json
import re
from typing import TYPE_CHECKING, Any

from dpip.base.packages.requirement_lines import format_line
from dpip.resolver.formats.portable import requested_revision, requirement_text

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable

    from dpip.resolver.search.facts import CandidateFile
    from dpip.resolver.search.request import UserRequirement
    from dpip.resolver.search.result import Pin, Solution

REVISION_COMMENT = "    # revision "
"""Says which branch or tag a commit is from, so that the next resolve can keep the commit."""


def requirements(
    solution: Solution,
    *,
    hashes: bool = False,
    extras: bool = False,
    annotate: bool = True,
    constraints: Iterable[UserRequirement] = (),
    given: Iterable[UserRequirement] = (),
    exact: Collection[tuple[str, str]] = (),
) -> str:
    """Return `name==version` lines, each followed by a comment with what requires or limits it.

    Args:
        solution: A solution that `portable` has prepared for writing.
        hashes: Whether to add `--hash` options.
        extras: Whether names have the extras that are asked of them, as in `lamp[big]==1.0`.
        annotate: Whether to write the comments.
        constraints: The user's constraints, whose files the comments name.
        given: The user's requirements, whose `--config-settings` are kept.
        exact: The names and versions to write with `===`. `==2.0` also matches 2.0+cpu (PEP 440).
    """
    limits: dict[str, set[str]] = {}
    for each in constraints:
        limits.setdefault(each.requirement.name, set()).add(_option(each.origin, "-c"))
    settings = {
        each.requirement.url or each.requirement.name: each.config_settings
        for each in given
        if each.config_settings
    }
    return "".join(
        _line(pin, settings.get(pin.url or pin.name, ()), exact, hashes=hashes, extras=extras)
        + (_revision(pin) + _comment(pin, limits.get(pin.name, set())) if annotate else "")
        for pin in solution.pins
    )


def _line(
    pin: Pin,
    settings: Iterable[str],
    exact: Collection[tuple[str, str]],
    *,
    hashes: bool,
    extras: bool,
) -> str:
    operator = "===" if (pin.name, pin.version) in exact else "=="
    pinned = requirement_text(pin) if pin.url else f"{pin.name}{operator}{pin.version}"
    if extras and pin.extras:
        pinned = _with_extras(pinned, pin)
    options = [("--config-settings", each) for each in settings]
    own = " ".join([pin.written, *(value for _, value in options)])
    options += [("--hash", f"sha256:{digest}") for digest in hashes_of(pin)] if hashes else []
    line = format_line(
        pinned, options, marker=pin.marker, editable=pin.editable, written_by_user=own
    )
    return f"{line}\n"


def _with_extras(pinned: str, pin: Pin) -> str:
    extras = f"[{','.join(pin.extras)}]"
    if pinned.startswith((f"{pin.name}==", f"{pin.name} @ ")):
        return pin.name + extras + pinned.removeprefix(pin.name)
    if ":" in pinned or "#" in pinned:
        return pinned  # At the end of a URL, they would be a part of it.
    return pinned + extras


def _revision(pin: Pin) -> str:
    revision = requested_revision(pin)
    if revision in {"", pin.file.filename}:
        return ""
    return _indented(REVISION_COMMENT.lstrip(" #") + revision)


def _indented(comment: str) -> str:
    return f"    {format_line(comment=comment)}\n"


def _comment(pin: Pin, limits: set[str]) -> str:
    """Return the comment of a pin. What only the command line requires has none."""
    files = {_option(each, "-r") for each in pin.wanted_by} | limits
    projects = {each for each in pin.wanted_by if " " not in each}
    sources = [*sorted(files - {""}), *sorted(projects - {pin.name})]
    if len(sources) > 1:
        return _indented("via") + "".join(_indented(f"  {each}") for each in sources)
    return _indented(f"via {sources[0]}") if sources else ""


def _option(origin: str, option: str) -> str:
    """Return the option that names a file, from an origin such as "FILE, line 3"; else ""."""
    match = re.fullmatch(r"(.+?), (?:line \d+|dependencies)(?:, group (.+))?", origin)
    if match is None:
        return ""
    return f"--group {match[1]}:{match[2]}" if match[2] else f"{option} {match[1]}"


def hashes_of(pin: Pin) -> list[str]:
    """Return the SHA-256 of all files of a pin, sorted: their order depends on this machine."""
    return sorted({*pin.kept_hashes, *(file.sha256 for file in pin.files if file.sha256)})


def as_json(solution: Solution, *, all_files: bool = False) -> str:
    """Return the solution as a JSON object. `version` is that of the format.

    Fields may only be added, and docs/reference/resolve-json.md describes each.

    `portable` must have prepared the solution for writing. With `all_files`, each package lists all
    its files, besides the one to install.
    """
    packages = [_package(pin, all_files=all_files) for pin in solution.pins]
    body: dict[str, Any] = {"version": 1, "packages": packages}
    if solution.environments:
        body["environments"] = list(solution.environments)
    return json.dumps(body, indent=2) + "\n"


def _package(pin: Pin, *, all_files: bool) -> dict[str, Any]:
    entry: dict[str, Any] = {"name": pin.name, "version": pin.version, **_file(pin.file)}
    optional = {
        "marker": pin.marker,
        "extras": list(pin.extras),
        "requires_python": pin.record.requires_python,
        "direct": bool(pin.url),
        "editable": pin.editable,
        "index": pin.file.index,
    }
    entry |= {key: value for key, value in optional.items() if value}
    entry["requires"] = list(pin.requires)
    entry["wanted_by"] = list(pin.wanted_by)
    if all_files:
        entry["files"] = [_file(file) for file in pin.files]
    return entry


def _file(file: CandidateFile) -> dict[str, Any]:
    fields = {
        "filename": file.filename,
        "url": file.url,
        "sha256": file.sha256,
        "size": file.size,
        "metadata_sha256": file.metadata_sha256,
    }
    return {key: value for key, value in fields.items() if value not in {None, ""}}
