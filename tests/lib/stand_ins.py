"""Replacements for one function or method of a real object, and a record of its calls."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Coroutine, Iterator
from typing import Any, NoReturn, TypeVar

import pytest

T = TypeVar("T")


def returning(value: T) -> Callable[..., T]:
    return lambda *_, **__: value


def async_returning(value: T) -> Callable[..., Coroutine[None, None, T]]:
    async def answer(*_: object, **__: object) -> T:
        return value

    return answer


def raising(error: BaseException) -> Callable[..., NoReturn]:
    def fail(*_: object, **__: object) -> NoReturn:
        raise error

    return fail


@contextlib.contextmanager
def recorded_calls(owner: object, name: str) -> Iterator[list[tuple[Any, ...]]]:
    """Yield the positional arguments of each call, with `self` if `owner` is a class.

    The real function still runs.
    """
    real, calls = getattr(owner, name), list[tuple[Any, ...]]()

    def record(*arguments: object, **keywords: object) -> object:
        calls.append(arguments)
        return real(*arguments, **keywords)

    with pytest.MonkeyPatch.context() as monkeypatch:
        monkeypatch.setattr(owner, name, record)
        yield calls


@contextlib.contextmanager
def rows_read(owner: object, name: str) -> Iterator[list[object]]:
    """Yield all rows that the calls of a function return, such as those of `State.read`."""
    real, rows = getattr(owner, name), list[object]()

    def read(*arguments: object) -> object:
        rows.extend(result := real(*arguments))
        return result

    with pytest.MonkeyPatch.context() as monkeypatch:
        monkeypatch.setattr(owner, name, read)
        yield rows
