"""What the build of a project fetches, as far as its files tell without running its code.

A backend may ask for more packages than `[build-system]` lists, and a plugin may download anything,
as those for Rust and JavaScript do. So only the backends and plugins named here count as known.
Any other requirement matters only if something runs it: the project's own code, or the backend.
"""

from __future__ import annotations

import ast
import configparser
import re
import warnings
from typing import TYPE_CHECKING, NamedTuple

from dpip.archives import InvalidArchive
from dpip.base.files import toml
from dpip.projects.setuptools_files import setup_calls
from dpip.projects.without_builds import HOOK_REQUIRES, build_requires
from dpip.resolver.errors import BadMetadata
from dpip.resolver.formats import requirements_txt
from dpip.resolver.inputs import PROJECT_FILE
from dpip.resolver.metadata.isolated_build import BuildSystem
from dpip.simple.archive_metadata import read_entry_points, read_source
from dpip.simple.names import normalize
from dpip.tools.files import table

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Mapping
    from pathlib import Path

    from dpip.projects.files import ProjectFiles
    from dpip.resolver import UserRequirement
    from dpip.resolver.search.facts import Requirement

BUILD_FILES = (
    PROJECT_FILE,
    "setup.py",
    "setup.cfg",
    "hatch.toml",
    "hatch_build.py",
    "pdm_build.py",
)
KNOWN_BACKENDS = frozenset({"flit_core", "hatchling", "pdm", "poetry", "setuptools", "uv_build"})
KNOWN_REQUIREMENTS = frozenset(
    {"flit-core", "hatchling", "pdm-backend", "poetry", "poetry-core", "setuptools", "uv-build"}
    | {"cffi", "cython", "editables", "packaging", "pbr", "tomli", "wheel"}
    | {"hatch-fancy-pypi-readme", "hatch-vcs", "setuptools-scm"}
)
"""Packages that download nothing in a build, and ask for no others."""
_PLUGIN_NAME = re.compile(r"flit|hatch|pdm|poetry|setuptools|plugin")
_PLUGIN_GROUPS = {
    "hatchling": ("hatch",),
    "pdm": ("pdm.build.hook",),
    "setuptools": (
        *("setuptools.finalize_distribution_options", "setuptools.file_finders"),
        "egg_info.writers",
    ),
}
"""The groups of entry points that a backend loads by itself. The other backends load none."""
_DOWNLOADS = re.compile(r"fetch_build_egg|urlopen|urlretrieve|\bpip\b.{0,4}install['\"]")


class BuildNeeds(NamedTuple):
    """The requirements of a build, and how certain dpip is that there are no others."""

    requires: tuple[UserRequirement, ...]
    doubt: str | None = None
    """Why the build may fetch more; None if it certainly does not."""
    repositories: tuple[Requirement, ...] = ()
    """The requirements on git repositories, which are not in `requires`."""
    optional: frozenset[str] = frozenset()
    """The names among `requires` that the project does not list, but its backend may ask for."""
    plugin_groups: tuple[str, ...] = ()
    """If the only doubt is whether a requirement is a plugin: the entry points that would tell."""


def build_files(folder: Path, files: ProjectFiles) -> dict[str, str]:
    """Return the texts of the `BUILD_FILES` in a folder, by name. Raises UsageError."""
    return {name: files.text(folder / name) for name in BUILD_FILES if (folder / name).exists()}


def build_files_in_archive(path: Path, filename: str) -> dict[str, str]:
    """Return the texts of the `BUILD_FILES` in a source archive, by name. Raises BadMetadata."""
    try:
        found = read_source(path, BUILD_FILES)
    except InvalidArchive as error:
        raise BadMetadata(f"{filename}: not a source distribution: {error}") from None
    return {name: data.decode("utf-8", "replace") for name, data in found.items()}


def build_needs(
    texts: Mapping[str, str], where: str, sourced: Collection[str] | None = ()
) -> BuildNeeds:
    """Return what a build needs, from the texts of its `BUILD_FILES`. Raises DpipError.

    `sourced` are the names that the project's workspace takes from a certain place. It is None for
    a source archive, whose `tool.uv.sources` no tool obeys.
    """
    text = texts.get(PROJECT_FILE, "")
    requires = build_requires(text, where)
    document = toml.parse(text)
    system = BuildSystem.of(document, where)
    backend = re.split(r"[.:]", system.backend)[0]
    reasons = []
    more = _setup_requires(texts) if backend == "setuptools" else []
    if more is None:
        reasons.append("the code in setup.py")
    pdm = table(document, "tool", "pdm", "build")
    if backend == "pdm" and pdm.get("editable-backend") == "editables":
        more = ["editables"]
    listed = [
        requirements_txt.parse_requirement(line, working_directory=".", origin=where)
        for line in (*system.requires, *(more or ()))
    ]
    added = listed[len(system.requires) :]
    requires += tuple(given for given in added if not given.requirement.url)
    if backend not in KNOWN_BACKENDS or system.backend_path:
        reasons.append(f"the backend {system.backend}")
    wanted = [given.requirement for given in listed]
    unknown = [
        requirement.name or "a URL"
        for requirement in wanted
        if requirement.url or requirement.name not in KNOWN_REQUIREMENTS
    ]
    if _has_build_code(texts, document) or any(requirement.url for requirement in wanted):
        reasons += unknown
    reasons += filter(_PLUGIN_NAME.search, unknown)
    if backend == "hatchling":
        reasons += _hatch_hooks(table(document, "tool", "hatch"))
        reasons += {"hatch.toml"} & texts.keys()
    has_pdm_hook = "pdm_build.py" in texts or "custom-hook" in pdm or "run-setuptools" in pdm
    if backend == "pdm" and has_pdm_hook:
        reasons.append("a hook of pdm")
    if backend == "poetry" and table(document, "tool", "poetry").get("build"):
        reasons.append("the build script")
    elsewhere: set[str] = set()
    if sourced is not None:
        elsewhere.update(map(normalize, (*sourced, *table(document, "tool", "uv", "sources"))))
    if any(requirement.name in elsewhere for requirement in wanted):
        # dpip does not follow the sources of builds, and an index may have a stranger's package.
        requires = tuple(given for given in requires if given.requirement.name not in elsewhere)
        reasons.append("a requirement in tool.uv.sources")
    plugin_groups = _PLUGIN_GROUPS.get(backend, ()) if unknown and not reasons else ()
    if plugin_groups:
        reasons += unknown
    guessed = {line.partition(";")[0] for line in HOOK_REQUIRES.get(backend, ())}
    optional = frozenset(guessed.difference(requirement.name for requirement in wanted))
    doubt = f"the build of {where} may fetch more, through {reasons[0]}" if reasons else None
    from_git = (requirement for requirement in wanted if requirement.url.startswith("git+"))
    return BuildNeeds(requires, doubt, tuple(from_git), optional, plugin_groups)


def is_plugin(wheel: Path, build: BuildNeeds) -> bool:
    """Return whether the backend of a build loads a wheel by itself, or may do so."""
    try:
        text = read_entry_points(wheel).decode("utf-8", "replace")
    except InvalidArchive:
        return True
    groups = re.findall(r"(?m)^\s*\[\s*(.*?)\s*\]", text)
    return not set(groups).isdisjoint(build.plugin_groups)


def _has_build_code(texts: Mapping[str, str], pyproject: Mapping[str, object]) -> bool:
    """Return whether a build runs code of the project, which may call any build requirement."""
    tools = table(pyproject, "tool")
    return (
        "setup.py" in texts
        or "cmdclass" in texts.get("setup.cfg", "")
        or "cmdclass" in table(tools, "setuptools")
        or table(tools, "hatch", "version").get("source") == "code"
        or table(tools, "pdm", "version").get("source") == "call"
    )


def _hatch_hooks(hatch: Mapping[str, object]) -> Iterator[str]:
    for place in (("build",), ("build", "targets", "wheel"), ("metadata",)):
        if {"dependencies", "require-runtime-dependencies"} & table(hatch, *place).keys():
            yield f"tool.hatch.{'.'.join(place)}"
        for name, hook in table(hatch, *place, "hooks").items():
            if name not in {"vcs", "version", "fancy-pypi-readme"} or "dependencies" in table(hook):
                yield f"the hook {name}"


def _setup_requires(texts: Mapping[str, str]) -> list[str] | None:
    """Return the `setup_requires` of setup.cfg and setup.py; None if only a run can tell."""
    parser = configparser.ConfigParser(interpolation=None, strict=False)
    code = texts.get("setup.py", "")
    try:
        parser.read_string(texts.get("setup.cfg", ""))
        value = parser.get("options", "setup_requires", fallback="")
        if "%" in value:
            return None  # setuptools would put another value in its place.
        requirements = [value] if "\n" in value else value.split(";")
        with warnings.catch_warnings(action="ignore"):
            tree = ast.parse(code)
        calls = setup_calls(tree)
        keywords = [keyword for call in calls for keyword in call.keywords]
        has_unpacked_arguments = any(keyword.arg is None for keyword in keywords)
        if (code and not calls) or _DOWNLOADS.search(code) or has_unpacked_arguments:
            return None
        for keyword in keywords:
            if keyword.arg == "setup_requires":
                literal = ast.literal_eval(keyword.value) or []
                requirements += [literal] if isinstance(literal, str) else map(str, literal)
    except (configparser.Error, SyntaxError, ValueError, TypeError, MemoryError, RecursionError):
        return None
    lines = (line.partition("#")[0].strip() for text in requirements for line in text.splitlines())
    return [line for line in lines if line]
