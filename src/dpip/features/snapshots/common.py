"""What the commands of `dpip snapshot` share: how they name a snapshot, and describe its files."""

from __future__ import annotations

import contextlib
import sys
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.errors import UsageError
from dpip.base.git.sources import is_repository_archive, repository_name
from dpip.base.units import counted, format_size, short_list
from dpip.cli.text import printable
from dpip.features.prefetch import platforms
from dpip.features.published.indexes import Subscription
from dpip.features.snapshots.importing import roots_of
from dpip.store.archives.content_store import with_file_errors
from dpip.tools.uv_pythons import python_version_in

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from dpip.features.snapshots.snapshot import SnapshotFile
    from dpip.ipfs import CID


class PrivateInSnapshot(UsageError):
    """A snapshot has private packages, and `--include-private` is not given."""

    slug = "private-in-snapshot"


def is_file(snapshot: str) -> bool:
    """Return whether an argument names a file, even one that is missing, and no CID.

    Raises UsageError for a pipe or a device: a snapshot is not read in order.
    """
    path = Path(snapshot)
    if path.exists() and not (path.is_file() or path.is_dir()):
        raise UsageError(
            f"{snapshot} is not a regular file", hint="save the snapshot to a file, and name that"
        )
    return path.is_file() or (snapshot.endswith(".car") and "@" not in snapshot)


def named_snapshot(snapshot: str) -> Subscription:
    """Return the snapshot that an argument names; of a file, only the header is read."""
    if is_file(snapshot):
        if not Path(snapshot).exists():
            raise UsageError(
                f"there is no file {snapshot}",
                hint="give the path of the file, or its CID from `dpip snapshot list`",
            )
        with with_file_errors():
            return Subscription("", root=str(roots_of(Path(snapshot))[0]))
    with contextlib.suppress(UsageError):
        if (subscription := Subscription.parse(snapshot)).root:
            return subscription
    raise UsageError(
        f"{snapshot[:200]!r} is neither a file nor the CID of a snapshot",
        hint="see `dpip snapshot list`; an index with a name is followed by `dpip index use`",
    )


def format_cids(root: CID | str, private_root: CID | None) -> str:
    """Return what the user of a file compares with its maker. Only both CIDs cover all of it."""
    return f"{root}\n{private_root}" if private_root else str(root)


def print_label_of_cids(private_root: CID | None) -> None:
    """Say what the lines of `format_cids` are. Scripts read those, so this is not among them."""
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
    """Return the first few projects of files."""
    return short_list(sorted({file.project for file in files}))


def mention_pythons(files: Iterable[SnapshotFile]) -> None:
    """Say how to install the Pythons in a snapshot. Left to itself, uv may choose a newer one."""
    if versions := sorted({python_version_in(file.filename) for file in files} - {""}):
        command = f"dpip run -- uv python install {' '.join(versions)}"
        sys.stderr.write(f"It has Python itself, which `{command}` installs\n")


def mention_repositories(files: Iterable[SnapshotFile]) -> None:
    """Say who can install the git dependencies in a snapshot, before it is carried anywhere."""
    stored = {x.project for x in files if is_repository_archive(x.project, x.filename)}
    if names := sorted({repository_name(each) for each in stored}):
        sys.stderr.write(
            "note: git dependencies install only with `dpip install` or `dpip run`, and git 2.31"
            f" or later; a client without dpip cannot get them: {short_list(names)}\n"
        )
