"""Says what a sync has changed in a project. Pure."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.simple.model import versions_of

if TYPE_CHECKING:
    from collections.abc import Sequence

    from dpip.simple.model import File

NAMED_VERSIONS = 3


def describe_change(name: str, before: Sequence[File], after: Sequence[File]) -> str:
    """Return a line such as "lamp: added 2.0; removed 1.0", or "" if the files are the same."""
    old, new = ({file.filename: file for file in files} for files in (before, after))
    kept = [(old[filename], file) for filename, file in new.items() if filename in old]
    kinds = {
        "added": [file for file in after if file.filename not in old],
        "yanked": [now for then, now in kept if then.yanked is None and now.yanked is not None],
        "unyanked": [now for then, now in kept if then.yanked is not None and now.yanked is None],
        "replaced": [now for then, now in kept if now.sha256 not in {None, then.sha256}],
        "removed": [file for file in before if file.filename not in new],
    }
    parts = [f"{verb} {_named(versions_of(files))}" for verb, files in kinds.items() if files]
    return f"{name}: {'; '.join(parts)}" if parts else ""


def _named(versions: Sequence[str]) -> str:
    if 0 < len(versions) <= NAMED_VERSIONS:
        return ", ".join(versions)
    return f"{len(versions):,} releases" if versions else "files"
