"""Rewrites a `config.toml` of an earlier release, once. Nothing else knows the former names."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Any

from dpip.base.errors import DpipError
from dpip.base.files import toml
from dpip.base.units import OFF

if TYPE_CHECKING:
    from collections.abc import MutableMapping
    from pathlib import Path

_BEYOND = "deduplicate_beyond"


def migrated(path: Path, values: dict[str, Any]) -> dict[str, Any]:
    """Return the `values` of a file under today's names, and save them if they have changed."""
    if _BEYOND not in values:
        return values
    from dpip.base.files.output import OutputFile  # noqa: PLC0415 - rarely needed
    from dpip.base.system.locks import writing  # noqa: PLC0415 - the same

    # A file that cannot be written, as in a container, is migrated in memory each time.
    lock = path.with_suffix(".lock")
    with suppress(OSError, DpipError), writing(lock, delete_if_empty=True):
        # Another command may have changed it since it was read.
        if _BEYOND in (document := toml.read_document(path)):
            _merge_deduplication(document)
            with OutputFile(path, private=True) as file:
                file.write(toml.encode(document))
    _merge_deduplication(values)
    return values


def _merge_deduplication(values: MutableMapping[str, Any]) -> None:
    """`deduplicate` was a flag, on by default, and the size beside it counted only then."""
    size = str(values.pop(_BEYOND)).strip()
    if str(values.get("deduplicate", "on")).strip().lower() not in OFF:
        # Without a unit, 0 would mean "off".
        values["deduplicate"] = f"{size}B" if size.isdecimal() else size
