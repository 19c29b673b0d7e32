"""Finds the projects for which requirements allow only one version. Pure."""

from __future__ import annotations

from collections import defaultdict
from contextlib import suppress
from itertools import chain
from typing import TYPE_CHECKING

from dpip.base.errors import UsageError
from dpip.resolver.formats import pyproject
from dpip.resolver.formats.requirement import InvalidRequirement, parse
from dpip.resolver.formats.toml_document import TomlDocument
from dpip.resolver.search.facts import is_pin

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from dpip.resolver import UserRequirement
    from dpip.resolver.search.facts import Requirement


def pinned_projects(
    arguments: Iterable[str], in_files: Iterable[UserRequirement], project_text: str
) -> set[str]:
    """Return the projects that a command's arguments, its files or its pyproject.toml pin.

    What is invalid is skipped, because the package tool reports it.
    """
    requirements = [entry.requirement for entry in chain(in_files, _dependencies(project_text))]
    for argument in arguments:
        with suppress(InvalidRequirement):
            requirements.append(parse(argument))
    by_project: defaultdict[str, list[Requirement]] = defaultdict(list)
    for requirement in requirements:
        by_project[requirement.name].append(requirement)
    return {name for name, group in by_project.items() if _is_pinned(group)}


def _is_pinned(requirements: list[Requirement]) -> bool:
    # A pin with a marker does not hold everywhere, so a range beside it may be what counts.
    pins = [requirement for requirement in requirements if is_pin(requirement)]
    return len(pins) == len(requirements) or any(not pin.marker for pin in pins)


def _dependencies(project_text: str) -> Iterator[UserRequirement]:
    with suppress(UsageError):
        document = TomlDocument(project_text, pyproject.PROJECT_FILE)
        yield from chain.from_iterable(pyproject.dependencies(document).values())
        for name in pyproject.group_names(document):
            yield from pyproject.group(document, name)[0]
