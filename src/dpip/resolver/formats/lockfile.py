"""Writes solutions as requirements.txt and JSON. `earlier_lock.py` reads them again.

`pylock.py` writes pylock.toml. The output is sorted and contains no times, and after `portable.py`
no paths of this machine. So the same solution gives the same bytes. requirements.txt looks as
`uv pip compile` and `pip-compile` write it: hashes on request, and comments that say what requires
a package.
"""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

from dpip.base.packages.requirement_lines import format_line
from dpip.resolver.formats.portable import requested_revision, requirement_text
from dpip.resolver.places import RequirementPlace

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable

    from dpip.resolver.places import Origin
    from dpip.resolver.search.facts import CandidateFile
    from dpip.resolver.search.request import UserRequirement
    from dpip.resolver.search.result import Pin, Solution

REVISION_COMMENT = "    # revision "
"""Begins the comment with a commit's branch or tag, so that the next resolve keeps the commit."""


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
    constraint_files: dict[str, set[str]] = {}
    for constraint in constraints:
        files = constraint_files.setdefault(constraint.requirement.name, set())
        files |= _options_for([constraint.origin], "-c")
    settings = {
        wanted.requirement.url or wanted.requirement.name: wanted.config_settings
        for wanted in given
        if wanted.config_settings
    }
    lines = []
    for pin in solution.pins:
        own_settings = settings.get(pin.url or pin.name, ())
        lines.append(_line(pin, own_settings, exact, hashes=hashes, extras=extras))
        if annotate:
            lines += _revision_comment(pin)
            lines += _via_comment(pin, constraint_files.get(pin.name, set()))
    return "".join(lines)


def _line(
    pin: Pin,
    settings: Collection[str],
    exact: Collection[tuple[str, str]],
    *,
    hashes: bool,
    extras: bool,
) -> str:
    """Return the requirement of a pin, with its options. `settings` are its --config-settings."""
    operator = "===" if (pin.name, pin.version) in exact else "=="
    name = f"{pin.name}[{','.join(pin.extras)}]" if extras and pin.extras else pin.name
    pinned = f"{name}{operator}{pin.version}"
    if pin.url:
        pinned = requirement_text(pin, pin.extras if extras else ())
    options = [("--config-settings", setting) for setting in settings]
    users_text = " ".join([pin.written, *settings])
    if hashes:
        options += [("--hash", f"sha256:{digest}") for digest in hashes_of(pin)]
    line = format_line(
        pinned, options, marker=pin.marker, editable=pin.editable, written_by_user=users_text
    )
    return f"{line}\n"


def _revision_comment(pin: Pin) -> list[str]:
    """Return the line that names the branch or tag of a pinned commit, if it was asked for one."""
    revision = requested_revision(pin)
    commit = pin.file.filename  # A repository has its commit in place of a file's name.
    if revision is None or revision == commit:
        return []
    return [_comment_line(REVISION_COMMENT.lstrip(" #") + revision)]


def _via_comment(pin: Pin, constraint_files: set[str]) -> list[str]:
    """Return the lines that name the files and projects which require or limit a pin."""
    files = _options_for(pin.origins, "-r") | constraint_files
    sources = [*sorted(files), *sorted(pin.required_by - {pin.name})]
    if len(sources) > 1:
        return [_comment_line("via"), *(_comment_line(f"  {source}") for source in sources)]
    return [_comment_line(f"via {source}") for source in sources]


def _comment_line(comment: str) -> str:
    return f"    {format_line(comment=comment)}\n"


def _options_for(origins: Iterable[Origin], option: str) -> set[str]:
    """Return how a command line names the origins that are files, such as `-r base.txt`."""
    return {
        f"--group {place.file}:{place.group}" if place.group else f"{option} {place.file}"
        for place in origins
        if isinstance(place, RequirementPlace)
    }


def hashes_of(pin: Pin) -> list[str]:
    """Return the SHA-256 of all files of a pin, sorted so that each machine writes the same."""
    return sorted({*pin.kept_hashes, *(file.sha256 for file in pin.files if file.sha256)})


def as_json(solution: Solution, *, all_files: bool = False) -> str:
    """Return the solution as a JSON object. `version` is that of the format.

    Fields may only be added, and docs/reference/resolve-json.md describes each.

    `portable` must have prepared the solution for writing. With `all_files`, each package lists all
    its files, besides the one to install.
    """
    packages = [_package_json(pin, all_files=all_files) for pin in solution.pins]
    body: dict[str, Any] = {"version": 1, "packages": packages}
    if solution.environments:
        body["environments"] = list(solution.environments)
    return json.dumps(body, indent=2) + "\n"


def _package_json(pin: Pin, *, all_files: bool) -> dict[str, Any]:
    """Return the JSON object of a pin. It lacks the optional fields that are empty."""
    entry: dict[str, Any] = {"name": pin.name, "version": pin.version, **_file_json(pin.file)}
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
    entry["wanted_by"] = sorted({*pin.required_by, *map(str, pin.origins)})
    if all_files:
        entry["files"] = [_file_json(file) for file in pin.files]
    return entry


def _file_json(file: CandidateFile) -> dict[str, Any]:
    """Return the JSON fields of a file, without those that are unknown."""
    fields = {
        "filename": file.filename,
        "url": file.url,
        "sha256": file.sha256,
        "size": file.size,
        "metadata_sha256": file.metadata_sha256,
    }
    return {key: value for key, value in fields.items() if value not in {None, ""}}
