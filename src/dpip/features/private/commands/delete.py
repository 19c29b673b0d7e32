"""`dpip private delete`: delete uploaded files by name, pattern, version or age."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import TYPE_CHECKING

from dpip.base.errors import UsageError
from dpip.base.units import counted, format_size
from dpip.cli.output import Progress, print_result
from dpip.cli.streams import print_summary
from dpip.cli.text import printable
from dpip.client.node import changes
from dpip.features.private.changes import delete_files, release_uploads
from dpip.features.private.packages import NoSuchFile, PrivatePackages
from dpip.features.private.selection import (
    UploadedFile,
    has_wildcard,
    installers_choices,
    named_by,
    narrowed,
)
from dpip.simple.names import normalize
from dpip.store.databases import Databases

if TYPE_CHECKING:
    import argparse
    from pathlib import Path

    from dpip.settings import Settings


def run(loaded: Settings, args: argparse.Namespace) -> int:
    """Delete the files, or list them; returns the exit code. Raises NoSuchFile and UsageError."""
    home = loaded.home
    with Databases(home) as databases:
        private = PrivatePackages(databases.state)
        # "Deleted 0 files" would read as if the team had no such files.
        if databases.state.has_team() and not private.has_files():
            raise NoSuchFile("this machine has no private files of its own")
        # Blocks matter only for the releases that are to be spared.
        blocked = set()
        if args.keep or args.older_than:
            projects = _projects(private, args.patterns)
            blocked = args.command_table.blocked_uploads(loaded, databases, projects)
        chosen = _choose(_Uploads(private, blocked), args)
    names = [file.filename for file in chosen]
    if not args.dry_run:
        _delete(home, names)
    if set(names) == set(args.patterns) and not (args.dry_run or args.json):
        print_summary(f"Deleted {', '.join(names)}")  # The user knows which files those are.
        return 0
    size = sum(file.size for file in chosen)
    verb = "Would delete" if args.dry_run else "Deleted"
    print_result(
        {"files": names, "bytes": size, "dry_run": args.dry_run},
        *map(printable, names),
        f"{verb} {counted(len(names), 'file')}, {format_size(size)}",
        as_json=args.json,
    )
    return 0


def _projects(private: PrivatePackages, patterns: list[str]) -> set[str]:
    """Return the projects whose files the arguments can name. The empty set stands for all."""
    if any(map(has_wildcard, patterns)):
        return set()
    return {name for pattern in patterns for name in _projects_named_by(private, pattern)}


def _projects_named_by(private: PrivatePackages, pattern: str) -> tuple[str, str]:
    """Return the project if the argument is a name or a release, and that if it is a file."""
    return normalize(pattern.partition("==")[0].strip()), private.project_with(pattern)


def _delete(home: Path, names: list[str]) -> None:
    with Progress("deleting") as progress:
        progress.show(len(names), 0)
        # Even without names: see `client/node/changes.py`.
        deletion = changes.change(home, delete_files, filenames=names, user=changes.user_name())
        done = deletion["released"]
        while done < len(names):
            progress.show(len(names), done)
            done += changes.change(home, release_uploads, filenames=names[done:])


class _Uploads:
    """Finds uploads, and reads those of a project only once, and only if it is asked for."""

    def __init__(self, private: PrivatePackages, blocked: set[str]) -> None:
        self._private = private
        self._blocked = blocked
        self._by_project: dict[str | None, dict[str, UploadedFile]] = {}

    def of(self, project: str | None) -> dict[str, UploadedFile]:
        """Return the files of a normalized project by name; for None, those of all."""
        if project not in self._by_project:
            self._by_project[project] = {
                file.filename: file._replace(is_blocked=file.filename in self._blocked)
                for file in self._private.files(project)
            }
        return self._by_project[project]

    def named_by(self, pattern: str) -> list[UploadedFile]:
        """Return the files that an argument names. Raises UsageError."""
        if has_wildcard(pattern):
            return named_by(pattern, self.of(None).values())
        of_name, of_file = _projects_named_by(self._private, pattern)
        candidates = {*self.of(of_name).values()}
        if file := self.of(of_file).get(pattern):
            candidates.add(file)
        return named_by(pattern, candidates)


def _choose(uploads: _Uploads, args: argparse.Namespace) -> list[UploadedFile]:
    if args.keep is not None and args.keep < 0:
        raise UsageError("--keep takes a number of releases, such as 5")
    has_condition = (args.version, args.older_than, args.keep) != (None, None, None)
    named: set[UploadedFile] = set()
    for pattern in args.patterns:
        matches = uploads.named_by(pattern)
        # A nightly job must not fail because there is nothing left to delete.
        if not matches and not (has_condition and "*" in pattern):
            message = f"private file or project {pattern!r} not found"
            raise NoSuchFile(message, hint="see `dpip private list`")
        named.update(matches)
    filenames = {file.filename for file in named}
    projects = {file.project for file in named}
    files = [file for project in projects for file in uploads.of(project).values()]
    emptied = projects - {f.project for f in files if f not in named}
    is_explicit = filenames <= set(args.patterns) or all("==" in each for each in args.patterns)
    if emptied and not (has_condition or args.dry_run or is_explicit):
        raise UsageError(
            f"this would delete every release of {min(emptied)}",
            hint="choose some with --version, keep some with --keep N, or confirm it with --keep 0",
        )
    before = args.older_than and datetime.now(UTC) - args.older_than
    chosen = narrowed(
        sorted(named), versions=args.version or (), before=before, keep=args.keep or 0
    )
    # The current release of a stable project grows old too.
    if before and args.keep is None and not args.dry_run:
        current = installers_choices(files)
        for file in chosen:
            if (file.project, file.release) in current:
                when = " once it is unblocked" if file.is_blocked else ""
                raise UsageError(
                    f"this would delete {file.project}=={file.version},"
                    f" which installers choose{when}",
                    hint="spare it with --keep 1, or confirm it with --keep 0",
                )
    return chosen
