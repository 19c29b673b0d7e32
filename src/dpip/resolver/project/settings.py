"""The settings of a project that change which versions are chosen.

`tools/uv_merge.py` says which of uv's keys count, and in which order its indexes are asked. This
module checks their values, and turns them into `Inputs`.

Each key of uv is obeyed, or has no effect on a resolution, or gives a warning that names it. A key
that is not named here is of the third kind, so new keys of uv are not ignored in silence.
docs/reference/project-files.md lists them.
"""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import msgspec
from msgspec.structs import replace

from dpip.base.errors import UsageError
from dpip.base.url_secrets import expand_variables
from dpip.resolver import dates
from dpip.resolver.formats import pyproject, requirement
from dpip.resolver.formats.requirements_txt import Inputs, apply_names
from dpip.resolver.formats.toml_document import dotted
from dpip.resolver.locations import relative_path
from dpip.resolver.names import normalize
from dpip.resolver.project.indexes import credentials_of, declared_indexes, with_credentials
from dpip.resolver.project.sources import names_from_pypi
from dpip.resolver.project.workspace import UV
from dpip.resolver.search.index_rule import INDEX_STRATEGIES
from dpip.resolver.search.request import ALL, NEVER, RESOLUTIONS
from dpip.tools import IndexChoice
from dpip.tools.uv_merge import OF_PROJECTS, UvSettings
from dpip.tools.uv_settings import settings_file_in

if TYPE_CHECKING:
    from collections.abc import Mapping

    from dpip.resolver.formats.toml_document import Keys, TomlDocument
    from dpip.resolver.project.indexes import DeclaredIndex
    from dpip.resolver.project.workspace import ProjectFolder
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

    Args:
        project: Any member of the workspace, or a project without one.
        inputs: The options so far, which are changed in place.
        environ: The environment variables, which may have credentials for indexes.
        for_uv_pip: Whether to read uv's settings as `uv pip compile` does, or else as `uv sync`.
    """
    root = project.root
    own_path = path = root.folder / pyproject.PROJECT_FILE
    if not root.is_script:
        path = settings_file_in(root.folder)
        inputs.uv_settings_files.append(str(path))
    document, table = (root.document, UV) if path == own_path else (root.files.document(path), ())
    merged = UvSettings(
        {path: document.get(dict, *table)},
        {},
        is_for_pip=for_uv_pip,
        root={own_path: root.document.get(dict, *UV)},
    )
    own = _Settings(root.folder, root.document, inputs, environ, merged)
    settings = replace(own, document=document)
    in_force = {(each.file, each.keys) for each in merged.in_force}
    for setting in merged.written:
        reader, start = (settings, table) if setting.file == path else (own, UV)
        keys = (*start, *setting.keys)
        # uv.toml cannot have the environments, so they count beside it, as for `uv lock`.
        is_environments = setting.key.endswith("environments") and reader is own
        if is_environments or (setting.file, setting.keys) in in_force:
            reader.apply(keys)
            continue
        # uv refuses an invalid value even if another one overrides it.
        replace(reader, inputs=Inputs()).apply(keys)
        if setting.key in OF_PROJECTS and setting.file != path:
            own.warn(keys, "is ignored: as for `uv pip compile`, uv.toml replaces [tool.uv]")
    settings.add_formats(table)
    if project is not root:
        member = replace(own, folder=project.folder, document=project.document)
        member.add_indexes("pyproject.toml", has_uv_settings=False)
    settings.add_uv_indexes(table)
    if path != own_path:
        settings.add_indexes("uv.toml")
    own.add_indexes("pyproject.toml", has_uv_settings=path == own_path)
    for key in root.document.get(dict, "tool", "pdm", "resolution"):
        if key != "respect-source-order":
            own.warn(("tool", "pdm", "resolution", key))


class _Settings(msgspec.Struct):
    """Applies the keys of one document, which is in `folder`."""

    folder: Path
    document: TomlDocument
    inputs: Inputs
    environ: Mapping[str, str]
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
            # The next three only check types: these keys count together, in `add_uv_indexes` and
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
                inputs.find_links += map(self.place, self.strings(keys))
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

    def warn(self, keys: Keys, effect: str = "is ignored") -> None:
        # The last key of a whole index is its position.
        is_index_rule = keys[-1] in {"priority", "exclude_packages"} or isinstance(keys[-1], int)
        warnings = self.inputs.index_warnings if is_index_rule else self.inputs.warnings
        warnings.append(f"{self.document.origin(keys)}: {dotted(keys)} {effect}")

    def strings(self, keys: Keys) -> list[str]:
        return [text for _, text in self.document.items(str, *keys)]

    def add_formats(self, table: Keys) -> None:
        """Add which packages have no wheels, no builds or no sources. `table` has uv's keys."""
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
                    self.warn((*table, *setting.keys), effect)

    def requirements(self, keys: Keys) -> list[UserRequirement]:
        """Return a list of requirements. Tables, which are for one dependent, give a warning."""
        requirements = []
        for at, item in self.document.items(object, *keys):
            if isinstance(item, dict):
                self.warn(at)
            else:
                requirements.append(pyproject.requirement_at(self.document, at))
        return requirements

    def markers(self, keys: Keys) -> list[str]:
        value = self.document.find(*keys)
        strings = [value] if isinstance(value, str) else self.strings(keys)
        return [requirement.parse_marker(text) for text in strings]

    def place(self, written: str) -> str:
        """Return a value of --find-links. A path starts at the project."""
        return written if "://" in written else relative_path(self.folder / written, Path.cwd())

    def prerelease(self, keys: Keys, name: str) -> None:
        mode, inputs = self.document.get(str, *keys), self.inputs
        if mode in {"allow", "disallow"}:
            (inputs.all_releases if mode == "allow" else inputs.only_final).append(name)
        elif mode not in {"if-necessary", "if-necessary-or-explicit"}:
            self.warn(keys)
        elif name != ALL and self.merged.value("prerelease") in ("allow", "disallow"):
            # pip's options cannot except a package from their rule without giving it the other one.
            self.warn(keys)

    # -- indexes

    def add_uv_indexes(self, table: Keys) -> None:
        """Add the indexes that uv asks for any package. `table` has uv's keys."""
        inputs, default = self.inputs, self.merged.default_index
        if default and default.is_flat and len(self.merged.declared_indexes) == 1:
            inputs.no_index |= not (inputs.index_url or inputs.extra_index_urls)
        for index in self.merged.indexes:
            if index.is_flat:
                inputs.find_links.append(self.place(index.url))
                if not inputs.no_index:
                    effect = "is read like --find-links: a newer version on an index wins"
                    self.warn((*table, *index.setting.keys), effect)
            elif not index.is_default:
                inputs.extra_index_urls.append(index.url)
        if default and not default.is_flat:
            self._set_default(default.url, (*table, *default.setting.keys))

    def _set_default(self, url: str, keys: Keys) -> None:
        self.inputs.index_url = self.inputs.index_url or url
        if self.inputs.index_url != url:
            self.warn(keys, "is ignored as the default index: an earlier input names another one")

    def add_indexes(self, kind: str, *, has_uv_settings: bool = True) -> None:
        """Check the document's rows of indexes, add their credentials, and add poetry's and pdm's.

        Unless it `has_uv_settings`, those of uv are only for sources.
        """
        indexes = list(declared_indexes(self.document, kind))
        priorities = {x.keys: self.document.get(str, *x.keys, "priority") for x in indexes}
        ranked = [each for each in indexes if each.tool.index_choice is IndexChoice.BY_PRIORITY]
        primary = [each for each in ranked if priorities[each.keys] in {"", "primary"}]
        public = [each for each in ranked if not each.url]
        from_public = list(names_from_pypi(self.document)) if ranked else []
        self.inputs.from_default_index += from_public
        for index in public:
            if index.is_explicit and from_public:
                self.warn((*index.keys, "priority"), "is ignored: PyPI is asked last for any name")
        # With a primary source, poetry asks PyPI only if that is listed, too. So the last one takes
        # its place, unless another index has done so.
        keeps_public = any(from_public or not each.is_explicit for each in public)
        is_replaced = self.inputs.index_url or any(each.is_default for each in ranked)
        last = primary[-1] if primary and not (keeps_public or is_replaced) else None
        for index in indexes:
            for key in sorted(index.row.keys() - INDEX_KEYS):
                if (key, index.row[key]) != ("verify_ssl", True):
                    self.warn((*index.keys, key))
            if priorities[index.keys] in {"supplemental", "secondary"} and index.url:
                self.warn((*index.keys, "priority"), "is ignored: this index is asked first")
            if index.tool.reads_uv_settings and not (has_uv_settings or index.is_explicit):
                why = "uv takes its settings from another file"
                self.warn(index.keys, f"is used only for the sources that name it: {why}")
                self._add_index(index._replace(is_explicit=True), is_default=False)
            elif index.url:
                self._add_index(index, is_default=index.is_default or index is last)

    def _add_index(self, index: DeclaredIndex, *, is_default: bool) -> None:
        inputs = self.inputs
        url = index.url
        if index.tool.expands_index_urls:
            url = expand_variables(url, self.environ)
        inputs.written[url] = index.url
        user, password = (
            expand_variables(self.document.get(str, *index.keys, key), self.environ)
            for key in ("username", "password")
        )
        if (
            credentials := (user, password)
            if password
            else credentials_of(index.name, url, self.environ)
        ):
            inputs.credentials.append(with_credentials(url, credentials))
        if index.is_explicit:
            if is_default:
                self.warn((*index.keys, "default"), "is ignored for an explicit index")
        elif not (index.is_flat or url.startswith(("http://", "https://", "${"))):
            raise self.document.error(index.keys, f"dpip cannot read the index {index.name!r}")
        elif index.tool.reads_uv_settings:
            return  # `add_uv_indexes` has put it in its place.
        elif index.is_flat:
            inputs.find_links.append(self.place(url))
        elif is_default:
            self._set_default(url, index.keys)
        elif url != inputs.index_url:
            inputs.extra_index_urls.append(url)
