"""Where a project says that its packages come from: the sources of uv, poetry and pdm.

The default index may have a stranger's package of the same name. So every entry gives a
`PackageSource`, and one that dpip does not understand gives a source with a `problem`.
"""

from __future__ import annotations

import os
import threading
from pathlib import Path
from typing import TYPE_CHECKING, Any

from msgspec.structs import replace

from dpip.base.errors import UsageError
from dpip.base.git.sources import requirement_url
from dpip.base.packages.requires_python import RequiresPython
from dpip.base.secrets.url_secrets import expand_variables
from dpip.base.system.names import subdirectory_parts
from dpip.projects.files import ProjectFiles
from dpip.projects.pdm import PDM_PROJECTS
from dpip.projects.poetry import POETRY_PROJECTS
from dpip.projects.uv import UV_PROJECTS
from dpip.projects.workspace import UV, ProjectFolder
from dpip.resolver.config import SourceTree
from dpip.resolver.formats import requirement
from dpip.resolver.formats.pyproject import all_of, local_source
from dpip.resolver.locations import check_fragment
from dpip.resolver.names import normalize
from dpip.resolver.search.facts import PackageSource
from dpip.tools.files import PROJECT_FILE

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

    from dpip.projects.model import NamedIndex
    from dpip.resolver.formats.toml_document import Keys, TomlDocument

_SOURCES = (*UV, "sources")
_POETRY = ("tool", "poetry")
UV_SOURCE_KEYS = {
    "git": {"rev", "tag", "branch", "subdirectory"},
    "url": {"subdirectory"},
    "path": {"editable", "package"},
    "index": set(),
    "workspace": {"editable"},
}
"""The kinds of uv's sources, with the keys that they may have besides marker, extra and group."""


def sources_of_project(
    project: ProjectFolder, environ: Mapping[str, str], groups: Collection[str] = ()
) -> list[PackageSource]:
    """Return the sources of a project, and those of its workspace for other names.

    A source for an extra has `extra == …` in its marker. One for a dependency group is left out
    unless that is among `groups`. Raises BadProject.
    """
    root = project.root
    own = [] if project is root else _uv_sources_in(project, project, groups)
    # The root's sources are the same for all members, except one that declares indexes itself.
    owner = project if project.document.find(*UV, "index") else root
    key = owner.folder, frozenset(groups)
    if key not in root.inherited_sources:
        inherited = _uv_sources_in(root, project, groups)
        taken = set(map(normalize, root.document.get(dict, *_SOURCES)))
        origin = root.document.origin((*UV, "workspace")) if root.members else ""
        inherited += (
            _member(member, origin) for name, member in root.members.items() if name not in taken
        )
        root.inherited_sources[key] = inherited
    hidden: set[str] = set()
    if project is not root:
        hidden.update(map(normalize, project.document.get(dict, *_SOURCES)))
    inherited = [source for source in root.inherited_sources[key] if source.name not in hidden]
    return [*own, *inherited, *_poetry_sources(project), *_pdm_sources(project, environ)]


def _uv_sources_in(
    owner: ProjectFolder, project: ProjectFolder, groups: Collection[str]
) -> list[PackageSource]:
    names = owner.document.get(dict, *_SOURCES)
    return [source for name in names for source in _uv_sources(owner, name, project, groups)]


class TreeReader:
    """Reads source trees for one resolution (`IndexConfig.read_tree`), and each workspace once."""

    def __init__(self) -> None:
        self._files: dict[Path | None, ProjectFiles] = {}
        # Otherwise the threads of the members would all begin to read the workspace.
        self._lock = threading.Lock()

    def __call__(self, tree: SourceTree, inside: Path | None) -> SourceTree:
        """Return a tree with its name, version and sources. Raises UsageError."""

        def sources(environ: Mapping[str, str]) -> list[PackageSource]:
            with self._lock:
                return sources_of_project(project, environ)

        with self._lock:
            files = self._files.setdefault(inside, ProjectFiles(inside=inside))
            project = ProjectFolder(tree.folder, files, top=tree.top)
        return SourceTree(project.folder, tree.top, project.name, project.version, sources)


def _member(project: ProjectFolder, origin: str) -> PackageSource:
    source = PackageSource(
        project.name, origin, editable=True, only_dependencies=project.is_virtual
    )
    return local_source(source, project.folder, ".")


def _entries(document: TomlDocument, *keys: str) -> Iterator[tuple[Keys, Any]]:
    """Yield the value at `keys` with its keys, or each item if the value is a list."""
    value = document.find(*keys)
    if isinstance(value, list):
        yield from document.items(object, *keys)
    else:
        yield keys, value


def _checked_marker(document: TomlDocument, keys: Keys, *markers: str) -> str:
    try:
        return all_of(map(requirement.parse_marker, markers))
    except requirement.InvalidRequirement as error:
        raise document.error(keys, error.message) from None


def _uv_sources(
    owner: ProjectFolder, name: str, project: ProjectFolder, groups: Collection[str]
) -> Iterator[PackageSource]:
    document = owner.document
    for keys, _ in _entries(document, *_SOURCES, name):
        group, extra = (normalize(document.get(str, *keys, key)) for key in ("group", "extra"))
        if group and group not in groups:
            continue
        for_extra = f"extra == '{extra}'" if extra else ""
        marker = _checked_marker(document, keys, document.get(str, *keys, "marker"), for_extra)
        source = PackageSource(normalize(name), document.origin(keys), marker=marker)
        yield _uv_source(source, owner, keys, project)


def _uv_source(
    source: PackageSource, owner: ProjectFolder, keys: Keys, project: ProjectFolder
) -> PackageSource:
    document = owner.document
    entry = document.get(dict, *keys)
    kind = next((key for key in UV_SOURCE_KEYS if key in entry), None)
    if kind is None:
        return replace(source, problem=f"it needs one of the keys {', '.join(UV_SOURCE_KEYS)}")
    others = entry.keys() - UV_SOURCE_KEYS[kind] - {kind, "marker", "extra", "group"}
    if unknown := sorted(key for key in others if entry[key] is not False):
        return replace(
            source, problem=f"dpip does not support the key {unknown[0]!r} with {kind!r}"
        )
    if kind == "workspace":
        member = project.root.members.get(source.name) if entry[kind] is True else None
        if member is None:
            return replace(source, problem="the workspace has no such member")
        member_source = _member(member, source.origin)
        return replace(
            member_source, marker=source.marker, editable=entry.get("editable") is not False
        )
    if kind == "index":
        own_file = project.root.folder / "uv.toml"
        declared = [
            *UV_PROJECTS.declared(Path(PROJECT_FILE), project.document.data),
            *UV_PROJECTS.declared(Path(PROJECT_FILE), project.root.document.data),
            *UV_PROJECTS.declared(own_file, project.files.document(own_file).data),
        ]
        return _on_index(source, document.get(str, *keys, kind), declared)
    return _direct(source, owner, keys)


def _direct(source: PackageSource, owner: ProjectFolder, keys: Keys) -> PackageSource:
    """Return a source with `path`, `url` or `git`, which uv and poetry write alike."""
    entry = owner.document.get(dict, *keys)

    def text(key: str) -> str:
        return owner.document.get(str, *keys, key)

    fragment = f"#subdirectory={text('subdirectory')}" if text("subdirectory") else ""
    try:
        subdirectory_parts(text("subdirectory"))
        check_fragment(text("url") + fragment)
    except UsageError as error:
        raise owner.document.error(keys, error.message) from None
    if "git" in entry:
        url = requirement_url(text("git"))
        if revision := text("rev") or text("tag") or text("branch"):
            url += f"@{revision}"
        return replace(source, url=url + fragment)
    if "url" in entry:
        return replace(source, url=text("url") + fragment)
    path = text("path") or text("file") or "."
    folder = owner.folder / path
    is_virtual = os.path.isdir(folder) and ProjectFolder(folder, owner.files).is_virtual  # noqa: PTH112
    return replace(
        local_source(source, owner.folder, path),
        editable=entry.get("editable", entry.get("develop")) is True,
        only_dependencies=not entry.get("package", not is_virtual),
    )


def _on_index(source: PackageSource, name: str, declared: Iterable[NamedIndex]) -> PackageSource:
    named = (index for index in declared if index.name.lower() == name.lower())
    index = next(named, None)
    if index is None:
        return replace(source, problem=f"the project declares no index {name!r}")
    if index.is_flat or not index.url.startswith(("http://", "https://", "${")):
        return replace(source, problem=f"{name!r} is a list of files or a folder, not an index")
    return replace(source, index=index.url)


def _poetry_tables(document: TomlDocument) -> Sequence[tuple[str, ...]]:
    groups = document.get(dict, *_POETRY, "group")
    in_groups = (("group", name, "dependencies") for name in groups)
    return [("dependencies",), ("dev-dependencies",), *in_groups]


def _poetry_sources(project: ProjectFolder) -> Iterator[PackageSource]:
    document = project.document
    taken: set[str] = set()
    for table in _poetry_tables(document):
        sources = [
            source
            for name in document.get(dict, *_POETRY, *table)
            if normalize(name) not in taken
            for keys, entry in _entries(document, *_POETRY, *table, name)
            if isinstance(entry, dict) and (source := _poetry_source(project, name, keys))
        ]
        taken.update(source.name for source in sources)
        yield from sources


def _poetry_source(project: ProjectFolder, name: str, keys: Keys) -> PackageSource | None:
    document = project.document
    index, platform, python, marker = (
        document.get(str, *keys, key) for key in ("source", "platform", "python", "markers")
    )
    is_direct = not document.get(dict, *keys).keys().isdisjoint({"git", "url", "path", "file"})
    if not is_direct and index.lower() in {"", "pypi"}:
        return None
    source = PackageSource(normalize(name), document.origin(keys))
    pythons = RequiresPython.of_poetry(python)
    if not pythons.is_valid:
        return replace(source, problem=f"dpip does not support python = {python!r}")
    for_platform = f"sys_platform == '{platform}'" if platform else ""
    marker = _checked_marker(document, keys, marker, pythons.marker, for_platform)
    source = replace(source, marker=marker)
    if is_direct:
        return _direct(source, project, keys)
    return _on_index(source, index, POETRY_PROJECTS.declared(Path(PROJECT_FILE), document.data))


def _pdm_sources(project: ProjectFolder, environ: Mapping[str, str]) -> Iterator[PackageSource]:
    document, path = project.document, project.folder / PROJECT_FILE
    for row, _ in document.items(dict, *PDM_PROJECTS.index_tables[PROJECT_FILE]):
        declared = PDM_PROJECTS.declared(path, document.data)
        if not (project.top or document.find(*row, "url")):
            declared = list(PDM_PROJECTS.indexes(path, environ or os.environ).declared)
        for keys, pattern in document.items(str, *row, "include_packages"):
            source = PackageSource(normalize(pattern), document.origin(keys))
            source = _on_index(source, document.get(str, *row, "name"), declared)
            yield replace(
                source, index=expand_variables(source.index, environ), written=source.index
            )
