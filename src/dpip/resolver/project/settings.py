"""The settings of a project that change which versions are chosen.

Each key of uv is obeyed, or has no effect on a resolution, or gives a warning that names it. A key
that is in no table here is of the third kind, so new keys of uv are not ignored in silence.
docs/reference/project-files.md lists them.
"""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Any

from dpip.base.errors import UsageError
from dpip.resolver import dates
from dpip.resolver.formats import pyproject, requirement
from dpip.resolver.formats.requirements_txt import apply_names
from dpip.resolver.formats.toml_document import dotted
from dpip.resolver.locations import expand_variables, relative_path
from dpip.resolver.names import normalize
from dpip.resolver.project.indexes import declared_indexes, login_of, with_login
from dpip.resolver.project.workspace import UV
from dpip.resolver.search.request import ALL, RESOLUTIONS

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from dpip.resolver.formats.requirements_txt import Inputs
    from dpip.resolver.formats.toml_document import Keys, TomlDocument
    from dpip.resolver.project.indexes import DeclaredIndex
    from dpip.resolver.project.workspace import ProjectFolder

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
        "trusted-publishing",
        "verify-hashes",
    ]
)
_AS_DPIP_DOES = {"index-strategy": "first-index", "fork-strategy": "requires-python"}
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
    """Add the settings of a project's workspace to `inputs`. Raises BadProject."""
    root = project.root
    document, table = root.uv_settings
    own = _Settings(root, root.document, inputs, environ)
    settings = _Settings(root, document, inputs, environ)
    if document is not root.document:
        for key in sorted(OF_PROJECTS & root.document.get(dict, *UV).keys()):
            own.apply((*UV, key))
    for keys in (table, (*table, "pip")):
        for key in document.get(dict, *keys):
            settings.apply((*keys, key))
    if project is not root:
        _Settings(project, project.document, inputs, environ).add_indexes("pyproject.toml")
    if document is not root.document:
        settings.add_indexes("uv.toml")
    own.add_indexes("pyproject.toml")
    for key in root.document.get(dict, "tool", "pdm", "resolution"):
        if key != "respect-source-order":
            own.warn(("tool", "pdm", "resolution", key))


class _Settings:
    """Applies the keys of one document."""

    def __init__(
        self,
        project: ProjectFolder,
        document: TomlDocument,
        inputs: Inputs,
        environ: Mapping[str, str],
    ) -> None:
        self.folder = project.folder
        self.document = document
        self.inputs = inputs
        self.environ = environ

    def apply(self, keys: Keys) -> None:
        key, value = str(keys[-1]), self.document.find(*keys)
        try:
            if key in OBEYED:
                OBEYED[key](self, keys)
            elif key not in READ_ELSEWHERE | WITHOUT_EFFECT and value not in (
                _AS_DPIP_DOES.get(key), False, [], {},
            ):  # fmt: skip
                self.warn(keys)
        except UsageError as error:
            if "origin" in error.context:
                raise
            raise self.document.error(keys, error.message) from None

    def warn(self, keys: Keys, effect: str = "is ignored") -> None:
        self.inputs.warnings.append(f"{self.document.origin(keys)}: {dotted(keys)} {effect}")

    def texts(self, keys: Keys) -> list[str]:
        return [text for _, text in self.document.items(str, *keys)]

    def names(self, keys: Keys) -> list[str]:
        """Return a list of packages, or all of them for `true`."""
        value = self.document.find(*keys)
        return ([ALL] if value else []) if isinstance(value, bool) else self.texts(keys)

    def requirements(self, keys: Keys) -> list[Any]:
        """Return a list of requirements. Tables, which are for one dependent, give a warning."""
        found = []
        for at, item in self.document.items(object, *keys):
            if isinstance(item, dict):
                self.warn(at)
            else:
                found.append(pyproject.requirement_at(self.document, at))
        return found

    def markers(self, keys: Keys) -> list[str]:
        value = self.document.find(*keys)
        texts = [value] if isinstance(value, str) else self.texts(keys)
        return [requirement.parse(f"environment ; {text}").marker for text in texts]

    # -- indexes

    def add_indexes(self, kind: str) -> None:
        indexes = list(declared_indexes(self.document, kind))
        primary = [
            each
            for each in indexes
            if each.tool == "poetry" and each.row.get("priority", "primary") == "primary"
        ]
        # With a primary source, poetry asks the default index only if that is listed, too.
        has_default = any(each.tool == "poetry" and not each.url for each in indexes)
        last = primary[-1] if primary and not has_default else None
        for index in indexes:
            for key in sorted(index.row.keys() - INDEX_KEYS):
                if (key, index.row[key]) != ("verify_ssl", True):
                    self.warn((*index.keys, key))
            if index.row.get("priority") in {"supplemental", "secondary"} and index.url:
                self.warn((*index.keys, "priority"), "is ignored: this index is asked first")
            if index.url:
                self._add_index(index, is_default=index.is_default or index is last)

    def _add_index(self, index: DeclaredIndex, *, is_default: bool) -> None:
        inputs = self.inputs
        url = expand_variables(index.url, self.environ) if index.tool == "pdm" else index.url
        inputs.written[url] = index.url
        user, password = (
            expand_variables(self.document.get(str, *index.keys, key), self.environ)
            for key in ("username", "password")
        )
        if login := (user, password) if password else login_of(index.name, self.environ):
            inputs.logins.append(with_login(url, login))
        if index.is_explicit:
            if is_default:
                self.warn((*index.keys, "default"), "is ignored for an explicit index")
        elif index.is_flat:
            self.add_find_links(url)
        elif not url.startswith(("http://", "https://", "${")):
            raise self.document.error(index.keys, f"dpip cannot read the index {index.name!r}")
        elif is_default:
            inputs.index_url = inputs.index_url or url
        else:
            inputs.extra_index_urls.append(url)

    def add_find_links(self, place: str) -> None:
        self.inputs.find_links.append(
            place if "://" in place else relative_path(self.folder / place, Path.cwd())
        )

    def find_links(self, keys: Keys) -> None:
        for place in self.texts(keys):
            self.add_find_links(place)

    def index_url(self, keys: Keys) -> None:
        self.inputs.index_url = self.document.get(str, *keys)

    def no_index(self, keys: Keys) -> None:
        self.inputs.no_index |= self.document.get(bool, *keys)

    # -- versions and files

    def no_binary(self, keys: Keys) -> None:
        apply_names(",".join(self.names(keys)), self.inputs.no_binary, self.inputs.only_binary)

    def only_binary(self, keys: Keys) -> None:
        apply_names(",".join(self.names(keys)), self.inputs.only_binary, self.inputs.no_binary)

    def no_sources(self, keys: Keys) -> None:
        apply_names(",".join(self.names(keys)), self.inputs.no_sources, [])

    def prerelease(self, keys: Keys, name: str = ALL) -> None:
        mode, inputs = self.document.get(str, *keys), self.inputs
        if mode in {"allow", "disallow"}:
            (inputs.all_releases if mode == "allow" else inputs.only_final).append(name)
        elif mode not in {"if-necessary", "if-necessary-or-explicit"}:
            self.warn(keys)

    def prerelease_package(self, keys: Keys) -> None:
        for name in self.document.get(dict, *keys):
            self.prerelease((*keys, name), normalize(name))

    def resolution(self, keys: Keys) -> None:
        value = self.document.get(str, *keys)
        if value not in RESOLUTIONS:
            raise UsageError(f"resolution must be one of {', '.join(RESOLUTIONS)}")
        self.inputs.resolution = RESOLUTIONS[RESOLUTIONS.index(value)]

    def exclude_newer(self, keys: Keys) -> None:
        value = self.document.find(*keys)
        self.inputs.exclude_newer = None if value is False else dates.date(str(value))

    def exclude_newer_package(self, keys: Keys) -> None:
        for name, value in self.document.get(dict, *keys).items():
            limit = dates.NEVER if value is False else dates.date(str(value))
            self.inputs.exclude_newer_packages[normalize(name)] = limit

    def exclude_dependencies(self, keys: Keys) -> None:
        self.inputs.excluded += [each.requirement.name for each in self.requirements(keys)]

    def config_settings(self, keys: Keys) -> None:
        for name, value in self.document.get(dict, *keys).items():
            values = value if isinstance(value, list) else [value]
            self.inputs.config_settings += [f"{name}={each}" for each in values]


def _adding(
    field: str, read: Callable[[_Settings, Keys], list[Any]]
) -> Callable[[_Settings, Keys], None]:
    """Return a function that adds the value of a key to a list in `Inputs`."""
    return lambda settings, keys: getattr(settings.inputs, field).extend(read(settings, keys))


OBEYED: Mapping[str, Callable[[_Settings, Keys], None]] = {
    "constraint-dependencies": _adding("constraints", _Settings.requirements),
    "override-dependencies": _adding("overrides", _Settings.requirements),
    "build-constraint-dependencies": _adding("build_constraints", _Settings.requirements),
    "exclude-dependencies": _Settings.exclude_dependencies,
    "environments": _adding("environments", _Settings.markers),
    "required-environments": _adding("required_environments", _Settings.markers),
    "index-url": _Settings.index_url,
    "extra-index-url": _adding("extra_index_urls", _Settings.texts),
    "find-links": _Settings.find_links,
    "no-index": _Settings.no_index,
    "allow-insecure-host": _adding("trusted_hosts", _Settings.texts),
    "no-binary": _Settings.no_binary,
    "no-binary-package": _Settings.no_binary,
    "no-build": _Settings.only_binary,
    "no-build-package": _Settings.only_binary,
    "only-binary": _Settings.only_binary,
    "no-sources": _Settings.no_sources,
    "no-sources-package": _Settings.no_sources,
    "prerelease": _Settings.prerelease,
    "prerelease-package": _Settings.prerelease_package,
    "resolution": _Settings.resolution,
    "exclude-newer": _Settings.exclude_newer,
    "exclude-newer-package": _Settings.exclude_newer_package,
    "config-settings": _Settings.config_settings,
}
