"""A project as one value, whose parts are read when they are first used."""

from __future__ import annotations

import os
import re
from contextlib import suppress
from functools import cached_property
from typing import TYPE_CHECKING, Any, NamedTuple

from dpip.base.errors import UsageError
from dpip.base.packages.requires_python import RequiresPython
from dpip.projects.files import ProjectFiles
from dpip.projects.inputs import IgnoredSetting, ProjectInputs
from dpip.projects.keys import EXTRA_BUILD_REQUIRES, RELEASE_AGE, WITHOUT_FURTHER_FILES
from dpip.projects.lookup import PROJECT_TOOLS, WITH_PYPROJECT, check_tool_is_certain, project_tool
from dpip.projects.model import only_guides_resolving
from dpip.projects.pip import PIP_PROJECTS, indexes_of_pip
from dpip.projects.pip_settings import with_pip_settings
from dpip.projects.poetry import poetry_dependencies
from dpip.projects.reader import is_project
from dpip.projects.selection import Choice, choose
from dpip.projects.settings import apply_settings
from dpip.projects.setuptools_files import DynamicProject
from dpip.projects.uv import UV_PROJECTS, check_no_skipped_index, metadata_of, script_of
from dpip.projects.without_builds import read_everything, working_directory
from dpip.projects.workspace import ProjectFolder
from dpip.resolver.formats.read_locks import Lock
from dpip.resolver.formats.read_locks import read as read_lock
from dpip.resolver.formats.toml_document import BadProject
from dpip.simple.names import normalize
from dpip.tools import is_lock
from dpip.tools.files import (
    PROJECT_FILE,
    Table,
    read_toml,
    table,
    why_not_understood,
)
from dpip.tools.uv_workspace import workspace_root

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence
    from pathlib import Path

    from dpip.projects.model import (
        Indexes,
        PartSelection,
        ProjectTool,
    )
    from dpip.resolver.markers.environment import Target
    from dpip.tools import Tool


_NAME = r"\s*([\w.-]+)\s*(?:\[.*?\])?\s*(@)?"


class NotUnderstood(NamedTuple):
    """What dpip has read and does not obey, each as a sentence that names the place."""

    deciding: list[str]
    """The tool may choose other files because of these."""
    others: list[str]
    """Unknown keys, and others with which the tool may ask for further files."""
    for_builds: list[str]
    """Beside a lock file: those that matter only if the tool has to build a dependency."""


class UserProject:
    """A lock file, a project file, a requirements file or a script, as its tool reads it.

    No code of the project runs, and no variable in its files is expanded. All parts raise
    UsageError for a file that is invalid or out of bounds.

    Args:
        path: The file.
        files: Opens files, within its limits on their size and place.
        environ: The variables, which have settings of tools.
        target: The Python and the platform to install for; None for all environments.
        pip: The result of `read_pip_settings`, if the tool obeys those.
        members: For the lock file of a workspace, the names of the wanted members; default: all.
        selection: The wanted groups, extras and members; None for everything.
    """

    def __init__(
        self,
        path: Path,
        files: ProjectFiles | None = None,
        environ: Mapping[str, str] = os.environ,
        *,
        target: Target | None = None,
        pip: ProjectInputs | None = None,
        members: Sequence[str] = (),
        selection: PartSelection | None = None,
    ) -> None:
        self.path = path
        self.files = files or ProjectFiles()
        self.target = target
        self.pip = pip or ProjectInputs()
        self._environ = environ
        self._wanted_members = members
        self._selection = selection

    @cached_property
    def reader(self) -> ProjectTool:
        """The module of its tool."""
        return project_tool(self.path)

    @property
    def tool(self) -> Tool:
        """The tool that installs it."""
        return self.reader.tool

    def for_other_tools(self) -> Iterator[UserProject]:
        """Yield a pyproject.toml for each tool but uv that installs it, or has indexes in it."""
        for reader in WITH_PYPROJECT:
            if reader is not UV_PROJECTS and (
                reader is self.reader
                or reader.has_indexes_in(self.path.parent, self.folder.document.data)
            ):
                project = UserProject(self.path, self.files, self._environ)
                project.reader = reader
                yield project

    @cached_property
    def folder(self) -> ProjectFolder:
        """The folder of the file, with its pyproject.toml."""
        return ProjectFolder(self.path.parent, self.files)

    @property
    def root(self) -> ProjectFolder:
        """The root of its workspace, or else its own folder."""
        return self.folder.root

    @property
    def members(self) -> dict[str, ProjectFolder]:
        """The projects of its workspace, by name."""
        return self.root.members

    @property
    def is_package(self) -> bool:
        """Whether its tool builds the project in its folder."""
        document, switch = self.folder.document, self.reader.package_switch
        if switch and isinstance(said := document.find("tool", self.tool.name, switch), bool):
            return said
        return document.find("build-system") is not None or self.path.with_name("setup.py").exists()

    @cached_property
    def choice(self) -> Choice | None:
        """What the selection means for it; None without one, or if it has no such parts."""
        is_locked = self.path.name == self.tool.lock_name and self.reader in WITH_PYPROJECT
        has_parts = self.folder.document.data if is_locked else is_project(self.path)
        if self._selection is None or not has_parts:
            return None
        members = self.members if is_locked and self.reader is UV_PROJECTS else {}
        return choose(self._selection, self.reader, self.folder, members, self._wanted_members)

    @cached_property
    def lock(self) -> Lock | None:
        """The contents of the file, if it is a lock file."""
        if not is_lock(self.path.name):
            return None
        text, beside = self.files.text(self.path), self.folder.document.data
        return read_lock(self.path.name, text, self.target, beside, self._wanted_members)

    @cached_property
    def chosen_lock(self) -> Lock | None:
        """The part of `lock` that the selection needs."""
        if self.lock is None or self.choice is None:
            return self.lock
        text, beside = self.files.text(self.path), self.folder.document.data
        return read_lock(self.path.name, text, self.target, beside, parts=self.choice.parts)

    @cached_property
    def requirements(self) -> list[tuple[ProjectInputs, list[Path]]]:
        """The result of `read_everything` for any other file. Raises DynamicProject."""
        parts = read_everything(
            self.path,
            self.files,
            self.target,
            with_archives=self.target is not None,
            pip=self.pip,
            chosen=None if self.choice is None else self.choice.parts,
        )
        for inputs, _ in parts:
            self.reader.add_limits(self.path.parent, self._environ, inputs)
        return parts

    @cached_property
    def settings(self) -> ProjectInputs:
        """The options with which it is installed, even if its requirements are not known."""
        name, settings = self.path.name, ProjectInputs()
        if not (is_lock(name) or name == self.tool.project_file != PROJECT_FILE):
            with suppress(DynamicProject):
                return self.requirements[0][0]
        if name in {PROJECT_FILE, UV_PROJECTS.tool.lock_name}:
            try:
                apply_settings(self.folder, settings, {}, for_uv_pip=False)
            except UsageError as error:
                # uv may well understand it, and the keys after it have not been read.
                settings.findings.append(IgnoredSetting(error.message))
        self.reader.add_limits(self.path.parent, self._environ, settings)
        return with_pip_settings(settings, self.pip)

    @cached_property
    def indexes(self) -> Indexes:
        """Where its tool looks for packages, and the rule by which it chooses."""
        if self.reader in (UV_PROJECTS, PIP_PROJECTS) and not is_lock(self.path.name):
            check_no_skipped_index(self.path.absolute().parent, self._environ)
        if not self.tool.project_file:
            return indexes_of_pip(self.path, self.settings)
        self.check_links()
        path = self.path.absolute()
        if path.name == PROJECT_FILE:
            check_tool_is_certain(path)
        for file in self.reader.settings(path, self._environ):
            if reason := why_not_understood(file):
                raise BadProject(f"{file} may name an index, but cannot be read: {reason}")
        return self.reader.indexes(path, self._environ)

    @cached_property
    def ignored_settings(self) -> dict[str, Any]:
        """By their place, the settings outside of the file that change its install."""
        return dict(self.reader.ignored_settings(self.path.absolute(), self._environ))

    @property
    def not_understood(self) -> NotUnderstood:
        """What dpip does not obey in its files, and in the settings of its tool."""
        outside = self.ignored_settings if self.tool.project_file else {}
        findings, for_builds = self.settings.findings, []
        if is_lock(self.path.name):
            # Whether the lock file is current is another question, which `locks.py` answers.
            build_keys = {RELEASE_AGE, EXTRA_BUILD_REQUIRES}
            for_builds = [finding.text for finding in findings if finding.key in build_keys]
            findings = [
                finding
                for finding in findings
                if finding.key not in build_keys and not only_guides_resolving(finding.key or "")
            ]
        deciding = [finding.text for finding in findings if finding.severity == "stop"]
        deciding += (f"{place} is not taken into account" for place in outside)
        others = [
            finding.text
            for finding in findings
            if finding.severity == "warning" and finding.key not in WITHOUT_FURTHER_FILES
        ]
        return NotUnderstood(deciding, [*self.settings.warnings, *others], for_builds)

    @cached_property
    def python(self) -> RequiresPython:
        """The versions that it accepts. Errors are left to the other parts."""
        if script := script_of(self.path):
            return RequiresPython.parse(str(metadata_of(script).get("requires-python", "")))
        document: Table = {}
        with suppress(UsageError):
            document = (
                ProjectFiles(confines_includes=True).document(self.path.parent / PROJECT_FILE).data
            )
        of_poetry = table(document, "tool", "poetry", "dependencies").get("python", "")
        return RequiresPython.of_poetry(
            str(table(document, "project").get("requires-python") or of_poetry)
        )

    def names_without_source(self) -> set[str]:
        """Return the names that a pyproject.toml needs from an index, and gives no source."""
        document = read_toml(self.path)
        groups = [
            table(document, "project").get("dependencies"),
            *table(document, "project", "optional-dependencies").values(),
            *table(document, "dependency-groups").values(),
            table(document, "tool", "uv").get("dev-dependencies"),
        ]
        strings = (text for group in groups if isinstance(group, list) for text in group)
        matches = (re.match(_NAME, text) for text in strings if isinstance(text, str))
        names = [each[1] for each in matches if each and not each[2]]
        # A path, a repository or a member of the workspace needs no index. Nor do its own extras.
        elsewhere = [
            *table(document, "tool", "uv", "sources"),
            table(document, "project").get("name"),
        ]
        if root := workspace_root(self.path.absolute().parent):
            elsewhere += table(read_toml(root / "pyproject.toml"), "tool", "uv", "sources")
        for name, entry in poetry_dependencies(table(document, "tool", "poetry")):
            (elsewhere if entry.keys() & {"source", "path", "git", "url"} else names).append(name)
        return set(map(normalize, names)) - {normalize(str(name)) for name in elsewhere}

    def check_links(self) -> None:
        """Raise UsageError if it, or a file with settings beside it, is a link out of a clone."""
        names = (self.path.name, *(name for each in PROJECT_TOOLS for name in each.own_files))
        for path in map(self.path.with_name, names):
            if not self.files.may_read(path):
                raise UsageError(f"{path} is not read: it is outside of its repository or project")

    def install_commands(self, extras: Sequence[str] = ()) -> list[tuple[str, ...]]:
        """Return the command that installs all that it names, then the tool's plain command.

        There are two because extras may exclude each other. They run in `working_directory(path)`.
        With a selection, there is only the command for that.
        """
        path = self.path
        if self.choice:
            return [self._chosen_command(self.choice)]
        if self.tool.project_file:
            return self.reader.install_commands(path)
        if not is_project(path):
            folder = working_directory(path).resolve()
            return [
                ("pip", "install", "-r", os.path.relpath(path.parent.resolve() / path.name, folder))
            ]
        groups = [f"--group={name}" for name in table(read_toml(path), "dependency-groups")]
        plain = ("pip", "install", "-e", ".")
        wide = (*plain[:-1], f".[{','.join(extras)}]" if extras else ".", *groups)
        return list(dict.fromkeys([wide, plain]))

    def _chosen_command(self, choice: Choice) -> tuple[str, ...]:
        selection, groups = choice.selection, choice.parts.groups
        if self.tool.project_file:
            plain = self.reader.install_commands(self.path)[-1]
            return (*plain, *self.reader.selecting_options(selection, groups))
        project = f".[{','.join(selection.extras)}]" if selection.extras else "."
        return ("pip", "install", "-e", project, *(f"--group={name}" for name in sorted(groups)))
