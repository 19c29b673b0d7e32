"""The lines in which the commands of `dpip snapshot` describe a snapshot and its files."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING

from dpip.base.git.sources import is_repository_archive, repository_name
from dpip.base.units import counted, format_size, short_list
from dpip.cli.text import printable
from dpip.features.prefetch import platforms
from dpip.tools.uv_pythons import python_version_in

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from dpip.features.snapshots.snapshot import SnapshotFile
    from dpip.ipfs import CID


def format_cids(root: CID | str, private_root: CID | None) -> str:
    """Return the CIDs by which a user checks a file. Only both together cover all of it."""
    return f"{root}\n{private_root}" if private_root else str(root)


def print_label_of_cids(private_root: CID | None) -> None:
    """Print a label for `format_cids`, on standard error so that scripts read only the CIDs."""
    label = "The CIDs of its public and of its private packages" if private_root else "Its CID"
    sys.stderr.write(f"{label}:\n")


def coverage_of(files: Iterable[SnapshotFile]) -> list[str]:
    """Return a line for each platform that the files are for."""
    lines = platforms.coverage(file.filename for file in files)
    return lines or ["any platform on which the project needs the same packages"]


def print_coverage(lines: list[str]) -> None:
    """Print the result of `coverage_of`."""
    sys.stderr.writelines(f"It covers {printable(line)}\n" for line in lines)


def summary_of(files: Sequence[SnapshotFile]) -> str:
    """Return the number and size of files, such as "3 files, 1.2 MB"."""
    return f"{counted(len(files), 'file')}, {format_size(sum(file.size for file in files))}"


def names_of(files: Iterable[SnapshotFile]) -> str:
    """Return the names of the first few projects of some files."""
    return short_list(sorted({file.project for file in files}))


def mention_pythons(files: Iterable[SnapshotFile]) -> None:
    """Say how to install the Pythons in a snapshot. Left to itself, uv may choose a newer one."""
    versions = {python_version_in(file.filename) for file in files}
    versions.discard("")  # It stands for the files that are no Python.
    if versions:
        command = f"dpip run -- uv python install {' '.join(sorted(versions))}"
        sys.stderr.write(f"It has Python itself, which `{command}` installs\n")


def mention_repositories(files: Iterable[SnapshotFile]) -> None:
    """Say who can install the git dependencies in a snapshot, before it is carried anywhere."""
    if names := _repository_names(files):
        sys.stderr.write(
            "note: git dependencies install only with `dpip install` or `dpip run`, and git 2.31"
            f" or later; a client without dpip cannot get them: {short_list(names)}\n"
        )


def _repository_names(files: Iterable[SnapshotFile]) -> list[str]:
    """Return the names of the git repositories among some files, sorted."""
    archives = (file for file in files if is_repository_archive(file.project, file.filename))
    return sorted({repository_name(archive.project) for archive in archives})
