"""Changes the settings in the home's `config.toml`."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from dpip import settings
from dpip.base.errors import UsageError
from dpip.base.files import toml
from dpip.base.files.output import OutputFile
from dpip.base.http.addresses import parse_networks
from dpip.base.system.locks import writing
from dpip.home import Home, disk_errors, prepare

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable
    from pathlib import Path


def change(
    home: Path,
    name: str,
    value: str | None,
    checks: Iterable[Callable[[settings.Settings], None]] = (),
) -> bytes:
    """Set a setting in the file, or remove it if `value` is None; return the previous file.

    Comments are kept. A running node does not notice this by itself: see `apply` in
    `cli/commands/config.py`. For a setting of a feature, pass its `checks`. Raises UsageError.
    """
    if name == "home":
        raise UsageError(
            "home cannot be set in its own configuration file", hint="use DPIP_HOME or --home"
        )
    parsed = None if value is None else checked_value(home, name, value, checks)
    if value is None and name not in toml.read_document(Home(home).config):
        settings.check_name(name)
    prepare(home)
    # Another command may change another setting at the same time.
    lock = Home(home).config.with_suffix(".lock")
    with disk_errors(lock), writing(lock, delete_if_empty=True):
        document = toml.read_document(Home(home).config)
        before = toml.encode(document)
        if value is None:
            document.pop(name, None)
        elif settings.has_unit(name):
            document[name] = settings.as_text(name, parsed)
        else:
            document[name] = plain_value(parsed)
        write_file(home, toml.encode(document))
    return before


def checked_value(
    home: Path, name: str, text: str, checks: Iterable[Callable[[settings.Settings], None]]
) -> Any:
    """Return the value of a setting. Raises UsageError if no node would start with it."""
    value = settings.coerce(name, text)
    if settings.has_unit(name) and 10**18 <= value < float("inf"):
        # It would be saved with more digits than are read.
        raise UsageError(f"setting {name}: {text!r} is too large: the limit is 18 digits")
    if name in {"private_readers", "trusted_proxies"}:
        parse_networks(value, name)
    for check in checks:
        check(settings.Settings(home=home, **{name: value}))
    return value


def write_file(home: Path, data: bytes) -> None:
    """Replace the whole file, as with what `change` has returned."""
    path = Home(home).config
    prepare(home)
    with disk_errors(path), OutputFile(path, private=True) as file:
        file.write(data)


def plain_value(value: Any) -> Any:
    """Convert a value to a type that JSON and TOML write alike."""
    if isinstance(value, tuple):
        return list(value)
    return value if value is None or isinstance(value, bool | int | float | str) else str(value)
