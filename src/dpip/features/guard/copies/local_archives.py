"""Refuses a blocked archive on the user's disk before it is installed. The node never sends it.

pip's process cannot import dpip, so its hook (`features/install/running_pip/pip_hooks.py`) runs
this module as a program: `HOME REFUSAL ARCHIVE...`. It writes its error to the file REFUSAL.
"""

from __future__ import annotations

import os
import re
import sys
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.http.urls import has_path, path_of
from dpip.client.node import queries
from dpip.features.guard.copies.copies import Fault, NodeJudge, archive_copy, url_copy
from dpip.features.guard.rules import PackageBlocked, short_line
from dpip.simple.names import normalize, project_from_filename
from dpip.tools.calls import calls_in
from dpip.tools.files import PROJECT_FILE, nearest

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from dpip.client.command.command_files import ToolCommand
    from dpip.features.guard.copies.copies import Judgement
    from dpip.ipc.admin import Admin
    from dpip.tools.calls import Call

_INSTALLS = frozenset({"install", "add", "sync", "run", "pip install", "pip sync", "tool install"})
_PATH_IN_TOML = r"""(?m)^[^#\n]{0,500}?\bpath *= *["']([^"'\n]+)["']"""
_FILE_URL = r"""(?m)^[^#\n]{0,500}?(file:/[^\s"'#;]+) *(?:["'#]|$)"""


def refuse_blocked(admin: Admin, paths: Iterable[Path]) -> None:
    """Raise PackageBlocked if one of some paths is a blocked archive, and the node's errors."""
    for blocked in _blocked(admin, paths):
        raise _refusal_of(blocked)


def refuse_blocked_urls(admin: Admin, files: Iterable[tuple[str, str]]) -> None:
    """Do the same for URLs with their SHA-256 or "", whose files may be local or in a cache."""
    files = list(files)
    refuse_blocked(admin, _local_files(url for url, _ in files))
    copies = [url_copy(url, sha256) for url, sha256 in files if url.startswith("http")]
    for judgement in NodeJudge(admin).forbidden([copy for copy in copies if copy.project]):
        if judgement.fault is Fault.BLOCKED:
            raise PackageBlocked(judgement.message, hint="require another release")


def refuse_named(admin: Admin, command: ToolCommand) -> None:
    """Do the same for the archives that an install names, also in its files."""
    for call in calls_in(command.argv):
        if call.is_certain and call.is_alone and call.subcommand in _INSTALLS:
            paths = (command.folder / path for path in _named_paths(call, command))
            refuse_blocked(admin, [path for path in paths if project_from_filename(path.name)])
            for choice in _choices_without_index(call, command):
                if len(blocked := _blocked(admin, choice)) == len(choice):
                    raise _refusal_of(blocked[0])


def _blocked(admin: Admin, paths: Iterable[Path]) -> list[Judgement]:
    # Unlike `Path.is_file`, `os.path.isfile` accepts an argument that is too long for a path.
    copies = [archive_copy(path.absolute()) for path in filter(os.path.isfile, paths)]
    return [each for each in NodeJudge(admin).forbidden(copies) if each.fault is Fault.BLOCKED]


def _refusal_of(blocked: Judgement) -> PackageBlocked:
    return refusal(f"{blocked.message}; its file is in {short_line(blocked.copy.place)}")


def refusal(message: str) -> PackageBlocked:
    """Return the error for a blocked archive."""
    hint = "require another release, or delete that file; `dpip rules` lists the blocks"
    return PackageBlocked(message, hint=hint)


def _local_files(urls: Iterable[str]) -> list[Path]:
    """Return the paths of those URLs that name local files. The tool judges all others."""
    local = (url for url in urls if url.startswith("file:") and has_path(url))
    return [path_of(url) for url in local]


def _named_paths(call: Call, command: ToolCommand) -> Iterator[Path]:
    """Yield the paths that an install names. A requirement with a marker may not be needed."""
    for operand in call.operands:
        yield Path(operand)
        yield from _local_files(re.findall(_FILE_URL, operand))
    for entry in command.files.requirements:
        if not entry.requirement.marker:
            yield from _local_files([entry.requirement.url])
    for lock in command.files.locks:
        yield from _paths_in(lock.text, command.project)
    # `uv add` may be about to replace the file.
    if command.uses_project and call.subcommand != "add" and not call.has("no-sync"):
        # Otherwise uv may be about to update its lock file.
        name = "uv.lock" if call.has("frozen", "locked") else PROJECT_FILE
        if path := nearest(name, command.project):
            yield from _paths_in(command.project_text(name), path.parent)


def _paths_in(text: str, folder: Path) -> Iterator[Path]:
    """Yield the paths in a project or a lock file, which would take long to parse."""
    if re.search("path *=", text):
        yield from (folder / path for path in re.findall(_PATH_IN_TOML, text))
    if "file:/" in text:
        yield from _local_files(re.findall(_FILE_URL, text))


def _choices_without_index(call: Call, command: ToolCommand) -> Iterable[list[Path]]:
    """Return for each required project the archives in `--find-links`, if it has no others."""
    files = command.files
    if not (call.has("no-index") or any(re.search("(?m)^--no-index", x) for x in files.texts)):
        return ()
    names = {each.requirement.name for each in files.requirements if not each.requirement.marker}
    names.update(normalize(re.split(r"[^\w.-]", operand)[0]) for operand in call.operands)
    choices: dict[str, list[Path]] = {}
    for link in (*files.find_links, *call.values("find-links")):
        if link.startswith("http") or not has_path(link):
            return ()
        folder = path_of(link) if link.startswith("file:") else command.folder / link
        for path in folder.glob("*"):
            if (project := project_from_filename(path.name)) and project in names:
                choices.setdefault(project, []).append(path)
    return choices.values()


if __name__ == "__main__":
    home, refusal_file, *archives = map(Path, sys.argv[1:])
    try:
        refuse_blocked(queries.admin(home), archives)
    except PackageBlocked as error:
        refusal_file.write_text(error.message, "utf-8", "replace")
