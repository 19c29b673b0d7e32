"""What the requirements files, projects and lock files of a mirror ask it to keep."""

from __future__ import annotations

import os
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from packaging.specifiers import InvalidSpecifier, SpecifierSet

from dpip import projects
from dpip.base.errors import UsageError
from dpip.base.http.own_urls import is_of_any_setup
from dpip.base.http.urls import is_on_web, without_credentials
from dpip.base.pip.config import install_settings
from dpip.features.mirror.rules.filters import Required
from dpip.projects.files import ProjectFiles
from dpip.projects.uv import asked_indexes, settings_of_uv_pip
from dpip.resolver.inputs import sources_of

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path

    from dpip.projects.inputs import ProjectInputs
    from dpip.projects.without_builds import Lock


@dataclass(slots=True)
class MirrorInputs:
    """The contents of the files in `requirements` of mirror.toml."""

    required: list[Required] = field(default_factory=list)
    installs: list[ProjectInputs] = field(default_factory=list)
    """Requirements that are installed together."""
    texts: dict[Path, str] = field(default_factory=dict)
    """All files that were read."""
    warnings: list[str] = field(default_factory=list)
    """What the mirror will lack."""
    ignored: list[str] = field(default_factory=list)
    """The settings with which a tool may choose other packages than the mirror has."""
    indexes: dict[str, Path] = field(default_factory=dict)
    """The indexes that they name, each with a file."""
    files_of_pip: list[Path] = field(default_factory=list)
    """Those for which the user's settings of pip and of `uv pip` may name further indexes."""


def read_inputs(paths: Iterable[Path]) -> MirrorInputs:
    """Read files for all environments, with all extras and groups. Raises UsageError."""
    mirror_inputs, files = MirrorInputs(), ProjectFiles()
    for path in paths:
        project = projects.read(path, files)
        if project.lock is not None:
            _add_lock(path, project.lock, mirror_inputs)
        else:
            mirror_inputs.ignored += project.not_understood.deciding
            for inputs, _ in project.requirements:
                if inputs.problems:
                    raise UsageError(f"mirror: {inputs.problems[0]}")
                _add_requirements(inputs, mirror_inputs)
            if not project.tool.project_file:
                mirror_inputs.files_of_pip.append(path)
        if project.lock is None or project.indexes.is_for_locked:
            asked = (x.url for x in project.indexes.declared if x.url and not x.is_explicit)
            for url in (*asked, *filter(is_on_web, project.settings.find_links)):
                mirror_inputs.indexes[without_credentials(url)] = path
    mirror_inputs.texts = files.texts
    mirror_inputs.required = list(dict.fromkeys(mirror_inputs.required))
    mirror_inputs.warnings = list(dict.fromkeys(mirror_inputs.warnings))
    return mirror_inputs


def indexes_in_settings(path: Path) -> list[str]:
    """Return where else pip or `uv pip` looks for the packages of a file. Raises UsageError.

    pip's main index is left out, because it is the default for upstream.
    """
    of_pip = install_settings("", os.environ)
    urls = [each.value for each in of_pip if each.name in {"extra-index-url", "find-links"}]
    urls += (each.url for each in asked_indexes(settings_of_uv_pip(path.parent, os.environ)))
    return [without_credentials(x) for x in urls if is_on_web(x) and not is_of_any_setup(x)]


def _add_lock(path: Path, lock: Lock, mirror_inputs: MirrorInputs) -> None:
    for package in (*lock.packages, *lock.others):
        if package.url:
            mirror_inputs.warnings.append(f"{path}: {package.name} is not from an index")
        else:
            if package.index:
                mirror_inputs.indexes[without_credentials(package.index)] = path
            try:
                specifier = SpecifierSet(f"=={package.version}" if package.version else "")
            except InvalidSpecifier as error:
                raise UsageError(f"mirror: {path}: {package.name}: {error}") from None
            # With its hashes, upstream's package of the same name and version is not mistaken
            # for one from another index.
            hashes = frozenset(each.removeprefix("sha256:") for each in package.hashes)
            mirror_inputs.required.append(Required(package.name, specifier, hashes))


def _add_requirements(inputs: ProjectInputs, mirror_inputs: MirrorInputs) -> None:
    mirror_inputs.warnings += inputs.not_on_index
    for given in inputs.requirements:
        wanted = given.requirement
        if wanted.name in inputs.excluded:
            continue
        sources = sources_of(wanted.name, inputs.sources)
        if everywhere := [each for each in sources if not each.marker]:
            mirror_inputs.warnings.append(
                f"{everywhere[0].origin}: {wanted.name} is from another index"
            )
            inputs.excluded.append(wanted.name)
            continue
        overrides = [each for each in inputs.overrides if each.requirement.name == wanted.name]
        limits = [
            each.requirement.specifier
            for each in inputs.constraints
            if each.requirement.name == wanted.name and not each.requirement.marker
        ]
        for each in overrides or [given]:
            specifier = ",".join(filter(None, [each.requirement.specifier, *limits]))
            extras = f"[{','.join(wanted.extras)}]" if wanted.extras else ""
            marker = f" ; {wanted.marker}" if wanted.marker else ""
            root = f"{wanted.name}{extras}{specifier}{marker}"
            mirror_inputs.required.append(Required(wanted.name, SpecifierSet(specifier), root=root))
    inputs.excluded += (each.name for each in inputs.sources if not each.marker)
    inputs.sources = []
    mirror_inputs.installs.append(inputs)
