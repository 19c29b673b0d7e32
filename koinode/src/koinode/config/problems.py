"""Reports of invalid configuration: one line that names the key, without a traceback."""

from __future__ import annotations

import dataclasses
import sys
from difflib import get_close_matches
from typing import TYPE_CHECKING, Any

from pydantic import BaseModel

from ..errors import AlreadyRunning, InvalidConfig, UnreadableKey, UnreadableState

if TYPE_CHECKING:
    from collections.abc import Iterator
    from types import TracebackType

    from pydantic import ValidationError

UNUSED = frozenset({"@context", "event_worker", "kobj_worker"})
"""Keys that koi-net writes, and that have no meaning here."""
OPERATOR_ERRORS = (AlreadyRunning, InvalidConfig, UnreadableKey, UnreadableState)
"""Errors that the operator of a node can correct, and that a traceback does not explain."""


def describe_invalid(error: ValidationError) -> str:
    """Return the invalid keys with their reasons, as one line."""
    problems = []
    for one in error.errors():
        reason = one["msg"].removeprefix("Value error, ")
        key = ".".join(str(part) for part in one["loc"] if part != "[key]")
        problems.append(f"{key}: {reason}" if key else reason)
    return " ".join("; ".join(problems).split())


def describe_yaml(error: Exception) -> str:
    """Return a syntax error of YAML as one line, with its position."""
    mark, problem = getattr(error, "problem_mark", None), getattr(error, "problem", None)
    text = f"line {mark.line + 1}: {problem}" if mark and problem else str(error)
    return " ".join(text.split())


def unknown_keys(data: Any, section: Any, prefix: str = "") -> Iterator[str]:
    """Yield a message for each key in `data` that the model made from it does not have."""
    if isinstance(section, BaseModel):
        model = type(section)
        if model.model_config.get("extra") == "allow" and prefix != "koi_net.":
            return  # a section of the program, which reads any key
        names = {name: name for name in model.model_fields}
        names |= {field.alias: name for name, field in model.model_fields.items() if field.alias}
    elif dataclasses.is_dataclass(section):
        names = {field.name: field.name for field in dataclasses.fields(section)}
    else:
        return
    for key, value in data.items() if isinstance(data, dict) else ():
        if key in names:
            yield from unknown_keys(value, _value(section, names[key]), f"{prefix}{key}.")
        elif key not in UNUSED:
            similar = get_close_matches(str(key), names, n=1)
            hint = f"; did you mean {similar[0]}?" if similar else ""
            yield f"{prefix}{key}: unknown setting, ignored{hint}"


def _value(section: Any, name: str) -> Any:
    # Reading a field of `EnvConfig` raises an error if its variable is not set.
    return vars(section).get(name) if isinstance(section, BaseModel) else getattr(section, name)


def print_errors_briefly() -> None:
    """End the program with one line, not a traceback, if it does not catch an operator's error.

    Programs for koi-net load their configuration at the top level, often while being imported, so
    there is no `main` that could catch these. Does nothing if the program has its own hook.
    """
    if sys.excepthook is sys.__excepthook__:
        sys.excepthook = _print_briefly


def _print_briefly(
    kind: type[BaseException], error: BaseException, traceback: TracebackType | None
) -> None:
    if isinstance(error, OPERATOR_ERRORS):
        sys.stderr.write(f"error: {error}\n")
    else:
        sys.__excepthook__(kind, error, traceback)
