"""A project in a folder, and the uv workspace that it belongs to."""

from __future__ import annotations

import glob
import os
from functools import cached_property, lru_cache
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, Any

from dpip.resolver.formats.pyproject import PROJECT_FILE
from dpip.resolver.names import normalize
from dpip.tools.files import table
from dpip.tools.uv_workspace import is_excluded, workspace_root

if TYPE_CHECKING:
    from collections.abc import Iterator

    from dpip.projects.files import ProjectFiles
    from dpip.resolver.formats.toml_document import TomlDocument
    from dpip.resolver.search.facts import PackageSource

UV = ("tool", "uv")
_WORKSPACE = (*UV, "workspace")
MAX_MATCHES = 100_000
"""The most folders that the patterns for members may search. Through links, `**` hardly ends."""


class ProjectFolder:
    """A folder with its pyproject.toml, which may be missing, or with the metadata of a script.

    All methods raise UsageError for invalid files. No workspace is looked for above `top`.
    `script` is the result of `script_metadata`.
    """

    def __init__(
        self,
        folder: Path,
        files: ProjectFiles,
        *,
        top: Path | None = None,
        script: TomlDocument | None = None,
    ) -> None:
        self.folder = Path(os.path.abspath(folder))  # noqa: PTH100 - `resolve` would follow links
        self.files = files
        self.top = top
        self.is_script = script is not None
        self.document = script or files.document(self.folder / PROJECT_FILE)
        self.inherited_sources: dict[object, list[PackageSource]] = {}
        """A cache of `sources.py`: the sources that the members of this root have in common."""

    @property
    def name(self) -> str:
        """The project's normalized name. As in a `Requirement`, "" is a name not known yet."""
        get = self.document.get
        return normalize(get(str, "project", "name") or get(str, "tool", "poetry", "name"))

    @property
    def version(self) -> str:
        """The version in pyproject.toml. As in a `SourceTree`, "" leaves it to a build."""
        find = self.document.find
        return str(find("project", "version") or find("tool", "poetry", "version") or "")

    @property
    def sourced_names(self) -> list[str]:
        """The names in `[tool.uv.sources]`, as they are written."""
        return list(table(self.document.data, *UV, "sources"))

    @property
    def is_virtual(self) -> bool:
        """Whether only the project's dependencies are installed, and not the project itself."""
        return self.document.find(*UV, "package") is False

    @property
    def is_managed(self) -> bool:
        """Whether uv locks the project. An unmanaged project is no member of a workspace."""
        return self.document.find(*UV, "managed") is not False

    @cached_property
    def root(self) -> ProjectFolder:
        """The root of the project's workspace, or the project itself if it belongs to none."""
        if self.is_script or not self.document.data:
            return self

        def read(path: Path) -> dict[str, Any]:
            # A project above the clone is none of its business, and so no error either.
            return self.files.document(path).data if self.files.may_read(path) else {}

        root = workspace_root(self.folder, top=self.top, read=read)
        return self if root is None or root == self.folder else _shared(root, self.files, self.top)

    @cached_property
    def member_folders(self) -> list[Path]:
        """The folders of the workspace, if this project is its root; else an empty list."""
        if self.document.find(*_WORKSPACE) is None:
            return []
        workspace = self.document.get(dict, *_WORKSPACE)
        self.document.get(list, *_WORKSPACE, "exclude")  # Raises an error for another type.
        return [self.folder] + [
            folder
            for folder in self._matches()
            if not is_excluded(folder, self.folder, workspace)
            and os.path.isfile(folder / PROJECT_FILE)  # noqa: PTH113 - a folder may be unreadable
        ]

    def _matches(self) -> Iterator[Path]:
        remaining = MAX_MATCHES
        # By the first parts of a pattern, so that `**/api` and `**/cli` search the tree once.
        found: dict[tuple[str, ...], list[str]] = {(): [str(self.folder)]}
        for keys, pattern in self.document.items(str, *_WORKSPACE, "members"):
            if "**" in pattern and (".." in pattern or Path(pattern).anchor):
                raise self.document.error(keys, "a pattern with ** must stay inside the workspace")
            parts = Path(os.path.normpath(pattern)).parts
            if parts[-1:] == ("**",):
                parts += ("*",)  # For uv, `libs/**` does not match `libs` itself.
            # One part at a time, so that the limit also counts the folders that are searched in
            # vain. With two links to ".", `**/name` would search a trillion and match none.
            for depth, part in enumerate(parts):
                if parts[: depth + 1] in found:
                    continue
                parents = found[parts[:depth]]
                folders = list(islice(_folders_in(parents, part), remaining + 1))
                found[parts[: depth + 1]] = folders
                # A search that finds nothing counts a little, or many patterns would take hours.
                remaining -= len(folders) + len(parents) // 20
                if remaining < 0:
                    # A member that was left out would be looked for on the index.
                    problem = f"the patterns for members lead to more than {MAX_MATCHES:,} folders"
                    raise self.document.error(keys, problem)
            yield from (Path(os.path.normpath(folder)) for folder in found[parts])

    @cached_property
    def members(self) -> dict[str, ProjectFolder]:
        """The projects of the workspace whose root this is, by name."""
        members: dict[str, ProjectFolder] = {}
        for folder in self.member_folders:
            member = ProjectFolder(folder, self.files, top=self.top)
            if not (member.name and member.is_managed):
                continue
            other = members.setdefault(member.name, member)
            if other.folder != member.folder:
                both = f"{other.folder} and {member.folder} are both named {member.name}"
                raise self.document.error((*_WORKSPACE, "members"), both)
        return members


@lru_cache(maxsize=64)
def _shared(folder: Path, files: ProjectFiles, top: Path | None) -> ProjectFolder:
    """Return one object for a folder, so that the members of a workspace are listed once."""
    return ProjectFolder(folder, files, top=top)


def _folders_in(parents: list[str], part: str) -> Iterator[str]:
    """Yield the folders that one part of a pattern, such as `*` or `**`, matches in the parents."""
    for parent in parents:
        # Unlike `Path.glob`, this takes "..". As for uv, `*` matches hidden folders too.
        # The slash at the end leaves files out.
        pattern = os.path.join(glob.escape(parent), part, "")  # noqa: PTH118
        yield from glob.iglob(pattern, recursive=True, include_hidden=True)  # noqa: PTH207
