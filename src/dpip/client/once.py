"""Lets a command of several steps say a thing only once."""

from contextvars import ContextVar

_seen: ContextVar[set[str]] = ContextVar("seen")


def start_command() -> None:
    """Forget what earlier commands of this process have said."""
    _seen.set(set())


def is_first(key: str) -> bool:
    """Return whether the running command passes a key for the first time."""
    seen = _seen.get(set())
    is_new = key not in seen
    seen.add(key)
    return is_new
