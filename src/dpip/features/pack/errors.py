"""Errors of packing."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.base.errors import DpipError

if TYPE_CHECKING:
    from dpip.resolver import ResolveRequest


class CannotPack(DpipError):
    """The application would not start on a Python or platform that it was to be packed for."""

    slug = "cannot-pack"
    unsolved: ResolveRequest | None = None
    """The request, if the reason is that it has no solution."""
