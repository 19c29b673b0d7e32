"""The types for indexes, and the questions about a project that each tool's module answers.

Each command imports this module before it starts a tool, so it must be quick to import.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from dpip.base.http.urls import index_root
from dpip.base.secrets.url_secrets import expand_variables, hide_secrets
from dpip.projects.keys import GUIDING, UV_KEYS, KeyEffect
from dpip.tools import is_lock
from dpip.tools.files import (
    PROJECT_FILE,
    Table,
    array,
    read_toml,
    rows,
    table,
)
from dpip.tools.uv_merge import UvSetting

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Mapping

    from dpip.base.http.invitation import Invitation
    from dpip.projects.inputs import ProjectInputs
    from dpip.resolver.inputs import IndexRule, IndexStrategy
    from dpip.tools import CommandLine, Tool


_DECIDING = (
    *("binary", "constraint", "override", "exclude", "find-links", "no-index", "requirement"),
    *("prerelease", "all-releases", "only-final", "resolution", "strategy", "uploaded-prior-to"),
    *("no-build", "extra-build", "config-setting", "no-sources", "torch-backend", "use-uv"),
)
"""Parts of the names of settings that change which files a tool asks for."""
_DECIDING_NAMES = frozenset({"pre", "python", "upgrade", "platform", "python-version"})
DEV_GROUP = "dev"
_URL = r"(?i)https?://[^\s\"']+"


class NamedIndex(NamedTuple):
    """An index that a project, a setting, a variable or an option names."""

    url: str
    """The URL as written: it may be a path, or have credentials or variables. "" means PyPI."""
    tool: str = ""
    """The name of the tool whose files or variables name the index; "" for no particular tool."""
    name: str = ""
    """The name by which sources and logins refer to the index; "" if they cannot."""
    file: Path | None = None
    """The file that names the index; None for a variable, an option, or pip's settings."""
    is_default: bool = False
    """Whether the index is PyPI, or takes PyPI's place."""
    is_explicit: bool = False
    """Whether the index is only for the packages that name it, or for one command."""
    is_supplemental: bool = False
    """Whether the index is asked only for the requirements that earlier indexes cannot meet."""
    is_flat: bool = False
    """Whether the index is one page or folder that lists all its files, as for --find-links."""
    included: tuple[str, ...] = ()
    """Shell patterns of the names that only this index is asked for."""
    excluded: tuple[str, ...] = ()
    """Shell patterns of the names that this index is not asked for."""
    login: tuple[str, str] | None = None
    """The user name and the password that are written beside the URL."""
    authenticate: str = "auto"
    """Whether requests have credentials "always" or "never", by uv's setting of that name."""
    has_variables: bool = False
    """Whether the tool replaces `${NAME}` in the URL."""
    file_origin: str | None = None
    """The origin of the index's files, such as "https://files.example", if it is known."""
    setting: UvSetting = UvSetting("", None)
    """For uv, the key or the variable that names the index."""

    @property
    def for_all_names(self) -> bool:
        """Whether the index is for any package, and not for chosen ones or for one command."""
        return not (self.is_explicit or self.included)

    def expanded(self, environ: Mapping[str, str]) -> NamedIndex:
        """Return the index with its variables expanded. A stranger's file may name any secret."""
        if not self.has_variables:
            return self
        return self._replace(url=expand_variables(self.url, environ))


class Indexes(NamedTuple):
    """Where a tool looks for the packages of a project, and how it chooses among those places.

    The three fields after `declared` are those of the resolver's `IndexRule`.
    """

    declared: tuple[NamedIndex, ...] = ()
    """All indexes, by priority."""
    strategy: IndexStrategy = "first-index"
    mixes_files: bool = False
    skips_forbidden: bool = False
    is_for_locked: bool = False
    """Whether locked packages are looked for on all indexes, whatever the lock file says."""
    no_index: bool = False
    """Whether only the flat indexes count."""

    def adding(self, indexes: Iterable[NamedIndex]) -> Indexes:
        """Return a copy with further indexes at the end."""
        return self._replace(declared=(*self.declared, *indexes))

    def with_public(self, url: str) -> Indexes:
        """Return a copy in which PyPI has a URL: its own, or that of what takes its place."""
        declared = (index._replace(url=index.url or url) for index in self.declared)
        return self._replace(declared=tuple(declared))

    @property
    def asked(self) -> list[NamedIndex]:
        """The indexes that are asked for the page of a package that has no source of its own."""
        return [index for index in self.declared if not (index.is_explicit or index.is_flat)]

    @property
    def urls(self) -> tuple[str, ...]:
        """The URLs that are searched for every package, in order and without credentials."""
        return index_roots(index.url for index in self.asked)

    @property
    def default(self) -> str:
        """The URL of the default index; "" if none is named, as for PyPI in a `NamedIndex`."""
        roots = index_roots(index.url for index in self.declared if index.is_default)
        return roots[0] if roots else ""

    @property
    def link_pages(self) -> tuple[str, ...]:
        """The URLs of the flat indexes that are on the web."""
        urls = (index.url for index in self.declared if index.is_flat)
        return tuple(url for url in urls if index_root(url))

    @property
    def not_followed(self) -> list[str]:
        """The indexes that are no URL, such as a folder or `${URL}`. No other may stand in."""
        urls = (index.url for index in self.declared if index.url and not index.is_explicit)
        return [hide_secrets(url) for url in urls if not index_root(url)]

    @property
    def rule(self) -> IndexRule:
        """The rule by which the resolver chooses among these indexes."""
        from dpip.resolver.inputs import IndexRule  # noqa: PLC0415 - slow, and only for resolving

        asked = [(root, index) for index in self.asked if (root := index_root(index.url))]
        primary = {root for root, index in asked if not index.is_supplemental}
        return IndexRule(
            self.strategy,
            self.mixes_files,
            self.skips_forbidden,
            supplemental=frozenset(self.urls) - primary,
            included=tuple((root, name) for root, index in asked for name in index.included),
            excluded=tuple((root, name) for root, index in asked for name in index.excluded),
        )


def index_roots(urls: Iterable[str]) -> tuple[str, ...]:
    """Return the valid URLs among `urls`, each once and without its credentials."""
    return tuple(dict.fromkeys(filter(None, map(index_root, urls))))


def indexes_in(text: str, tool: str = "") -> list[NamedIndex]:
    """Return an index for each URL in the value of a variable or an option."""
    return [NamedIndex(url, tool) for url in re.findall(_URL, text)]


class PartSelection(NamedTuple):
    """The options with which a user chooses parts of a project. All names are normalized."""

    no_dev: bool = False
    groups: tuple[str, ...] = ()
    no_groups: tuple[str, ...] = ()
    extras: tuple[str, ...] = ()
    packages: tuple[str, ...] = ()

    def options(self) -> list[str]:
        """Return the words for a command line of dpip, or of `uv sync`."""
        words = ["--no-dev"] if self.no_dev else []
        words += repeated("--group", self.groups) + repeated("--no-group", self.no_groups)
        return words + repeated("--extra", self.extras) + repeated("--package", self.packages)


def repeated(option: str, values: Iterable[str]) -> list[str]:
    """Return the words that give an option once for each value."""
    return [word for value in values for word in (option, value)]


class ProjectTool:
    """How one tool reads its projects. Its files may be a stranger's, so no type is trusted."""

    tool: Tool
    index_tables: Mapping[str, tuple[str, ...]] = {}
    """The keys that lead to the array of indexes in a file, by the name of that file."""
    index_variables: tuple[str, ...] = ()
    own_files: tuple[str, ...] = ()
    """The names of the files beside a project that have the tool's settings."""
    install_command: tuple[str, ...] = ()
    """The subcommand that installs a project, and its options for all extras and groups."""
    upgrade_command: str | None = None
    """The command that locks and installs another release of the package whose name follows it."""
    keyring_prefix = ""
    """What stands before the name of an index in the keyring's entry for its password."""
    login_advice = "add the login for {url} to ~/.netrc"
    """How a user gives the tool's stored login to the index with a `{name}` and a `{url}`."""
    package_switch: str | None = None
    """The key in the tool's table of pyproject.toml that says whether the project is built."""
    keys_that_fetch_more: tuple[tuple[str, ...], ...] = ()
    """The keys in the tool's table with which an install needs more than the lock file has."""
    obeyed_outside: tuple[str, ...] = ()
    """The keys that `add_limits` obeys in the user's own settings and in variables."""
    keys_with_groups: tuple[str, ...] = ()
    """The keys in the tool's table with dependency groups that dpip reads only from a lock file."""

    def is_configured_in(self, folder: Path, pyproject: Table) -> bool:
        """Return whether the files in a folder show that no other tool installs its project."""
        return False

    def has_indexes_in(self, folder: Path, pyproject: Table) -> bool:
        """Return whether a project's own files name an index for this tool."""
        return bool(self.declared(folder / PROJECT_FILE, pyproject))

    def indexes(self, path: Path, environ: Mapping[str, str]) -> Indexes:
        """Return where the tool looks for the packages of a project's file. `path` is absolute."""
        raise NotImplementedError

    def declared(self, path: Path, document: Table) -> list[NamedIndex]:
        """Return the indexes that a file declares for this tool. `document` is its contents."""
        if not (keys := self.index_tables.get(path.name)):
            return []
        indexes = []
        for row in rows(document, *keys):
            url, name = str(row.get("url", "")), str(row.get("name", ""))
            indexes.append(self.with_role(NamedIndex(url, self.tool.name, name, path), row))
        return indexes

    def with_role(self, index: NamedIndex, row: Table) -> NamedIndex:
        """Return an index with what its row says besides the name and the URL."""
        return index

    def configured(self, folder: Path, environ: Mapping[str, str]) -> Iterable[NamedIndex]:
        """Return all indexes in the tool's variables and settings, even those it would not ask."""
        values = (environ.get(name, "") for name in self.index_variables)
        return indexes_in(" ".join(values), self.tool.name)

    def possible(self, command: CommandLine) -> Iterable[NamedIndex]:
        """Return the indexes that the tool may use in any command: one tool may start another."""
        return self.configured(command.project, command.environ)

    def login(self, index: NamedIndex, environ: Mapping[str, str]) -> tuple[str, str] | None:
        """Return the user name and the password that variables give to the name of an index."""
        return None

    def stored_login(self, index: NamedIndex, environ: Mapping[str, str]) -> tuple[str, str] | None:
        """Return the tool's stored login for the name of an index, whatever its URL is."""
        return None

    def login_files(self, environ: Mapping[str, str]) -> list[Path]:
        """Return the user's files that have only logins, unlike those of `settings`."""
        return []

    def users_indexes(self, name: str, environ: Mapping[str, str]) -> Iterable[NamedIndex]:
        """Return the indexes in the user's own files and variables, at least those of a name."""
        # At the root of the file system, tools find no project, and read only the user's files.
        return self.configured(Path(Path.cwd().anchor), environ)

    def settings(self, path: Path, environ: Mapping[str, str]) -> dict[Path, Table]:
        """Return the tool's settings for installing `path`, by file, except those read with it."""
        return {}

    def check_no_mirror(self, folder: Path, environ: Mapping[str, str]) -> None:
        """Raise UsageError if the tool would ask a mirror, and dpip the index behind it."""

    def add_limits(self, folder: Path, environ: Mapping[str, str], inputs: ProjectInputs) -> None:
        """Add the tool's limits on versions that `settings.py` does not read. Raises UsageError."""

    def ignored_settings(self, path: Path, environ: Mapping[str, str]) -> Iterator[tuple[str, Any]]:
        """Yield name and value of settings that change an install, and that dpip does not obey."""
        tool = self.tool

        def counts(key: str) -> bool:
            if key.replace("_", "-") in self.obeyed_outside:
                return False
            is_settled_by_lock = is_lock(path.name) and only_guides_resolving(key)
            return is_deciding(key) and not is_settled_by_lock

        for name, value in sorted(environ.items()):
            prefix, _, key = name.lower().partition("_")
            # The variables that name a Python are obeyed.
            if prefix == tool.name and value and key != "python" and counts(key):
                yield f"the variable {name}", value
        # A lock file is read with the project beside it.
        project_file = path.with_name(PROJECT_FILE) if path.name == tool.lock_name else path
        for place, document in self.settings(project_file, environ).items():
            for key, value in {**document, **table(document, "installer")}.items():
                # pdm's table `strategy` is about adding and updating packages.
                if key not in {"python", "strategy"} and counts(key):
                    yield f"{key} in {place}", value
        project = table(read_toml(path.with_name(PROJECT_FILE)), "tool", tool.name)
        for keys in self.keys_that_fetch_more:
            if setting := table(project, *keys[:-1]).get(keys[-1]):
                yield f"tool.{tool.name}.{'.'.join(keys)}", setting

    def install_commands(self, path: Path) -> list[tuple[str, ...]]:
        """Return the command that installs all of a project, then the plain one."""
        return [(self.tool.name, *self.install_command), (self.tool.name, self.install_command[0])]

    def groups(self, pyproject: Table) -> list[str]:
        """Return the names of a project's dependency groups, as they are written."""
        old_group = [DEV_GROUP] if "dev-dependencies" in table(pyproject, "tool", "uv") else []
        return [*table(pyproject, "dependency-groups"), *old_group]

    def default_groups(self, pyproject: Table, groups: list[str]) -> list[str]:
        """Return the groups that the tool installs without options. `groups` are all there are."""
        settings = table(pyproject, "tool", "uv")
        if "default-groups" not in settings:
            return [DEV_GROUP]
        is_all = settings["default-groups"] == "all"
        return groups if is_all else list(map(str, array(settings, "default-groups")))

    def selecting_options(self, selection: PartSelection, groups: Collection[str]) -> list[str]:
        """Return the options of the tool's install command. `groups` are those that it installs."""
        return selection.options()

    def may_confuse_sources(self, indexes: Indexes, team: Invitation) -> bool:
        """Return whether a project that names a team's index asks others for private names, too."""
        return False

    def how_to_name_index(self, team: Invitation) -> str:
        """Return how a project names the index of a team, as a part of a sentence."""
        return f"add {team.private_url} to its indexes"


def name_in_variables(name: str) -> str:
    """Return the name of an index as variables spell it, such as "MY_INDEX"."""
    return re.sub("[^A-Z0-9]", "_", name.upper())


def only_guides_resolving(key: str) -> bool:
    """Return whether a setting, by its name, has no effect on an install from a current lock."""
    return key.replace("_", "-") in GUIDING


def is_deciding(key: str) -> bool:
    """Return whether a setting, by its name, changes which files a tool asks for."""
    key = key.replace("_", "-")
    if key in {"index-strategy", "proxy-index"}:
        return False  # The first is obeyed, and `uv.py` looks at the entries of the second.
    if UV_KEYS.get(key) is KeyEffect.STOPS:
        return True
    return key in _DECIDING_NAMES or re.search("|".join(_DECIDING), key) is not None
