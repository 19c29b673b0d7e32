"""Operations of the admin API for tests that call them without HTTP."""

from collections.abc import Callable, Sequence
from typing import Any

from dpip.ipc.admin import AdminHandler


def operation(handlers: Sequence[AdminHandler], name: str) -> Callable[..., Any]:
    [function] = [handler.function for handler in handlers if handler.name == name]
    return function
