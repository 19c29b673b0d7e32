"""uv chooses among indexes by its `index-strategy`; by default, the first that has a project.

Indexes have three spellings. uv takes all of `index`, then all of `extra-index-url`, then
`index-url`. So a row in the user's file comes before the project's `extra-index-url`, and even
before UV_EXTRA_INDEX_URL. Only `uv pip` takes all variables before all files. The first index of
each name counts, and so does the first default index. That one is asked last, and the other default
indexes are not asked at all.
"""

from __future__ import annotations

import os
import re
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

from dpip.base.errors import UsageError
from dpip.base.files.text import text_of
from dpip.base.http.own_urls import SETUP_PREFIX, is_of_any_setup
from dpip.projects.keys import INDEX_KEYS, KeyEffect
from dpip.projects.model import (
    Indexes,
    NamedIndex,
    ProjectTool,
    is_deciding,
    name_in_variables,
    only_guides_resolving,
)
from dpip.resolver.formats.toml_document import script_metadata
from dpip.tools import is_lock
from dpip.tools.calls import Call
from dpip.tools.files import (
    PROJECT_FILE,
    Table,
    read_toml,
    table,
)
from dpip.tools.uv import UV
from dpip.tools.uv_merge import UvSetting, UvSettings, is_variable_on
from dpip.tools.uv_settings import (
    possible_settings,
    settings_file_in,
    settings_of_call,
    settings_of_uv,
)
from dpip.tools.uv_workspace import workspace_root

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping

    from dpip.base.http.invitation import Invitation
    from dpip.projects.inputs import ProjectInputs
    from dpip.resolver.inputs import IndexStrategy
    from dpip.tools import CommandLine


SETUP_INDEX_PREFIX = "dpip-public"
"""The prefix of the index names that `dpip setup` writes into uv's settings."""
_INDEX_KEYS = ("index", "extra-index-url", "index-url")
_OTHER_PLACE_KEYS = ("find-links", "no-index", "proxy-index")
_STRATEGIES: tuple[IndexStrategy, ...] = ("first-index", "unsafe-first-match", "unsafe-best-match")
_CONFIG_VARIABLES = ("UV_NO_CONFIG", "UV_CONFIG_FILE")


class _Uv(ProjectTool):
    tool = UV
    index_tables: Mapping[str, tuple[str, ...]] = {
        "uv.toml": ("index",),
        PROJECT_FILE: ("tool", "uv", "index"),
    }
    install_command = ("sync", "--all-packages", "--all-extras", "--all-groups")
    upgrade_command = "uv sync --upgrade-package"
    package_switch = "package"
    obeyed_outside = ("exclude-newer",)

    def has_indexes_in(self, folder: Path, pyproject: Table) -> bool:
        root = workspace_root(folder) or folder
        of_root = table(read_toml(root / PROJECT_FILE), "tool", "uv"), read_toml(root / "uv.toml")
        tables = table(pyproject, "tool", "uv"), *of_root
        return any(settings.get(key) for settings in tables for key in _INDEX_KEYS)

    def with_role(self, index: NamedIndex, row: Table) -> NamedIndex:
        return index._replace(
            is_default=bool(row.get("default")),
            is_explicit=bool(row.get("explicit")),
            is_flat=row.get("format") == "flat",
            authenticate=str(row.get("authenticate", "auto")),
        )

    def indexes(self, path: Path, environ: Mapping[str, str]) -> Indexes:
        settings = settings_of_uv((), path.parent, environ)
        if script := script_of(path):
            # The script's own table comes before all files.
            own = table(metadata_of(script), "tool", "uv")
            settings = UvSettings({script: own, **settings.files}, environ)
        # `settings.py` reads the flat indexes, like --find-links.
        asked = tuple(index for index in asked_indexes(settings) if not index.is_flat)
        found = Indexes(asked, strategy_of(settings) or "first-index")
        has_default = any(index.is_default for index in asked)
        return found if has_default else found.adding([NamedIndex("", is_default=True)])

    def configured(self, folder: Path, environ: Mapping[str, str]) -> Iterable[NamedIndex]:
        return written_indexes(settings_of_uv((), folder, environ))

    def possible(self, command: CommandLine) -> Iterable[NamedIndex]:
        return written_indexes(possible_settings(command.argv, command.folder, command.environ))

    def login(self, index: NamedIndex, environ: Mapping[str, str]) -> tuple[str, str] | None:
        prefix = f"UV_INDEX_{name_in_variables(index.name)}"
        login = environ.get(f"{prefix}_USERNAME", ""), environ.get(f"{prefix}_PASSWORD", "")
        return login if any(login) else None

    def settings(self, path: Path, environ: Mapping[str, str]) -> dict[Path, Table]:
        folder = Path(os.path.normpath(path.absolute().parent))
        # A project is read with the settings of its workspace, and a script only with its own.
        already_read = root_folder(folder) if path.name == PROJECT_FILE else None
        files = settings_of_uv((), folder, environ).files
        return {file: settings for file, settings in files.items() if file.parent != already_read}

    def check_no_mirror(self, folder: Path, environ: Mapping[str, str]) -> None:
        for place, _ in foreign_proxies(settings_of_uv((), folder, environ)):
            raise UsageError(
                f"{place} is not obeyed: dpip would ask the index, and not its mirror;"
                " name the mirror as an index"
            )

    def add_limits(self, folder: Path, environ: Mapping[str, str], inputs: ProjectInputs) -> None:
        """Add `exclude-newer` from a variable, or from the user's files if the project has none."""
        from dpip.resolver.dates import cutoff  # noqa: PLC0415 - slow, and only for resolving

        value = settings_of_uv((), folder.absolute(), environ).value("exclude-newer")
        if value is not None and (inputs.exclude_newer is None or environ.get("UV_EXCLUDE_NEWER")):
            inputs.exclude_newer = cutoff(value)

    def ignored_settings(self, path: Path, environ: Mapping[str, str]) -> Iterator[tuple[str, Any]]:
        yield from super().ignored_settings(path, environ)
        if not path.suffix and (lock := path.with_suffix(".lock")).exists():
            yield f"{lock}, the lock file of a script without .py,", text_of(lock)
        folder = path.parent
        settings, root = settings_of_uv((), folder, environ), root_folder(folder)
        yield from foreign_proxies(settings)
        # These variables may keep uv from reading the project's own settings.
        without_variables = {**environ, **dict.fromkeys(_CONFIG_VARIABLES, "")}
        usual_files = settings_of_uv((), folder, without_variables).files
        own_file = settings_file_in(root)
        if own_file not in settings.files and any(map(is_deciding, usual_files.get(own_file, ()))):
            for name in _CONFIG_VARIABLES:
                if environ.get(name):
                    yield f"the variable {name}", environ[name]
        files = (folder / PROJECT_FILE, root / PROJECT_FILE, own_file)
        of_project = [index for file in files for index in self.declared(file, read_toml(file))]
        for index in declared_indexes(settings):
            file, variable = index.setting.file, index.setting.variable
            if index.is_flat and not index.is_explicit and file != own_file:
                yield f"the flat index in {file or variable}", index.url
            if file != own_file and not index.is_explicit:
                for key, value in _stopping_keys(index).items():
                    if not (is_lock(path.name) and only_guides_resolving(key)):
                        yield f"{key} of an index in {file}", value
            # A variable also moves the packages that have the index of its name as their source.
            urls_in_project = {own.url for own in of_project if own.name == index.name}
            if variable and index.name and urls_in_project - {index.url}:
                yield f"the index {index.name} in the variable {variable}", index.url

    def install_commands(self, path: Path) -> list[tuple[str, ...]]:
        if script := script_of(path):
            return [("uv", "sync", f"--script={script.name}", "--active")]
        return super().install_commands(path)

    def how_to_name_index(self, team: Invitation) -> str:
        return (
            f'add [[tool.uv.index]] with name = "team" and url = "{team.private_url}" to'
            " pyproject.toml, without `explicit`"
        )


UV_PROJECTS = _Uv()


def settings_of_uv_pip(folder: Path, environ: Mapping[str, str]) -> UvSettings:
    """Return the settings with which `uv pip` would install a file of pip."""
    return settings_of_uv((), folder.absolute(), environ).for_pip()


def check_no_skipped_index(folder: Path, environ: Mapping[str, str]) -> None:
    """Raise UsageError if uv would take an index from a file that dpip's search passes over."""
    trusted = settings_of_uv((), folder, environ).files
    seen_by_uv = settings_of_call(Call(), folder, environ, with_foreign=True).files
    for path, settings in seen_by_uv.items():
        of_file = UvSettings({path: settings}, {})
        keys = {setting.key for setting in of_file.written}
        if path not in trusted and not keys.isdisjoint((*_INDEX_KEYS, *_OTHER_PLACE_KEYS)):
            raise UsageError(
                f"uv would take indexes from {path}, which another user has put into a folder that"
                " all can write",
                hint=f"if you trust that file, copy it to {folder}; else have it removed",
            )


def has_foreign_proxy(value: Any) -> bool:
    """Return whether a value of `proxy-index` has an entry that `dpip setup` did not write."""
    for entry in value if isinstance(value, list) else [value]:
        if isinstance(entry, dict):
            name, url = str(entry.get("name")), str(entry.get("url"))
        else:
            name, _, url = str(entry).partition("=")
        # A node may listen on another address than the loopback.
        is_of_node = name.startswith("dpip") and f"{SETUP_PREFIX}/upstream/" in url
        if not (is_of_node or is_of_any_setup(url)):
            return True
    return False


def foreign_proxies(settings: UvSettings) -> Iterator[tuple[str, Any]]:
    """Yield place and value of each `proxy-index` that `dpip setup` did not write."""
    for setting in settings.in_force:
        if setting.key == "proxy-index" and has_foreign_proxy(setting.value):
            yield f"proxy-index in {setting.file or setting.variable}", setting.value


def _stopping_keys(index: NamedIndex) -> Table:
    """Return the keys in the row of an index that dpip does not obey, with their values."""
    value = index.setting.value
    written = map(table, value if isinstance(value, list) else [])
    row = next((row for row in written if row.get("url") == index.url), {})
    effects = INDEX_KEYS[UV.name]
    return {key: row[key] for key in row if effects.get(key, KeyEffect.STOPS) is KeyEffect.STOPS}


def python_preference(folder: Path, environ: Mapping[str, str]) -> str:
    """Return uv's `python-preference` in a folder, such as "only-managed"."""
    if is_variable_on(environ, "UV_MANAGED_PYTHON"):
        return "only-managed"
    if is_variable_on(environ, "UV_NO_MANAGED_PYTHON"):
        return "only-system"
    in_files = settings_of_uv((), folder, environ).value("python-preference")
    return str(environ.get("UV_PYTHON_PREFERENCE") or in_files or "managed")


def strategy_of(settings: UvSettings) -> IndexStrategy | None:
    """Return uv's setting `index-strategy`; None if it is not set, or invalid."""
    value = settings.value("index-strategy")
    return next((strategy for strategy in _STRATEGIES if strategy == value), None)


def written_indexes(settings: UvSettings) -> list[NamedIndex]:
    """Return all indexes in uv's settings, even overridden ones, so that a caller misses none."""
    return _indexes_in(settings.written, is_for_pip=settings.is_for_pip)


def declared_indexes(settings: UvSettings) -> list[NamedIndex]:
    """Return the indexes in force by priority, also explicit ones and unused default ones."""
    found: dict[str | int, NamedIndex] = {}
    in_force = _indexes_in(settings.in_force, is_for_pip=settings.is_for_pip)
    for position, index in enumerate(in_force):
        found.setdefault(index.name or position, index)
    return list(found.values())


def default_index(settings: UvSettings) -> NamedIndex | None:
    """Return the index that takes PyPI's place, if any. An explicit index does not count."""
    defaults = (index for index in declared_indexes(settings) if index.is_default)
    return next((index for index in defaults if not index.is_explicit), None)


def asked_indexes(settings: UvSettings) -> list[NamedIndex]:
    """Return the indexes that uv asks for any package, in its order, without an implied PyPI."""
    declared = [] if settings.value("no-index") is True else declared_indexes(settings)
    extra = [index for index in declared if not index.is_default]
    default = [index for index in declared if index.is_default][:1]
    return [index for index in (*extra, *default) if not index.is_explicit]


def _indexes_in(settings: Iterable[UvSetting], *, is_for_pip: bool) -> list[NamedIndex]:
    def priority(setting: UvSetting) -> tuple[bool, int]:
        # UV_DEFAULT_INDEX stands for a row of `index`.
        key = "index" if setting.variable == "UV_DEFAULT_INDEX" else setting.key
        return is_for_pip and setting.file is not None, _INDEX_KEYS.index(key)

    ordered = sorted((setting for setting in settings if setting.key in _INDEX_KEYS), key=priority)
    found = [index for setting in ordered for index in _indexes_of(setting) if index.url]
    # In place of a URL, a variable may have the name of any index in a file.
    by_name = {index.name: index for index in reversed(found) if index.file is not None}
    for position, index in enumerate(found):
        if index.file is None and (named := by_name.get(index.url)):
            found[position] = index._replace(url=named.url, name=named.name, is_flat=named.is_flat)
    return found


def _indexes_of(setting: UvSetting) -> Iterator[NamedIndex]:
    index = NamedIndex("", UV.name, file=setting.file, setting=setting)
    for item in setting.value if isinstance(setting.value, list) else [setting.value]:
        if isinstance(item, dict):
            url, name = str(item.get("url", "")), str(item.get("name", ""))
            yield UV_PROJECTS.with_role(index._replace(url=url, name=name), item)
        elif isinstance(item, str):
            # A variable may give its index a name, as in "acme=https://index.example/simple".
            named = re.fullmatch(r"([\w.-]+)=(.*)", item) if setting.file is None else None
            name, url = named.groups() if named else ("", item)
            yield index._replace(url=url, name=name, is_default=setting.key == "index-url")


def is_script(path: str | Path) -> bool:
    """Return whether a file is a script: by its name, or without a suffix by its metadata."""
    path = Path(path)
    if path.suffix:
        return path.suffix.lower() in {".py", ".pyw"} and path.name != "setup.py"
    return re.search(r"(?m)^# /// script\r?$", text_of(path)) is not None


def script_of(path: Path) -> Path | None:
    """Return the script that a file is, or whose lock file it is; None for other files."""
    script = path.with_suffix("") if path.suffix == ".lock" and path.stem.count(".") else path
    return script if is_script(script) else None


def metadata_of(script: Path) -> Table:
    """Return the inline metadata of a script; empty if that is missing or invalid."""
    with suppress(UsageError):
        return script_metadata(text_of(script), script.name).data
    return {}


def root_folder(folder: Path) -> Path:
    """Return the root of the workspace that a folder is in, or else that folder."""
    return workspace_root(folder) or folder
