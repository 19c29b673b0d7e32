"""The changes of `state.db` in a running node: each is applied before it is answered."""

from __future__ import annotations

import asyncio
from functools import partial, update_wrapper
from typing import TYPE_CHECKING, TypeVar

from dpip.ipc.admin import AdminCommand, AdminHandler

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from dpip.node.index.index import Index
    from dpip.node.interfaces.rules import ReleaseRules
    from dpip.store.databases import Databases

T = TypeVar("T")


class StateChanges:
    """Makes admin operations from the functions that `client/node/changes.py` describes."""

    def __init__(self, databases: Databases, index: Index, rules: ReleaseRules) -> None:
        self._databases = databases
        self._index = index
        self._rules = rules
        self._listeners: list[Callable[[], Awaitable[None]]] = []
        self._applied: object = None
        self.count = 0
        """Grows with each change, so that what was derived from the state can be reused."""

    def after_reloading(self, listener: Callable[[], Awaitable[None]]) -> None:
        """Have a function awaited whenever routes or rules may have changed."""
        self._listeners.append(listener)

    def operation(
        self, function: Callable[..., T], then: Callable[[T], Awaitable[None]] | None = None
    ) -> AdminHandler:
        """Return the handler of a change. `then` gets the result of the change."""
        change, state = partial(function, self._databases), self._databases.state

        async def operation(**arguments: object) -> T:
            result = await asyncio.to_thread(state.run_command, partial(change, **arguments))
            await self.reload_rules()
            if then is not None:
                await then(result)
            return result

        # The admin API reads the arguments from the signature.
        return AdminCommand[T](function.__name__).handled_by(update_wrapper(operation, change))

    async def apply_latest(self) -> object:
        """Apply what other servers have changed, unless that is done; return `State.version`."""
        state = self._databases.state
        while state.is_in_postgres and self._applied != state.version:
            await self.reload_rules()
        return self._applied

    async def reload_rules(self) -> None:
        """Apply changed routes and rules."""
        state = self._databases.state
        version = state.version if state.is_in_postgres else None
        await asyncio.to_thread(self._index.routes.reload)
        self.count += 1
        await self._rules.reload()
        for listener in self._listeners:
            await listener()
        self._applied = version
        self._index.routes()  # raises if they could not be read
