"""Lets a package offer the names of its modules without importing them all (PEP 562)."""

from __future__ import annotations

import sys
from importlib import import_module
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Sequence


def find_name(package: str, modules: Sequence[str], name: str) -> object:
    """Return what a name in the `__all__` of a package stands for. Raises AttributeError.

    Its `modules` are imported in order until one has the name, so list the slow ones last.
    """
    # `from package import module` asks for an attribute first. That must import nothing else.
    if name in sys.modules[package].__all__:
        for each in modules:
            module = import_module(f"{package}.{each}")
            if hasattr(module, name):
                return getattr(module, name)
    raise AttributeError(f"module {package!r} has no attribute {name!r}")
