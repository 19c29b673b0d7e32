"""Parses YAML into nodes: they have line numbers, and no tag can construct an object."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Any

from dpip.base.errors import UsageError

if TYPE_CHECKING:
    from collections.abc import Iterator

MAX_TEXT = 2**20
"""Characters. The parser is slow, and a file with a thousand packages has a twentieth of that."""


def root_of(text: str, where: str) -> Any:
    """Return the node of a whole document. Raises UsageError."""
    from ruamel.yaml import YAML  # noqa: PLC0415 - slow, and rarely needed
    from ruamel.yaml.error import YAMLError  # noqa: PLC0415 - the same

    if len(text) > MAX_TEXT:
        raise UsageError(
            f"{where} is too large: the limit is {MAX_TEXT:,} characters",
            hint="split it into several files",
        )
    try:
        return YAML(typ="safe", pure=True).compose(text)
    except (YAMLError, RecursionError) as error:
        raise UsageError(f"{where} is not valid YAML: {' '.join(str(error).split())}") from None


def root_or_none(text: str) -> Any:
    """Return the same; None for an invalid document, which its tool reports."""
    with suppress(UsageError):
        return root_of(text, "")
    return None


def value(node: Any, key: str) -> Any:
    """Return the node for a key of a mapping; None if there is none."""
    pairs = node.value if node is not None and node.id == "mapping" else ()
    return next((item for name, item in pairs if name.value == key), None)


def items(node: Any) -> Iterator[Any]:
    """Return the nodes in a sequence, each once however often an alias repeats it."""
    return iter(dict.fromkeys(node.value) if node is not None and node.id == "sequence" else ())
