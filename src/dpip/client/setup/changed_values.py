"""Undoes the changes of `dpip setup` in a configuration file that has lost dpip's comments.

`base/files/config_lines.py` puts a comment, called a *mark*, above the lines that dpip adds to
pip.conf or uv.toml. `dpip setup --undo` normally restores the file exactly by those marks. But
`pip config set` writes its file anew without any comment, and a formatter may break a line into
several. So `dpip setup` also records each setting that it has changed, with the earlier value.

A setting that still has dpip's value gets its earlier value back. A setting that the user has
changed since is kept. From a list, only dpip's items are removed. For example, if `trusted-host`
was "a", dpip wrote "a 127.0.0.1", and the user has added "b", the result is "a b".

This module works on text, and opens no file.
"""

from __future__ import annotations

import configparser
import io
from typing import TYPE_CHECKING, Any, NamedTuple

from dpip.base.files import toml
from dpip.base.files.config_lines import has_added_lines, restore, without_marks
from dpip.base.pip.config import option_of

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, MutableMapping, Sequence
    from pathlib import Path

_PIP_LIST_OPTIONS = frozenset({"trusted-host"})
"""Of the settings that dpip writes for pip, those whose value is a list of words."""


class ChangedValue(NamedTuple):
    """A setting that `dpip setup` has changed from the value `before` to the value `written`.

    `keys` are its section and key, such as ["global", "index-url"]. None means "not set".
    """

    keys: Sequence[str]
    before: Any
    written: Any


def changed_values(path: Path, text: str) -> list[ChangedValue]:
    """Return the settings that dpip has changed. `text` is what it has written, with marks."""
    try:
        before = _parse(path, restore(text))
        written = _parse(path, text)
        return list(_differences(before, written, []))
    except ValueError:
        # For example a shell script, which has no settings.
        return []


def has_lost_changes(path: Path, text: str, changed: Sequence[ChangedValue]) -> bool:
    """Return whether somebody has removed or replaced something that dpip has written."""
    if not changed:
        return not has_added_lines(text)  # A shell script has no settings.
    try:
        current = _parse(path, text)
    except ValueError:
        return False  # The tool itself reports that.
    return any(_value_without_dpip(current, x) == _value_at(current, x.keys) for x in changed)


def original_text(path: Path, text: str, changed: Sequence[ChangedValue]) -> str:
    """Return the text of a file without dpip's changes, and with all other changes since.

    If the file cannot be parsed, only the lines that are still marked are restored.
    """
    # Restoring by the marks keeps the file's layout, so that is preferred if it undoes everything.
    restored = restore(text)
    try:
        if not changed or _is_undone(path, text, restored, changed):
            return restored
        return _undo_values(path, without_marks(text), changed)
    except ValueError:
        return restored


def _is_undone(path: Path, text: str, restored: str, changed: Sequence[ChangedValue]) -> bool:
    """Return whether the marks were enough to undo all changes.

    `text` is the present content of the file, and `restored` is that text restored by its marks.
    Raises ValueError if `text` is invalid.
    """
    current = _parse(path, text)
    try:
        restored_settings = _parse(path, restored)
    except ValueError:
        # The marks no longer fit the lines below them.
        return False
    for change in changed:
        value = _value_at(restored_settings, change.keys)
        if _value_at(current, change.keys) is None and value == change.before:
            # The user has deleted dpip's line, but kept the comment with their own earlier value.
            # So it is right that the marks have restored that value.
            continue
        if value != _value_without_dpip(current, change):
            return False
    return True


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


def _value_without_dpip(settings: Mapping[str, Any], change: ChangedValue) -> Any:
    """Return the value that a setting would have now without dpip."""
    current = _value_at(settings, change.keys)
    if current == change.written:
        return change.before
    if isinstance(current, list) and isinstance(change.written, list):
        before = change.before if isinstance(change.before, list) else []
        added_by_dpip = [item for item in change.written if item not in before]
        kept = [item for item in current if item not in added_by_dpip]
        if kept != current:
            # Bring back the items of the user that dpip had replaced.
            replaced = [item for item in before if item not in [*change.written, *kept]]
            return [*replaced, *kept] or None
    return current


def _undo_values(path: Path, text: str, changed: Sequence[ChangedValue]) -> str:
    settings = _parse(path, text)
    targets = {tuple(change.keys): _value_without_dpip(settings, change) for change in changed}
    updates = {keys: value for keys, value in targets.items() if value != _value_at(settings, keys)}
    return _update_toml(text, updates) if _is_toml(path) else _update_ini(text, updates)


# The two formats: TOML for uv and poetry, INI for pip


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
        lists = {key: values[key].split() for key in _PIP_LIST_OPTIONS & values.keys()}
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
    """Return pip's file with new values; None deletes. Comments go, as with `pip config set`."""
    parser = _read_ini(text)
    for (section, option), value in updates.items():
        # pip accepts several spellings of an option, such as index_url and index-url.
        spellings = [key for key in parser[section] if option_of(key) == option]
        for key in spellings:
            parser.remove_option(section, key)
        if value is not None:
            parser[section][option] = " ".join(value) if isinstance(value, list) else value
        elif not parser.options(section):
            parser.remove_section(section)
    buffer = io.StringIO()
    parser.write(buffer)
    return buffer.getvalue()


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
