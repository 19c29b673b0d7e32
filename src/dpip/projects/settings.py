"""The settings of a project that change which versions are chosen.

`tools/uv_merge.py` says which of uv's keys count, and `uv.py` which indexes it asks. This
module checks their values, and turns them into `Inputs`.

Each key of uv is obeyed, or has no effect on a resolution, or is named in `Inputs.ignored`
because it would change the result. Any other gives a warning, so new keys do not pass in silence.
docs/manual/resolving.md#project-files lists them.
"""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from dpip.base.errors import UsageError
from dpip.projects.indexes import note_index
from dpip.projects.lookup import PROJECT_TOOLS
from dpip.projects.uv import UV_PROJECTS, asked_indexes, declared_indexes, default_index
from dpip.projects.workspace import UV
from dpip.resolver import dates
from dpip.resolver.formats import pyproject, requirement
from dpip.resolver.formats.requirements_txt import Inputs, apply_names
from dpip.resolver.formats.toml_document import dotted
from dpip.resolver.locations import relative_path
from dpip.resolver.names import normalize
from dpip.resolver.search.index_rule import INDEX_STRATEGIES
from dpip.resolver.search.request import ALL, NEVER, RESOLUTIONS
from dpip.tools.uv_merge import OF_PROJECTS, UvSettings
from dpip.tools.uv_settings import settings_file_in

if TYPE_CHECKING:
    from collections.abc import Mapping

    from dpip.projects.model import NamedIndex
    from dpip.projects.workspace import ProjectFolder
    from dpip.resolver.formats.toml_document import Keys, TomlDocument
    from dpip.resolver.search.request import UserRequirement

READ_ELSEWHERE = frozenset(
    {"sources", "workspace", "package", "dev-dependencies", "dependency-groups", "index", "pip"}
)
WITHOUT_EFFECT = frozenset(
    [
        "add-bounds",
        "allow-empty-requirements",
        "annotation-style",
        "audit",
        "break-system-packages",
        "build-backend",
        "cache-dir",
        "cache-keys",
        "check-url",
        "compile-bytecode",
        "concurrent-builds",
        "concurrent-downloads",
        "concurrent-installs",
        "conflicts",
        "custom-compile-command",
        "default-groups",
        "emit-index-annotation",
        "emit-marker-expression",
        "keyring-provider",
        "link-mode",
        "managed",
        "native-tls",
        "no-cache",
        "no-header",
        "no-strip-extras",
        "prefix",
        "preview",
        "preview-features",
        "publish-url",
        "pypy-install-mirror",
        "python-downloads",
        "python-downloads-json-url",
        "python-install-mirror",
        "python-preference",
        "reinstall",
        "reinstall-package",
        "required-version",
        "strict",
        "system",
        "system-certs",
        "target",
        "tls-ca-store",
        "trusted-publishing",
        "verify-hashes",
    ]
)
_LISTS = frozenset(
    {"extra-index-url", "no-binary", "only-binary"}
    | {"no-binary-package", "no-build-package", "no-sources-package"}
)
DECIDING = frozenset(
    {"dependency-metadata", "torch-backend", "fork-strategy", "upgrade", "upgrade-package"}
    | {"python", "python-version", "python-platform", "universal", "no-deps", "no-emit-package"}
    | {"extra", "all-extras", "group", "exclude-newer"}
    | {"overrides", "excludes", "allow-prereleases", "no-binary", "only-binary", "prefer-binary"}
)
"""Where dpip does not obey one of these keys, the tool would choose other packages."""
_PDM_RESOLUTION = ("tool", "pdm", "resolution")
_OBEYED_OF_PDM = {"respect-source-order", "exclude-newer", "exclude-newer-override"}
_AS_DPIP_DOES = {"fork-strategy": "requires-python"}
INDEX_KEYS = frozenset(
    [
        "name",
        "url",
        "default",
        "explicit",
        "format",
        "priority",
        "type",
        "include_packages",
        "exclude_packages",
        "username",
        "password",
        "authenticate",
        "cache-control",
        "publish-url",
        "hash-algorithm",
    ]
)
"""The keys of an index that are obeyed, or have no effect."""


def apply_settings(
    project: ProjectFolder, inputs: Inputs, environ: Mapping[str, str], *, for_uv_pip: bool
) -> None:
    """Add the settings of a project's workspace to `inputs`. Raises BadProject.

    uv's are read as by `uv pip compile`, or else as by `uv sync`. `environ` is for the credentials
    of indexes.
    """
    root = project.root
    own = of_uv = _File(root.folder / pyproject.PROJECT_FILE, root.document, inputs)
    if not root.is_script:
        path = settings_file_in(root.folder)
        inputs.uv_settings_files.append(str(path))
        if path != own.path:
            of_uv = _File(path, root.files.document(path), inputs)
    merged = UvSettings(
        {of_uv.path: of_uv.document.get(dict, *of_uv.uv_table)},
        {},
        is_for_pip=for_uv_pip,
        root={own.path: own.document.get(dict, *UV)},
    )
    _apply_uv_keys(merged, of_uv, own)
    if project is not root:
        member = _File(project.folder / pyproject.PROJECT_FILE, project.document, inputs)
        _read_index_rows(member, environ, has_uv_settings=False)
    _add_uv_indexes(of_uv, merged)
    if of_uv is not own:
        _read_index_rows(of_uv, environ, has_uv_settings=True)
    _read_index_rows(own, environ, has_uv_settings=of_uv is own)
    for key in sorted(root.document.get(dict, *_PDM_RESOLUTION).keys() - _OBEYED_OF_PDM):
        own.warn((*_PDM_RESOLUTION, key))


class _File(msgspec.Struct):
    """A pyproject.toml or a uv.toml, and the inputs that get its settings."""

    path: Path
    document: TomlDocument
    inputs: Inputs

    @property
    def uv_table(self) -> Keys:
        return UV if self.path.name == pyproject.PROJECT_FILE else ()

    def warn(self, keys: Keys, effect: str = "is ignored") -> None:
        """Note a key that is not obeyed. One of `DECIDING` changes the result."""
        if keys[-1] in DECIDING and self.document.find(*keys):
            self.ignore(keys, effect)
        else:
            self.inputs.warnings.append(self._line(keys, effect))

    def ignore(self, keys: Keys, effect: str = "is ignored") -> None:
        """Note that the result may differ from the tool's because of a key."""
        self.inputs.ignored.append(self._line(keys, effect))

    def _line(self, keys: Keys, effect: str) -> str:
        line = f"{self.document.origin(keys)}: {dotted(keys)} {effect}"
        # The last of the keys may be a position in a list.
        self.inputs.setting_keys[line] = [key for key in keys if isinstance(key, str)][-1]
        return line

    def add_link(self, place: str) -> None:
        """Add a value of --find-links. A path starts at the project."""
        if "://" not in place:
            place = relative_path(self.path.parent / place, Path.cwd())
        self.inputs.find_links.append(place)

    def set_default_index(self, url: str, keys: Keys) -> None:
        self.inputs.index_url = self.inputs.index_url or url
        if self.inputs.index_url != url:
            self.ignore(keys, "is ignored as the default index: an earlier input names another one")


def _apply_uv_keys(merged: UvSettings, of_uv: _File, own: _File) -> None:
    """Apply the keys of uv's file, and those of `own` pyproject.toml that count beside it."""
    in_force = {(each.file, each.keys) for each in merged.in_force}
    for setting in merged.written:
        file = of_uv if setting.file == of_uv.path else own
        keys = (*file.uv_table, *setting.keys)
        # uv.toml cannot have the environments, so they count beside it, as for `uv lock`.
        is_environments = setting.key.endswith("environments") and file is not of_uv
        counts = is_environments or (setting.file, setting.keys) in in_force
        # uv refuses an invalid value even if another one overrides it.
        _UvKeys(file.path, file.document, file.inputs if counts else Inputs(), merged).apply(keys)
        if not counts and setting.key in OF_PROJECTS and file is not of_uv:
            own.warn(keys, "is ignored: as for `uv pip compile`, uv.toml replaces [tool.uv]")
    _UvKeys(of_uv.path, of_uv.document, of_uv.inputs, merged).add_formats()


class _UvKeys(_File):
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
                inputs.excluded += [each.requirement.name for each in self.requirements(keys)]
            case "environments":
                inputs.environments += self.markers(keys)
            case "required-environments":
                inputs.required_environments += self.markers(keys)
            # The next three only check types: these keys count together, in `_add_uv_indexes` and
            # `add_formats`.
            case "index-url":
                document.get(str, *keys)
            case "no-binary" | "no-build" | "no-sources" if not isinstance(value, list):
                document.get(bool, *keys)
            case key if key in _LISTS:
                self.strings(keys)
            case "index-strategy" if value in INDEX_STRATEGIES:
                inputs.index_strategy = value
            case "find-links":
                for place in self.strings(keys):
                    self.add_link(place)
            case "no-index":
                inputs.no_index |= document.get(bool, *keys)
            case "allow-insecure-host":
                inputs.trusted_hosts += self.strings(keys)
            case "prerelease":
                self.prerelease(keys, ALL)
            case "prerelease-package":
                for name in document.get(dict, *keys):
                    self.prerelease((*keys, name), normalize(name))
            case "resolution":
                if document.get(str, *keys) not in RESOLUTIONS:
                    raise UsageError(f"resolution must be one of {', '.join(RESOLUTIONS)}")
                inputs.resolution = value
            case "exclude-newer":
                inputs.exclude_newer = NEVER if value is False else dates.date(str(value))
            case "exclude-newer-package":
                for name, date in document.get(dict, *keys).items():
                    limit = NEVER if date is False else dates.date(str(date))
                    inputs.exclude_newer_packages.setdefault(normalize(name), limit)
            case "config-settings":
                for name, given in document.get(dict, *keys).items():
                    values = given if isinstance(given, list) else [given]
                    inputs.config_settings += [f"{name}={each}" for each in values]
            case key if key not in READ_ELSEWHERE | WITHOUT_EFFECT:
                if value not in (_AS_DPIP_DOES.get(str(key)), False, [], {}):
                    self.warn(keys)

    def strings(self, keys: Keys) -> list[str]:
        return [text for _, text in self.document.items(str, *keys)]

    def add_formats(self) -> None:
        """Add which packages have no wheels, no builds or no sources."""
        no_binary, no_build, no_sources = (
            [name if name == ALL else normalize(name) for name in self.merged.packages(key)]
            for key in ("no-binary", "no-build", "no-sources")
        )
        apply_names(",".join(no_sources), self.inputs.no_sources, [])
        # For uv, a name always comes before all packages. For pip, the later option wins.
        options = [("--only-binary", no_build), ("--no-binary", no_binary)]
        for option, names in sorted(options, key=lambda each: ALL not in each[1]):
            self.inputs.apply(option, ",".join(names))
        if both := sorted({*no_binary} & {*no_build}):
            effect = f"is ignored for {', '.join(both)}: with no-binary, it would leave no file"
            for setting in self.merged.in_force:
                if setting.key in {"no-build", "no-build-package", "only-binary"} and setting.value:
                    self.ignore((*self.uv_table, *setting.keys), effect)

    def requirements(self, keys: Keys) -> list[UserRequirement]:
        """Return a list of requirements. Tables, which are for one dependent, are ignored."""
        requirements = []
        for at, item in self.document.items(object, *keys):
            if isinstance(item, dict):
                self.ignore(at)
            else:
                requirements.append(pyproject.requirement_at(self.document, at))
        return requirements

    def markers(self, keys: Keys) -> list[str]:
        value = self.document.find(*keys)
        strings = [value] if isinstance(value, str) else self.strings(keys)
        return [requirement.parse_marker(text) for text in strings]

    def prerelease(self, keys: Keys, name: str) -> None:
        mode, inputs = self.document.get(str, *keys), self.inputs
        if mode in {"allow", "disallow"}:
            (inputs.all_releases if mode == "allow" else inputs.only_final).append(name)
        elif mode not in {"if-necessary", "if-necessary-or-explicit"}:
            self.ignore(keys)
        elif name != ALL and self.merged.value("prerelease") in ("allow", "disallow"):
            # pip's options cannot except a package from their rule without giving it the other one.
            self.ignore(keys)


def _add_uv_indexes(file: _File, merged: UvSettings) -> None:
    """Add the indexes that uv asks for any package."""
    inputs, default = file.inputs, default_index(merged)
    if default and default.is_flat and len(declared_indexes(merged)) == 1:
        inputs.no_index |= not (inputs.index_url or inputs.extra_index_urls)
    for index in asked_indexes(merged):
        if index.is_flat:
            file.add_link(index.url)
            if not inputs.no_index:
                effect = "is read like --find-links: a newer version on an index wins"
                file.ignore((*file.uv_table, *index.setting.keys), effect)
        elif not index.is_default:
            inputs.extra_index_urls.append(index.url)
    if default and not default.is_flat:
        file.set_default_index(default.url, (*file.uv_table, *default.setting.keys))


def _read_index_rows(file: _File, environ: Mapping[str, str], *, has_uv_settings: bool) -> None:
    """Check the rows of indexes that a file has for any tool, and add the credentials of uv's."""
    document = file.document
    for reader in PROJECT_TOOLS:
        if not (table_keys := reader.index_tables.get(file.path.name)):
            continue
        for depth in range(1, len(table_keys)):
            document.get(dict, *table_keys[:depth])  # `[[tool.poetry]]` would hide its sources.
        indexes = reader.declared(file.path, document.data)
        for (keys, row), index in zip(
            list(document.items(dict, *table_keys)), indexes, strict=True
        ):
            for key in ("name", "url", "priority", "username", "password"):
                document.get(str, *keys, key)
            for key in sorted(row.keys() - INDEX_KEYS):
                if (key, row[key]) != ("verify_ssl", True):
                    file.warn((*keys, key))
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
    note_index(index, file.inputs, environ)
    if index.is_explicit:
        if index.is_default and has_uv_settings:
            file.ignore((*keys, "default"), "is ignored for an explicit index")
    elif not has_uv_settings:
        file.inputs.index_warnings.append(
            f"{document.origin(keys)}: {dotted(keys)} is used only for the sources that"
            " name it: uv takes its settings from another file"
        )
    elif not (index.is_flat or index.url.startswith(("http://", "https://", "${"))):
        raise document.error(keys, f"dpip cannot read the index {index.name!r}")
