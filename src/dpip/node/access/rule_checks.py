"""Whether the rules of a node are complete enough to serve a package, or to ask for one."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable


class RuleChecks:
    """The checks of all parts that can lack rules, such as a member that has not heard its team."""

    def __init__(self) -> None:
        self._checks: list[Callable[[], Awaitable[None]]] = []
        self._restore_checks: list[Callable[[], Awaitable[None]]] = []
        self._standing_checks: list[Callable[[], None]] = []

    def add(self, *checks: Callable[[], Awaitable[None]]) -> None:
        """Have functions awaited by `require`, in this order."""
        self._checks += checks

    def add_for_restores(self, check: Callable[[], Awaitable[None]]) -> None:
        """Add a check that raises while the node may have forgotten rules which it has issued."""
        self._restore_checks.append(check)

    def add_standing(self, check: Callable[[], None]) -> None:
        """Add a check that raises while the node knows that its rules cannot be renewed."""
        self._standing_checks.append(check)

    async def require(self, *, is_for_member: bool = False) -> None:
        """Return when the rules are current. Raises DpipError while they may be incomplete.

        A member still has the rules that its server has forgotten, and applies them itself.
        """
        for check in self._checks:
            await check()
        await self.require_without_asking(is_for_member=is_for_member)

    async def require_without_asking(self, *, is_for_member: bool = False) -> None:
        """Make only the checks that ask no other machine, and so suit a stranger's request."""
        for standing in self._standing_checks:
            standing()
        for check in () if is_for_member else self._restore_checks:
            await check()
