"""What projects, scripts and the settings of tools add to the contents of requirements files."""

# ruff: noqa: RUF012 - `Inputs` is a msgspec.Struct, which copies an empty default

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Literal, NamedTuple

from dpip.base.secrets.url_secrets import bare_url
from dpip.resolver.formats.requirements_txt import Inputs

if TYPE_CHECKING:
    from dpip.base.http.credentials import KnownLogin
    from dpip.resolver.search.facts import PackageSource, Requirement
    from dpip.resolver.search.index_rule import IndexStrategy
    from dpip.resolver.search.request import Resolution, UserRequirement

Severity = Literal["stop", "warning", "note"]
"""With "stop", the tool would choose other packages. A "note" is about indexes, and only for
commands that do not have the rules of each tool, as prefetch has."""


class IgnoredSetting(NamedTuple):
    """A setting that dpip has read, and does not obey."""

    text: str
    """A sentence that names the setting and its place."""
    key: str | None = None
    value: Any = None
    severity: Severity = "stop"


class ProjectInputs(Inputs):
    """Requirements files, with the sources and limits that only projects and settings can have."""

    findings: list[IgnoredSetting] = []

    sources: list[PackageSource] = []
    """Where single packages come from, as in `[tool.uv.sources]`."""
    no_sources: list[str] = []
    """The names of the packages whose sources are ignored, or ":all:"."""
    credentials: list[str] = []
    """URLs of indexes with the credentials for their hosts."""
    known_logins: dict[str, KnownLogin] = {}
    """The indexes of projects and of settings that must not be asked without a login, by URL."""
    index_strategy: IndexStrategy | None = None
    """uv's `index-strategy`; None if it is not set."""

    overrides: list[UserRequirement] = []
    """Requirements that replace all others on the same project."""
    excluded: list[str] = []
    """Normalized names that are left out, whatever requires them."""
    ignore_requires_python: bool = False
    """Whether releases for other Pythons are accepted."""
    resolution: Resolution = "highest"
    """Whether the highest or the lowest versions are preferred."""
    exclude_newer: float | None = None
    """Seconds since the epoch; files uploaded at or after this time are ignored."""
    exclude_newer_packages: dict[str, float] = {}
    """The limits that replace `exclude_newer` for single packages, by normalized name."""
    environments: list[str] = []
    """Markers that limit a universal resolution."""
    required_environments: list[str] = []
    """Markers of the environments for which each package must be installable."""

    build_constraints: list[UserRequirement] = []
    """Limits on the versions in build environments."""
    config_settings: list[str] = []
    """Settings for build backends, each as `KEY=VALUE`."""
    forbids_builds: bool = False
    """Whether uv's settings outside of the projects allow no build at all."""
    no_build_isolation: bool = False
    """Whether builds use the installed packages."""

    # `without_builds.py` notes here what it has taken out of the requirements.
    dynamic: list[str] = []
    """The entries of `problems` that a build of the project would solve."""
    repositories: list[Requirement] = []
    """The requirements on git repositories."""
    limits_by_url: list[Requirement] = []
    """The overrides and constraints on a repository or a path."""
    for_other_targets: list[Requirement] = []
    """The requirements on URLs whose marker does not apply."""
    not_on_index: list[str] = []
    """A sentence for each requirement that is left out."""
    linked: list[str] = []
    """The names that have a wheel in --find-links."""
    local_wheels: list[str] = []
    """The paths of all wheels on this machine that are replaced by their dependencies."""

    def apply(self, option: str, value: str = "") -> None:
        """Obey an option of pip, and note if it replaces the default index of a project."""
        before = self.index_url or value
        replaces_default = option == "--index-url" and before != value
        if replaces_default and (option, before) not in self.index_lines:
            text = (
                f"the index {bare_url(self.written.get(before, before))} of a project or of uv is"
                " ignored as the default index: a later input names another one"
            )
            self.findings.append(IgnoredSetting(text))
        super().apply(option, value)
