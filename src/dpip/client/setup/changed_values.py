"""Takes back the changes of `dpip setup` by their values, if a file has lost its marks. Pure.

`base/config_lines.py` marks dpip's lines with comments, and so can restore a file exactly. But
`pip config set` writes its file anew without any comment, and a formatter may break a line into
several. So `dpip setup` also records each value that it has changed, with the value before.

A value that is still dpip's gets its earlier one back. One that the user has changed since stays.
From a list, only dpip's items are taken out.
"""

from __future__ import annotations

import configparser
import io
from typing import TYPE_CHECKING, Any, NamedTuple

from dpip.base import toml
from dpip.base.config_lines import restore, without_marks
from dpip.base.http.pip_config import option_of

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, MutableMapping, Sequence
    from pathlib import Path

_LISTS_OF_PIP = frozenset({"trusted-host"})
"""Of the settings that dpip writes for pip, those whose value is a list of words."""


class ChangedValue(NamedTuple):
    """A setting by its section and key, such as ["global", "index-url"]. None means "not set"."""

    keys: Sequence[str]
    before: Any
    written: Any


def changed_values(path: Path, text: str) -> list[ChangedValue]:
    """Return what `dpip setup` has changed in the new text of a file; nothing for a script."""
    try:
        return list(_differences(_parse(path, restore(text)), _parse(path, text), []))
    except ValueError:
        return []


def original_text(path: Path, text: str, changed: Sequence[ChangedValue]) -> str:
    """Return the text of a file without dpip's changes, and with all other changes since.

    If the file cannot be parsed, only the lines that are still marked are taken back.
    """
    restored = restore(text)
    try:
        if not changed or _is_undone(path, restored, changed):
            return restored
        return _undo_values(path, without_marks(text), changed)
    except ValueError:
        return restored


def _is_undone(path: Path, text: str, changed: Sequence[ChangedValue]) -> bool:
    try:
        settings = _parse(path, text)
    except ValueError:
        # The marks no longer fit the lines below them.
        return False
    return all(_wanted(settings, each) == _value_at(settings, each.keys) for each in changed)


def _differences(
    before: Mapping[str, Any], written: Mapping[str, Any], keys: list[str]
) -> Iterator[ChangedValue]:
    for key, value in written.items():
        if isinstance(value, dict):
            yield from _differences(before.get(key, {}), value, [*keys, key])
        elif value != before.get(key):
            yield ChangedValue([*keys, key], before.get(key), value)


def _value_at(settings: Any, keys: Sequence[str]) -> Any:
    for key in keys:
        settings = settings.get(key) if isinstance(settings, dict) else None
    return settings


def _wanted(settings: Mapping[str, Any], change: ChangedValue) -> Any:
    """Return the value that a setting would have now without dpip."""
    current = _value_at(settings, change.keys)
    if current == change.written:
        return change.before
    if isinstance(current, list) and isinstance(change.written, list):
        before = change.before if isinstance(change.before, list) else []
        added = [item for item in change.written if item not in before]
        kept = [item for item in current if item not in added]
        if kept != current:
            replaced = [item for item in before if item not in [*change.written, *kept]]
            return [*replaced, *kept] or None
    return current


def _undo_values(path: Path, text: str, changed: Sequence[ChangedValue]) -> str:
    settings = _parse(path, text)
    wanted = {tuple(each.keys): _wanted(settings, each) for each in changed}
    updates = {keys: value for keys, value in wanted.items() if value != _value_at(settings, keys)}
    return _update_toml(text, updates) if _is_toml(path) else _update_ini(text, updates)


# The two formats


def _is_toml(path: Path) -> bool:
    return path.suffix == ".toml"


def _parse(path: Path, text: str) -> dict[str, Any]:
    """Return the settings in a file of uv, poetry or pip. Raises ValueError for any other."""
    if _is_toml(path):
        return toml.parse(text)
    if path.suffix not in {".conf", ".ini"}:
        raise ValueError(f"{path} is not a configuration file")
    parser = _read_ini(text)
    settings: dict[str, Any] = {}
    for section in parser.sections():
        values = {option_of(key): value for key, value in parser.items(section)}
        lists = {key: values[key].split() for key in _LISTS_OF_PIP & values.keys()}
        settings[section] = values | lists
    return settings


def _read_ini(text: str) -> configparser.RawConfigParser:
    parser = configparser.RawConfigParser()
    try:
        parser.read_string(text)
    except configparser.Error as error:
        raise ValueError(str(error)) from None
    return parser


def _update_ini(text: str, updates: Mapping[tuple[str, ...], Any]) -> str:
    """Write pip's file anew, as `pip config set` does."""
    parser = _read_ini(text)
    for (section, option), value in updates.items():
        for key in [key for key in parser[section] if option_of(key) == option]:
            parser.remove_option(section, key)
        if value is not None:
            parser[section][option] = " ".join(value) if isinstance(value, list) else value
        elif not parser.options(section):
            parser.remove_section(section)
    parser.write(written := io.StringIO())
    return written.getvalue()


def _update_toml(text: str, updates: Mapping[tuple[str, ...], Any]) -> str:
    import tomlkit  # noqa: PLC0415 - slow, rarely needed

    document = tomlkit.parse(text)
    for keys, value in updates.items():
        _set_in_table(document, keys, value)
    return tomlkit.dumps(document)


def _set_in_table(table: MutableMapping[str, Any], keys: Sequence[str], value: Any) -> None:
    """Set a value, or with None delete it, together with the tables that this leaves empty."""
    first, *rest = keys
    if rest:
        _set_in_table(table[first], rest, value)
        if not table[first]:
            del table[first]
    elif value is None:
        del table[first]
    else:
        table[first] = value
