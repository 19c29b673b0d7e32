"""Which groups, extras and members of a project the user wants, as with the options of `uv sync`.

A command may read many projects, and few of them have the same groups. So a name that one project
lacks is no error here. The command compares the names with what all its projects offer.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from dpip.projects.model import DEV_GROUP, PartSelection
from dpip.projects.reader import dependencies_of
from dpip.projects.setuptools_files import DynamicProject
from dpip.projects.workspace import UV
from dpip.resolver.formats.lock_parts import Parts
from dpip.simple.names import normalize
from dpip.tools.files import table

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from dpip.projects.model import ProjectTool
    from dpip.projects.workspace import ProjectFolder


class Choice(NamedTuple):
    """What a `PartSelection` means for one project. All names are normalized."""

    selection: PartSelection
    """The user's options, without the names that the project lacks."""
    parts: Parts
    """The parts that get installed, with the groups that the tool takes by default."""
    offered: PartSelection
    """All groups, extras and members that the user could have named."""

    @property
    def leaves_out(self) -> bool:
        """Whether the project has a group or an extra that is not installed."""
        has_all_groups = self.parts.groups.issuperset(self.offered.groups)
        return not (has_all_groups and self.parts.extras.issuperset(self.offered.extras))


def choose(
    selection: PartSelection,
    tool: ProjectTool,
    project: ProjectFolder,
    members: Mapping[str, ProjectFolder],
    default_members: Sequence[str],
) -> Choice:
    """Return what a selection means for a project. Raises UsageError for an invalid file.

    `members` are the projects that are locked with it. `default_members` are those of them that
    count without `--package`, because the user has named their folders.
    """
    members = {**members, project.name: project} if project.name else members
    packages = tuple(name for name in selection.packages or default_members if name in members)
    installed = [members[name] for name in packages] or [project]
    # The default groups are those of the folder in which the tool would find itself.
    current = installed[0] if len(installed) == 1 else project
    if not (project.name or packages):
        installed += members.values()
    # The groups of a workspace's root can be installed with any member.
    groups = {
        normalize(name)
        for folder in (project, *installed)
        for name in tool.groups(folder.document.data)
    }
    extras = {name for folder in installed for name in _extras(folder, selection.extras)}

    defaults = set(map(normalize, tool.default_groups(current.document.data, sorted(groups))))
    if current is not project and current.document.find(*UV, "default-groups") is None:
        # A member does not get the root's `dev` unless somebody asks for that.
        defaults.intersection_update(map(normalize, tool.groups(current.document.data)))
    omitted = {*selection.no_groups, *([DEV_GROUP] if selection.no_dev else [])}
    known = PartSelection(
        no_dev=selection.no_dev and DEV_GROUP in groups,
        groups=tuple(name for name in selection.groups if name in groups),
        no_groups=tuple(name for name in selection.no_groups if name in groups),
        extras=tuple(name for name in selection.extras if name in extras),
        packages=packages,
    )
    chosen_groups = groups.intersection([*defaults, *known.groups]) - omitted
    offered = PartSelection(
        groups=tuple(sorted(groups)), extras=tuple(sorted(extras)), packages=tuple(members)
    )
    return Choice(
        known, Parts(packages, frozenset(known.extras), frozenset(chosen_groups)), offered
    )


def _extras(project: ProjectFolder, asked_for: Sequence[str]) -> Sequence[str]:
    """Return the extras of a project. If only a build can tell them, the user is believed."""
    pyproject = project.document.data
    of_poetry = table(pyproject, "tool", "poetry")
    listed = [*table(pyproject, "project", "optional-dependencies"), *table(of_poetry, "extras")]
    if listed or of_poetry:
        return list(map(normalize, listed))
    try:
        _, by_extra = dependencies_of(project)
        return [name for name in by_extra if name]
    except DynamicProject:
        return asked_for
