"""The mirror of a home: its configuration in `mirror.toml`, and how complete it is.

See `dpip.features.mirror.rules.config` for the configuration. Without it, a home is only a cache.
"""

from __future__ import annotations

import json
from dataclasses import dataclass, replace
from fnmatch import fnmatchcase
from typing import TYPE_CHECKING, Any

from dpip.base.errors import DpipError, HomeNotWritable, UsageError
from dpip.base.files import toml
from dpip.base.files.output import OutputFile
from dpip.base.files.text import read_text
from dpip.features.mirror import history, input_copies
from dpip.features.mirror.required import MirrorInputs, read_inputs
from dpip.features.mirror.rules.config import is_pattern, parse_config, requirements_files
from dpip.features.mirror.rules.platforms import machine_of
from dpip.features.mirror.rules.scope import (
    MirrorScope,
    decode_closure,
    fingerprint,
)
from dpip.features.mirror.sync.queue import SyncQueue, coverage
from dpip.features.published.own_index import head_status
from dpip.home import Home, prepare
from dpip.store.databases import Databases

if TYPE_CHECKING:
    from pathlib import Path

    from dpip.features.mirror.rules.config import MirrorConfig
    from dpip.features.mirror.rules.scope import Closure
    from dpip.features.mirror.sync.queue import Coverage
    from dpip.settings import Settings
    from dpip.store.catalog.catalog import Catalog

BEFORE = ".toml.before"
"""Suffix of the previous configuration after `dpip mirror init`."""
CLOSURE = "closure"
"""Key of the last resolved dependencies in the catalog."""
LAST_SYNC = "last sync"
"""Key in the catalog of the fingerprint of the rules at the last sync, with its problems."""


class NoMirror(DpipError):
    """The node has no mirror configuration."""

    slug = "no-mirror"
    exit_code = 2
    default_hint = "create one with `dpip mirror init`"


@dataclass(frozen=True, slots=True)
class ConfiguredMirror:
    """A mirror's configuration, with the contents of its requirements files."""

    selection: MirrorConfig
    table: dict[str, Any]
    inputs: MirrorInputs


def read(home: Path) -> ConfiguredMirror:
    """Return the configuration of a home. Raises NoMirror, and UsageError naming the key."""
    path = Home(home).mirror_config
    try:
        whole = toml.parse(read_text(path))
    except FileNotFoundError:
        raise NoMirror(f"no mirror configured in {home}") from None
    except (OSError, ValueError) as error:
        raise UsageError(f"cannot read {path}: {error}") from None
    table = whole.get("mirror")
    if not isinstance(table, dict) or len(whole) != 1:
        raise UsageError(f"{path}: it must have one table, [mirror]")
    return parse(home, table)


def parse(home: Path, table: dict[str, Any]) -> ConfiguredMirror:
    """Return a configuration with what its files ask for. Raises UsageError."""
    inputs = read_inputs(
        input_copies.located(Home(home), name) for name in requirements_files(table)
    )
    return ConfiguredMirror(parse_config(table, inputs.required), table, inputs)


def write(home: Path, table: dict[str, Any]) -> Path:
    """Check and write the configuration of a home; return its path.

    A different previous one is kept as a backup. Raises UsageError for an invalid table, and
    HomeNotWritable.
    """
    parse(home, table)
    path = Home(home).mirror_config
    text = _edited(path, table)
    prepare(home)
    try:
        before = path.read_bytes() if path.is_file() else text
        if before != text:
            with OutputFile(path.with_suffix(BEFORE)) as file:
                file.write(before)
        with OutputFile(path) as file:
            file.write(text)
    except OSError as error:
        raise HomeNotWritable(f"cannot write {path}: {error.strerror or error}") from None
    return path


def _edited(path: Path, table: dict[str, Any]) -> bytes:
    """Return the file with this configuration and its old comments; an invalid one is replaced."""
    try:
        document = toml.read_document(path)
    except UsageError:
        return toml.encode({"mirror": table})
    if document.keys() != {"mirror"} or not isinstance(document["mirror"], dict):
        document.clear()
        document["mirror"] = {}
    toml.replace_values(document["mirror"], table)
    return toml.encode(document)


def stop_publishing(settings: Settings, name: str) -> None:
    """Take `publish` out of the configuration, if its key has this IPNS name."""
    path = Home(settings.home).mirror_config
    # Not `read`: a lost requirements file must not keep an index from ending.
    table = (document := toml.read_document(path)).get("mirror", {})
    head = head_status(settings, key) if (key := table.get("publish")) else None
    if head is not None and head["name"] == name:
        del table["publish"]
        with OutputFile(path) as file:
            file.write(toml.encode(document))


def scope_of(configured: ConfiguredMirror, catalog: Catalog) -> MirrorScope:
    """Return the scope of the mirror, with the last resolved dependencies."""
    mark = catalog.get_mark(CLOSURE) if configured.selection.with_dependencies else None
    closure = decode_closure(mark) if mark else {}
    return MirrorScope(configured.selection, closure, fingerprint_of(configured, closure))


def fingerprint_of(configured: ConfiguredMirror, closure: Closure) -> str:
    """Return a value that changes with what a mirror selects."""
    table = {key: value for key, value in configured.table.items() if key != "publish"}
    filters = configured.selection.filters
    # The pages that an earlier meaning of these rules has filtered must be fetched again.
    if any(map(machine_of, filters.platforms or ())) or (closure and filters.latest):
        table["meaning"] = 2
    if filters.latest and len(filters.targets) > 1:
        table["meaning"] = 3
    return fingerprint(table, list(configured.inputs.texts.values()), closure)


class LiveScope:
    """The scope of a mirror, read again when its files or dependencies change."""

    def __init__(self, home: Path, catalog: Catalog) -> None:
        self._home = home
        self._catalog = catalog
        self._rules_file = Home(home).mirror_config
        self._files: tuple[Path, ...] = (self._rules_file,)
        self._seen: tuple[object, ...] | None = None
        self._scope: MirrorScope | None = None

    def __call__(self) -> MirrorScope | None:
        """Return the current scope; None if the home is no mirror. Raises UsageError."""
        if not self._rules_file.is_file():
            return None
        seen = self._state()
        if self._scope is None or seen != self._seen:
            configured = read(self._home)
            self._files = (self._rules_file, *configured.inputs.texts)
            self._seen = self._state()
            self._scope = scope_of(configured, self._catalog)
        return self._scope

    def _state(self) -> tuple[object, ...]:
        """Return a value that changes with the scope."""
        return (*map(_changed, self._files), self._catalog.get_mark(CLOSURE))


def _changed(path: Path) -> tuple[int, int]:
    """Return a value that changes with a file; zeros if it does not exist."""
    try:
        stat = path.stat()
    except OSError:
        return 0, 0
    return stat.st_mtime_ns, stat.st_size


def status(configured: ConfiguredMirror, catalog: Catalog) -> Coverage:
    """Return how complete a mirror is under its present rules."""
    rules, problems = json.loads(catalog.get_mark(LAST_SYNC) or '["", []]')
    if rules != scope_of(configured, catalog).fingerprint:
        problems = ["no sync has finished with the present rules; run `dpip mirror sync`"]
    return replace(coverage(catalog), problems=problems, syncs=history.read(catalog))


def unknown_projects(home: Path) -> list[str]:
    """Return the entries of `allow` that selected nothing at the last sync: often typos."""
    selection = read(home).selection
    # The page of a denied name is absent too, whatever upstream has.
    names = [name for name in sorted(selection.allow) if not MirrorScope(selection).excludes(name)]
    with Databases(home) as databases:
        catalog = databases.catalog
        queued = {project.name for project in SyncQueue(catalog).all()}

        def is_unknown(name: str) -> bool:
            if is_pattern(name):
                return not any(fnmatchcase(each, name) for each in queued)
            page = catalog.page_record(name)
            return page is not None and page.absent

        return list(filter(is_unknown, names))
