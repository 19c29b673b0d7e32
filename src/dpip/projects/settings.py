"""The settings of a project, and those of uv around it, that change which versions are chosen.

This is the one reader of uv's settings. `tools/uv_merge.py` says which of them count, `uv.py` which
indexes uv asks, and `keys.py` what each key means to dpip. This module checks their values, and
adds them to the inputs. What is not obeyed becomes an `IgnoredSetting`.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING, Any

import msgspec

from dpip.base.errors import UsageError
from dpip.base.http.urls import index_root, is_http_url
from dpip.projects.files import ProjectFiles
from dpip.projects.indexes import note_index
from dpip.projects.inputs import IgnoredSetting, ProjectInputs, Severity
from dpip.projects.keys import INDEX_KEYS, PDM_RESOLUTION_KEYS, UV_KEYS, KeyEffect
from dpip.projects.lookup import PROJECT_TOOLS
from dpip.projects.uv import (
    UV_PROJECTS,
    asked_indexes,
    check_no_skipped_index,
    declared_indexes,
    default_index,
    has_foreign_proxy,
)
from dpip.projects.workspace import UV
from dpip.resolver import dates
from dpip.resolver.formats import pyproject, requirement
from dpip.resolver.formats.requirements_txt import apply_names, parse_hash
from dpip.resolver.formats.toml_document import TomlDocument, dotted
from dpip.resolver.locations import relative_path
from dpip.resolver.names import normalize
from dpip.resolver.search.index_rule import INDEX_STRATEGIES
from dpip.resolver.search.request import ALL, RESOLUTIONS
from dpip.tools.uv_merge import OF_PROJECTS, UvSetting, UvSettings
from dpip.tools.uv_settings import settings_file_in, settings_of_uv

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Mapping

    from dpip.projects.model import NamedIndex
    from dpip.projects.workspace import ProjectFolder
    from dpip.resolver.formats.toml_document import Keys
    from dpip.resolver.search.request import UserRequirement

_LISTS = frozenset(
    {"extra-index-url", "no-binary", "only-binary"}
    | {"no-binary-package", "no-build-package", "no-sources-package"}
)
_SINGLE_VARIABLES = ("UV_EXCLUDE_NEWER", "UV_INDEX_STRATEGY", "UV_PRERELEASE", "UV_RESOLUTION")
_PDM_RESOLUTION = ("tool", "pdm", "resolution")
_DEFAULTS = {"fork-strategy": "requires-python"}
_OF_LOCKS = frozenset({"environments", "required-environments", "minimum-libc-version"})
"""uv.toml cannot have these keys, so they count beside it, as for `uv lock`."""


class OuterSettings(msgspec.Struct):
    """uv's settings outside of the projects among the inputs, for one `ProjectReader`.

    These settings are the variables, the files of the user and the system, and the nearest file in
    or above the folder of each project and the working directory. Each applies once.
    """

    environ: Mapping[str, str]
    stands_for_default: Callable[[str], bool]
    """Returns whether an index offers the packages that the command gets without any setting."""
    has_main_index: bool
    """Whether an option names the default index, which then replaces that of these settings."""
    applied: set[str] = set()
    """The real paths of the files whose settings have been applied."""

    def take_files(self, root: ProjectFolder, own: Path) -> list[Path]:
        """Return the files that apply behind a project's `own`, by priority. Raises UsageError."""
        self.applied.add(os.path.realpath(own))
        found: list[Path] = []
        for folder in (root.folder, Path.cwd()):
            check_no_skipped_index(folder, self.environ)
            if root.files.confines_includes:
                root.files.check_uv_settings(folder)
            found += settings_of_uv((), folder, self.environ).files
        # Both searches end with the files of the user and the system, which have to stay last.
        ordered = reversed(dict.fromkeys(reversed(found)))
        new = [path for path in ordered if os.path.realpath(path) not in self.applied]
        self.applied.update(map(os.path.realpath, new))
        return new


def apply_settings(
    project: ProjectFolder,
    inputs: ProjectInputs,
    environ: Mapping[str, str],
    *,
    for_uv_pip: bool,
    outer: OuterSettings | None = None,
) -> None:
    """Add the settings of a project's workspace to `inputs`. Raises UsageError.

    uv's are read as by `uv pip compile`, or else as by `uv sync`, and merged with the `outer` ones.
    `environ` is for the credentials of indexes.
    """
    root = project.root
    own = of_uv = _File(root.folder / Path(root.document.name).name, root.document, inputs, UV)
    if not root.is_script and (path := settings_file_in(root.folder)) != own.path:
        of_uv = _File(path, root.files.document(path), inputs, ())
    files, variables = {of_uv.path: of_uv}, {}
    if outer is not None:
        # Lists are added once, but a single value has to win over that of each project.
        names = _SINGLE_VARIABLES if outer.applied else outer.environ
        variables = {name: outer.environ[name] for name in names if name in outer.environ}
        # At the root of the file system, uv finds only the files of the user and the system.
        of_user = settings_of_uv((), Path(root.folder.anchor), outer.environ).files
        for path in outer.take_files(root, of_uv.path):
            keys = UV if path.name == pyproject.PROJECT_FILE else ()
            # The user's file may be a link, which the limits on a clone's files would forbid.
            document, is_found = ProjectFiles().document(path), path not in of_user
            files[path] = _File(path, document, inputs, keys, is_outer=True, is_found=is_found)
    merged = UvSettings(
        {path: file.document.get(dict, *file.uv_table) for path, file in files.items()},
        variables,
        is_for_pip=for_uv_pip,
        root={own.path: own.document.get(dict, *UV)},
    )
    places = _Places(merged, {own.path: own, **files}, inputs)
    places.apply_keys()
    places.add_formats()
    if project is not root:
        member = _File(project.folder / pyproject.PROJECT_FILE, project.document, inputs, UV)
        _read_index_rows(member, environ, has_uv_settings=False)
    places.add_indexes(environ, outer)
    for file in places.files.values():
        _read_index_rows(file, environ, has_uv_settings=file.path in files)
    if root.sourced_names or project.sourced_names:
        places.refuse_moved_indexes()
    for key, value in root.document.get(dict, *_PDM_RESOLUTION).items():
        if value and PDM_RESOLUTION_KEYS.get(key) is not KeyEffect.OBEYED:
            own.report((*_PDM_RESOLUTION, key))


class _Variable(TomlDocument):
    """A variable of uv, as a document with the one key that it stands for."""

    def __init__(self, setting: UvSetting) -> None:
        super().__init__("", f"the variable {setting.variable}")
        self.data = {setting.key: setting.value}

    def origin(self, keys: Keys) -> str:
        return self.name


class _File(msgspec.Struct):
    """A file or a variable with settings, and the inputs that get them."""

    path: Path
    document: TomlDocument
    inputs: ProjectInputs
    uv_table: Keys
    is_outer: bool = False
    is_found: bool = False
    """Whether this is an outer file that is not the user's, and so may have come with a clone."""

    def report(self, keys: Keys, effect: str = "is ignored", severity: Severity = "stop") -> None:
        """Note a key that is not obeyed."""
        text = f"{self.document.origin(keys)}: {dotted(keys)} {effect}"
        # The last of the keys may be a position in a list.
        name = [key for key in keys if isinstance(key, str)][-1]
        self.inputs.findings.append(IgnoredSetting(text, name, self.document.find(*keys), severity))

    def add_link(self, place: str) -> None:
        """Add a value of --find-links. A path starts at the file."""
        if "://" not in place:
            place = relative_path(self.path.parent / place, Path.cwd())
        self.inputs.find_links.append(place)


class _Places(msgspec.Struct):
    """The merged settings of uv, and the files in which they are written."""

    merged: UvSettings
    files: dict[Path, _File]
    inputs: ProjectInputs

    def file_of(self, setting: UvSetting) -> _File:
        if setting.file is not None:
            return self.files[setting.file]
        # A path in a variable starts at the working directory.
        path = Path.cwd() / setting.variable
        return _File(path, _Variable(setting), self.inputs, (), is_outer=True)

    def report(self, setting: UvSetting, effect: str, severity: Severity = "stop") -> None:
        file = self.file_of(setting)
        file.report((*file.uv_table, *setting.keys), effect, severity)

    def apply_keys(self) -> None:
        for setting in self.merged.written:
            if setting.file is None and setting.key in OF_PROJECTS:
                continue  # These variables name files, which the command reads like its options.
            file = self.file_of(setting)
            is_replaced = setting.file is not None and setting.file not in self.merged.files
            counts = setting in self.merged.in_force or (is_replaced and setting.key in _OF_LOCKS)
            # uv refuses an invalid value even if another one overrides it.
            inputs = self.inputs if counts else ProjectInputs()
            reader = _UvKeys(
                file.path,
                file.document,
                inputs,
                file.uv_table,
                is_found=file.is_found,
                merged=self.merged,
            )
            reader.apply((*file.uv_table, *setting.keys))
            if is_replaced and not counts:
                effect = "is ignored: as for `uv pip compile`, uv.toml replaces [tool.uv]"
                self.report(setting, effect, "warning")

    def add_formats(self) -> None:
        """Add to the inputs which packages must do without wheels, builds or sources."""
        no_binary, no_build, no_sources = (
            [name if name == ALL else normalize(name) for name in self.merged.packages(key)]
            for key in ("no-binary", "no-build", "no-sources")
        )
        if ALL in no_build and not no_binary:
            self.inputs.forbids_builds |= any(
                self.file_of(setting).is_outer
                for setting in self.merged.in_force
                if setting.key in {"no-build", "only-binary"} and setting.value
            )
        apply_names(",".join(no_sources), self.inputs.no_sources, [])
        # For uv, a name always comes before all packages. For pip, the later option wins.
        options = [("--only-binary", no_build), ("--no-binary", no_binary)]
        for option, names in sorted(options, key=lambda pair: ALL not in pair[1]):
            self.inputs.apply(option, ",".join(names))
        if both := sorted({*no_binary} & {*no_build}):
            effect = f"is ignored for {', '.join(both)}: with no-binary, it would leave no file"
            for setting in self.merged.in_force:
                if setting.key in {"no-build", "no-build-package", "only-binary"} and setting.value:
                    self.report(setting, effect)

    def add_indexes(self, environ: Mapping[str, str], outer: OuterSettings | None) -> None:
        """Add the indexes that uv asks for any package."""
        inputs, default = self.inputs, default_index(self.merged)
        asked = asked_indexes(self.merged)
        if default and default.is_flat and len(asked) == 1:
            has_other_indexes = inputs.index_url or inputs.extra_index_urls
            inputs.no_index |= not has_other_indexes
        # An outer index that stands for the default one changes nothing in the last place, and is
        # dropped. Before another index, it hides packages.
        while outer and asked and self.file_of(asked[-1].setting).is_outer:
            is_replaced = asked[-1].is_default and outer.has_main_index
            if not (is_replaced or outer.stands_for_default(asked[-1].url)):
                break
            if asked.pop() == default:
                default = None
        for index in asked:
            note_index(index, inputs, environ)
            if index.is_flat:
                self.file_of(index.setting).add_link(index.url)
                if not inputs.no_index:
                    effect = "is read like --find-links: a newer version on an index wins"
                    self.report(index.setting, effect)
            elif not index.is_default:
                inputs.extra_index_urls.append(index.url)
        if outer:
            # uv asks the indexes of its settings before those of requirements files.
            in_lines = {url for _, url in inputs.index_lines}
            inputs.extra_index_urls.sort(key=lambda url: url in in_lines)
        if default and not default.is_flat:
            inputs.index_url = inputs.index_url or default.url
            if index_root(inputs.index_url) != index_root(default.url):
                effect = "is ignored as the default index: an earlier input names another one"
                self.report(default.setting, effect)

    def refuse_moved_indexes(self) -> None:
        """Report each variable that gives another URL to an index which a source may name."""
        rows = [
            index
            for file in self.files.values()
            for index in UV_PROJECTS.declared(file.path, file.document.data)
        ]
        for index in declared_indexes(self.merged):
            urls = {index_root(row.url) for row in rows if row.name and row.name == index.name}
            if index.file is None and urls - {index_root(index.url)}:
                self.report(index.setting, f"is ignored for the sources that name {index.name}")


class _UvKeys(_File, kw_only=True):
    """Checks and applies uv's keys in one file."""

    merged: UvSettings

    def apply(self, keys: Keys) -> None:
        try:
            self._obey(keys)
        except UsageError as error:
            if "origin" in error.context:
                raise
            raise self.document.error(keys, error.message) from None

    def _obey(self, keys: Keys) -> None:  # noqa: PLR0912 - one for each key
        inputs, document, value = self.inputs, self.document, self.document.find(*keys)
        match keys[-1]:
            case "constraint-dependencies":
                inputs.constraints += self.requirements(keys)
            case "override-dependencies":
                inputs.overrides += self.requirements(keys)
            case "build-constraint-dependencies":
                inputs.build_constraints += self.requirements(keys)
            case "exclude-dependencies":
                inputs.excluded += [given.requirement.name for given in self.requirements(keys)]
            case "environments":
                inputs.environments += self.markers(keys)
            case "required-environments":
                inputs.required_environments += self.markers(keys)
            # The next three only check types: these keys count together, in `_Places`.
            case "index-url":
                document.get(str, *keys)
            case "no-binary" | "no-build" | "no-sources" if not isinstance(value, list):
                document.get(bool, *keys)
            case key if key in _LISTS:
                self.strings(keys)
            case "index-strategy":
                inputs.index_strategy = self.choice(keys, INDEX_STRATEGIES)
            case "find-links":
                for place in self.strings(keys):
                    self.add_link(place)
            case "no-index":
                inputs.no_index |= document.get(bool, *keys)
            case "allow-insecure-host":
                self.trust_hosts(keys)
            case "prerelease":
                self.prerelease(keys, ALL)
            case "prerelease-package":
                for name in document.get(dict, *keys):
                    if normalize(name) not in (*inputs.all_releases, *inputs.only_final):
                        self.prerelease((*keys, name), normalize(name))
            case "resolution":
                inputs.resolution = self.choice(keys, RESOLUTIONS)
            case "exclude-newer":
                inputs.exclude_newer = dates.cutoff(value)
            case "exclude-newer-package":
                for name, date in document.get(dict, *keys).items():
                    inputs.exclude_newer_packages.setdefault(normalize(name), dates.cutoff(date))
            case "config-settings":
                for name, written in document.get(dict, *keys).items():
                    items = written if isinstance(written, list) else [written]
                    inputs.config_settings += [f"{name}={item}" for item in items]
            case "proxy-index":
                if has_foreign_proxy(value):
                    self.report(keys, "is ignored: dpip would ask the index, and not its mirror")
            case key if value not in (_DEFAULTS.get(str(key)), False, [], {}):
                effect = UV_KEYS.get(str(key), KeyEffect.WARNS)
                if effect not in {KeyEffect.OBEYED, KeyEffect.HARMLESS}:
                    is_mild = effect in {KeyEffect.WARNS, KeyEffect.FOR_PROXY}
                    self.report(keys, severity="warning" if is_mild else "stop")

    def trust_hosts(self, keys: Keys) -> None:
        hosts = self.strings(keys)
        if hosts and self.is_found:
            self.report(keys, "is ignored outside of a project: add `--trusted-host`", "warning")
        else:
            self.inputs.trusted_hosts += hosts

    def choice(self, keys: Keys, choices: Collection[str]) -> Any:
        if (value := self.document.get(str, *keys)) not in choices:
            raise UsageError(f"{keys[-1]} must be one of {', '.join(choices)}")
        return value

    def strings(self, keys: Keys) -> list[str]:
        return [text for _, text in self.document.items(str, *keys)]

    def requirements(self, keys: Keys) -> list[UserRequirement]:
        """Return the requirements under a key. Report any entry that is for one dependent only."""
        requirements = []
        for at, item in self.document.items(object, *keys):
            if isinstance(item, dict) and item.keys() - {"hashes"} == {"requirement"}:
                given = pyproject.requirement_at(self.document, (*at, "requirement"))
                hashes = map(parse_hash, self.strings((*at, "hashes")))
                requirements.append(msgspec.structs.replace(given, hashes=tuple(hashes)))
            elif isinstance(item, dict):
                self.report(at)
            else:
                requirements.append(pyproject.requirement_at(self.document, at))
        return requirements

    def markers(self, keys: Keys) -> list[str]:
        value = self.document.find(*keys)
        strings = [value] if isinstance(value, str) else self.strings(keys)
        return [requirement.parse_marker(text) for text in strings]

    def prerelease(self, keys: Keys, name: str) -> None:
        mode, inputs = self.document.get(str, *keys), self.inputs
        if mode == "allow":
            inputs.all_releases.append(name)
        elif mode == "disallow":
            inputs.only_final.append(name)
        elif mode not in {"if-necessary", "if-necessary-or-explicit"}:
            self.report(keys)
        elif name != ALL and self.merged.value("prerelease") in ("allow", "disallow"):
            # pip's options cannot except a package from their rule without giving it the other one.
            self.report(keys)


def _read_index_rows(file: _File, environ: Mapping[str, str], *, has_uv_settings: bool) -> None:
    """Check the rows of indexes that a file has for any tool, and add the credentials of uv's."""
    document = file.document
    # A script and the file of UV_CONFIG_FILE may have any name.
    path = file.path.parent / (pyproject.PROJECT_FILE if file.uv_table else "uv.toml")
    for reader in [UV_PROJECTS] if file.is_outer else PROJECT_TOOLS:
        if not (table_keys := reader.index_tables.get(path.name)):
            continue
        for depth in range(1, len(table_keys)):
            document.get(dict, *table_keys[:depth])  # `[[tool.poetry]]` would hide its sources.
        indexes = reader.declared(path, document.data)
        rows = list(document.items(dict, *table_keys))
        for (keys, row), index in zip(rows, indexes, strict=True):
            if file.is_outer and index.is_explicit and not index.is_default:
                continue  # Only the sources of its own project can name it.
            for key in ("name", "url", "priority", "username", "password"):
                document.get(str, *keys, key)
            for key, value in row.items():
                effect = INDEX_KEYS[reader.tool.name].get(key, KeyEffect.STOPS)
                if effect is KeyEffect.STOPS and value not in ([], {}):
                    file.report((*keys, key))
                elif effect is KeyEffect.WARNS and value is not True:
                    file.report((*keys, key), severity="warning")
            if reader is UV_PROJECTS:
                _read_uv_row(file, keys, index, environ, has_uv_settings=has_uv_settings)


def _read_uv_row(
    file: _File, keys: Keys, index: NamedIndex, environ: Mapping[str, str], *, has_uv_settings: bool
) -> None:
    document = file.document
    for key in ("default", "explicit"):
        document.get(bool, *keys, key)
    if not index.url:
        raise document.error(keys, f"{dotted(keys)} has no url")
    if index.authenticate not in {"auto", "always", "never"}:
        raise document.error(keys, "authenticate must be one of auto, always, never")
    note_index(index, file.inputs, environ)
    if index.is_explicit:
        if index.is_default and has_uv_settings:
            file.report((*keys, "default"), "is ignored for an explicit index")
    elif not has_uv_settings:
        effect = "is used only for the sources that name it: uv's settings are in another file"
        file.report(keys, effect, "note")
    elif not (index.is_flat or is_http_url(index.url) or "${" in index.url):
        raise document.error(keys, f"dpip cannot read the index {index.name!r}")
