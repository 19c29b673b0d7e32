"""Finds the workspace of a folder as uv does. Tests compare this with the real uv."""

from __future__ import annotations

import glob
import os
from fnmatch import fnmatch
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.files.upwards import upwards
from dpip.tools.files import PROJECT_FILE, Table, array, read_toml, table

if TYPE_CHECKING:
    from collections.abc import Callable


def workspace_root(
    folder: Path, *, top: Path | None = None, read: Callable[[Path], Table] = read_toml
) -> Path | None:
    """Return the root of the workspace that a folder is in. A single project is its own root.

    Args:
        folder: An absolute path. It may have `..`, which the result has not.
        top: The highest folder that may be the root; None for no limit.
        read: Returns the contents of a pyproject.toml. It may raise an error for an invalid one.
    """
    found = filter(os.path.isfile, upwards(Path(os.path.normpath(folder)), PROJECT_FILE))
    if (path := next(found, None)) is None:
        return None
    project, document = path.parent, read(path)
    own = table(document, "tool", "uv")
    if own.get("managed") is False:
        return None
    if "workspace" in own:
        return project
    if "project" not in document:
        return None
    # Only the next pyproject.toml counts. A project inside a member is its own root, even if the
    # workspace lists it.
    above = next(found, None)
    if above is None or (top is not None and not above.is_relative_to(top)):
        return project
    root, workspace = above.parent, table(read(above), "tool", "uv", "workspace")
    members = (os.path.normpath(str(each)) for each in array(workspace, "members"))
    is_listed = any(_matches(project.relative_to(root), pattern) for pattern in members)
    return root if is_listed and not is_excluded(project, root, workspace) else project


def is_excluded(project: Path, root: Path, workspace: Table) -> bool:
    """Return whether `[tool.uv.workspace]` excludes a project. Both paths are absolute."""
    # The name of the root is no pattern, even if it has brackets.
    patterns = (Path(glob.escape(str(root)), str(each)) for each in array(workspace, "exclude"))
    return any(fnmatch(str(project), os.path.normpath(each)) for each in patterns)


def _matches(project: Path, pattern: str) -> bool:
    # Unlike in "exclude", a single star stands for one folder only.
    has_depth = "**" in pattern or len(Path(pattern).parts) == len(project.parts)
    spellings = {pattern, pattern.replace(f"**{os.sep}", "")}
    return has_depth and any(fnmatch(str(project), each) for each in spellings)
