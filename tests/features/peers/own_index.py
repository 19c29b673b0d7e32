"""The index of a node, as far as its peers are concerned."""

from __future__ import annotations


class PrivateNames:
    """An `OwnIndex` that shares every project but these."""

    def __init__(self, *names: str) -> None:
        self._names = names

    def is_private(self, name: str) -> bool:
        return name in self._names

    def is_restricted(self) -> bool:
        return False
