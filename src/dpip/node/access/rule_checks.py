"""Whether the rules of a node are complete enough to serve a package, or to ask for one."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable


class RuleChecks:
    """The checks of all parts that can lack rules, such as a member that has not heard its team."""

    def __init__(self) -> None:
        self._checks: list[Callable[[], Awaitable[None]]] = []

    def add(self, *checks: Callable[[], Awaitable[None]]) -> None:
        """Have functions awaited by `require`, in this order."""
        self._checks += checks

    async def require(self) -> None:
        """Return when the rules are current. Raises DpipError while they may be incomplete."""
        for check in self._checks:
            await check()
