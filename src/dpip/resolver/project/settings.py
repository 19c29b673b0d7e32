"""The settings of a project that change which versions are chosen.

Each key of uv is obeyed, or has no effect on a resolution, or gives a warning that names it. A key
that is not named here is of the third kind, so new keys of uv are not ignored in silence.
docs/reference/project-files.md lists them.
"""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from dpip.base.errors import UsageError
from dpip.base.url_secrets import expand_variables
from dpip.resolver import dates
from dpip.resolver.formats import pyproject, requirement
from dpip.resolver.formats.requirements_txt import apply_names
from dpip.resolver.formats.toml_document import dotted
from dpip.resolver.locations import relative_path
from dpip.resolver.names import normalize
from dpip.resolver.project.indexes import credentials_of, declared_indexes, with_credentials
from dpip.resolver.project.workspace import UV
from dpip.resolver.search.index_rule import INDEX_STRATEGIES
from dpip.resolver.search.request import ALL, NEVER, RESOLUTIONS
from dpip.tools import IndexChoice

if TYPE_CHECKING:
    from collections.abc import Mapping

    from dpip.resolver.formats.requirements_txt import Inputs
    from dpip.resolver.formats.toml_document import Keys, TomlDocument
    from dpip.resolver.project.indexes import DeclaredIndex
    from dpip.resolver.project.workspace import ProjectFolder
    from dpip.resolver.search.request import UserRequirement

READ_ELSEWHERE = frozenset(
    {"sources", "workspace", "package", "dev-dependencies", "dependency-groups", "index", "pip"}
)
OF_PROJECTS = frozenset(
    [
        "constraint-dependencies",
        "override-dependencies",
        "exclude-dependencies",
        "build-constraint-dependencies",
        "environments",
        "required-environments",
    ]
)
"""The keys that count in pyproject.toml even if there is a uv.toml."""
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


def apply_settings(project: ProjectFolder, inputs: Inputs, environ: Mapping[str, str]) -> None:
    """Add the settings of a project's workspace to `inputs`. Raises BadProject.

    Args:
        project: Any member of the workspace, or a project without one.
        inputs: The options so far, which are changed in place.
        environ: The environment variables, which may have credentials for indexes.
    """
    root = project.root
    document, table = root.uv_settings
    if not root.is_script:
        name = pyproject.PROJECT_FILE if document is root.document else "uv.toml"
        inputs.uv_settings_files.append(str(root.folder / name))
    own = _Settings(root.folder, root.document, inputs, environ)
    settings = _Settings(root.folder, document, inputs, environ)
    if document is not root.document:
        for key in sorted(OF_PROJECTS & root.document.get(dict, *UV).keys()):
            own.apply((*UV, key))
    for keys in (table, (*table, "pip")):
        for key in document.get(dict, *keys):
            settings.apply((*keys, key))
    if project is not root:
        member = _Settings(project.folder, project.document, inputs, environ)
        member.add_indexes("pyproject.toml", has_uv_settings=False)
    if document is not root.document:
        settings.add_indexes("uv.toml")
    own.add_indexes("pyproject.toml", has_uv_settings=document is root.document)
    for key in root.document.get(dict, "tool", "pdm", "resolution"):
        if key != "respect-source-order":
            own.warn(("tool", "pdm", "resolution", key))


class _Settings(msgspec.Struct):
    """Applies the keys of one document, which is in `folder`."""

    folder: Path
    document: TomlDocument
    inputs: Inputs
    environ: Mapping[str, str]

    def apply(self, keys: Keys) -> None:
        try:
            self._obey(keys)
        except UsageError as error:
            if "origin" in error.context:
                raise
            raise self.document.error(keys, error.message) from None

    def _obey(self, keys: Keys) -> None:  # noqa: PLR0912, PLR0915 - one for each key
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
            case "index-url":
                inputs.index_url = document.get(str, *keys)
            case "extra-index-url":
                inputs.extra_index_urls += self.strings(keys)
            case "index-strategy" if value in INDEX_STRATEGIES:
                inputs.index_strategy = value
            case "find-links":
                inputs.find_links += map(self.place, self.strings(keys))
            case "no-index":
                inputs.no_index |= document.get(bool, *keys)
            case "allow-insecure-host":
                inputs.trusted_hosts += self.strings(keys)
            case "no-binary" | "no-binary-package":
                inputs.apply("--no-binary", self.names(keys))
            case "no-build" | "no-build-package" | "only-binary":
                inputs.apply("--only-binary", self.names(keys))
            case "no-sources" | "no-sources-package":
                apply_names(self.names(keys), inputs.no_sources, [])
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
                    inputs.exclude_newer_packages[normalize(name)] = limit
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

    def names(self, keys: Keys) -> str:
        """Return a list of packages, or all of them for `true`, as pip's options have it."""
        value = self.document.find(*keys)
        return (ALL if value else "") if isinstance(value, bool) else ",".join(self.strings(keys))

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

    # -- indexes

    def add_indexes(self, kind: str, *, has_uv_settings: bool = True) -> None:
        """Add the document's indexes. Unless it `has_uv_settings`, uv's are only for sources."""
        indexes = list(declared_indexes(self.document, kind))
        ranked = [each for each in indexes if each.tool.index_choice is IndexChoice.BY_PRIORITY]
        primary = [each for each in ranked if each.row.get("priority", "primary") == "primary"]
        # With a primary source, poetry asks the default index only if that is listed, too.
        has_default = any(not each.url for each in ranked)
        last = primary[-1] if primary and not has_default else None
        for index in indexes:
            for key in sorted(index.row.keys() - INDEX_KEYS):
                if (key, index.row[key]) != ("verify_ssl", True):
                    self.warn((*index.keys, key))
            if index.row.get("priority") in {"supplemental", "secondary"} and index.url:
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
        elif index.is_flat:
            inputs.find_links.append(self.place(url))
        elif not url.startswith(("http://", "https://", "${")):
            raise self.document.error(index.keys, f"dpip cannot read the index {index.name!r}")
        elif is_default:
            inputs.index_url = inputs.index_url or url
        else:
            inputs.extra_index_urls.append(url)
