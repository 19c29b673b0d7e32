"""The operations of the admin API in a running node: what commands can ask and change."""

from __future__ import annotations

import asyncio
import time
from functools import partial, update_wrapper
from pathlib import Path
from typing import TYPE_CHECKING, Any

import msgspec

from dpip.client.changes import CHANGES, PAGE_CHANGES
from dpip.features.guard.rules import Subject
from dpip.features.private.packages import ImportedFile
from koinode.signing import key_id

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable
    from concurrent.futures import Future

    from dpip.features.guard.rules import Notice
    from dpip.features.guard.service import Guarding
    from dpip.features.peers.koi_node import KoiNode
    from dpip.features.team.membership import Membership
    from dpip.node.admin.application import Operations
    from dpip.node.index import Index
    from dpip.node.pages import Pages
    from dpip.store.databases import Databases
    from dpip.store.state import State


class StateOperations:
    """Makes the changes of `changes.py`, and applies each before it is answered."""

    def __init__(
        self, databases: Databases, index: Index, pages: Pages, guarding: Guarding
    ) -> None:
        self._pages = pages
        self._databases = databases
        self._index = index
        self._guarding = guarding

    @property
    def changes(self) -> Operations:
        """The operations by name."""
        applied = {one.__name__: self._applied(one) for one in CHANGES}
        return {"reload": self.reload, "import_project": self.import_project, **applied}

    async def import_project(
        self, name: str, files: list[dict[str, Any]], source: str, user: str
    ) -> AsyncIterator[Any]:
        """Store and list the `ImportedFile`s of a project. Yields once, when that is done."""

        async def accept() -> None:
            imported = msgspec.convert(files, list[ImportedFile])
            await self._pages.uploads.accept_project(name, imported, source, user)
            await self.reload_rules()

        # If the command is interrupted, what was listed must still be applied.
        await asyncio.shield(accept())
        yield {"done": True}

    async def reload(self) -> None:
        """Apply what a command has changed by itself."""
        await self.reload_rules()
        await self._pages.refresh_uploads()

    async def reload_rules(self) -> None:
        """Apply changed routes and rulings."""
        await asyncio.to_thread(self._index.routes.reload)
        await self._guarding.reload()
        self._index.routes()  # raises if they could not be read

    def _applied(self, function: Callable[..., Any]) -> Callable[..., Any]:
        change = partial(function, self._databases)

        async def operation(**arguments: Any) -> Any:
            result = await asyncio.to_thread(change, **arguments)
            await self.reload_rules()
            if function in PAGE_CHANGES:
                await self._pages.refresh_upload(result)
            return result

        return update_wrapper(operation, change)  # for the signature


class GuardQuestions:
    """What commands ask the guard. A subject is text, as in `dpip block`."""

    def __init__(self, guarding: Guarding) -> None:
        self._guarding = guarding

    @property
    def questions(self) -> Operations:
        """The operations by name."""
        return {
            "guard_status": self._guarding.status,
            "explain": self.explain,
            "who_has": self.who_has,
            "is_private": self.is_private,
            "warnings": self.warnings,
            "blocked_in": self.blocked_in,
            "has_blocks": self.has_blocks,
        }

    async def explain(self, subject: str) -> dict[str, Any]:
        """Return the decisions, alarms and advisories about a subject."""
        return await self._guarding.explain(Subject.parse(subject))

    async def who_has(self, subject: str) -> dict[str, Any]:
        """Return the copies of a subject here and at the members of this node's team."""
        return await self._guarding.who_has(Subject.parse(subject))

    async def is_private(self, subject: str) -> bool:
        """Return whether a subject does not come from upstream."""
        return await asyncio.to_thread(self._guarding.is_private, Subject.parse(subject))

    async def warnings(self, since: str, client: str) -> dict[str, Any]:
        """Return the warnings about files that the caller got since a time of `time.time`."""
        age = time.time() - float(since)
        began, served = time.monotonic() - age, self._guarding.guard.warnings
        found = [notice for at, to, notice in served if at >= began and to == client]
        return {"warnings": found, "has_rules": self._guarding.policy.has_rules}

    async def blocked_in(self, folder: str) -> list[Notice]:
        """Return the blocks of what is installed in an environment."""
        return await asyncio.to_thread(self._guarding.watch.blocked_in, Path(folder))

    async def has_blocks(self) -> bool:
        """Return whether rulings or feeds may block a release."""
        return self._guarding.policy.has_blocks

    async def blocked_among(self, releases: list[list[str]]) -> list[str]:
        """Return the projects of those releases that are blocked; each is a name and a version."""
        notices = await asyncio.to_thread(self._guarding.watch.blocked_among, releases)
        return sorted({notice.project for notice in notices})


def team_questions(koi_node: KoiNode, membership: Membership | None, state: State) -> Operations:
    """Return the operations for the hash of this node's key, and for the state of its team."""

    async def key() -> str:
        return key_id((await koi_node.key()).public_text)

    async def team() -> dict[str, Any] | None:
        if membership is None:
            return None
        return await membership.status() | {"overridden": await asyncio.to_thread(state.overridden)}

    return {one.__name__: one for one in (key, team)}


def peer_changes(koi_node: KoiNode, forget_untrusted: Callable[[], Future[None]]) -> Operations:
    """Return the operations of `dpip peers`. Each returns the RID that it was about."""

    async def add_peer(argument: str) -> str:
        return await asyncio.to_thread((await koi_node.commands()).add, argument)

    async def remove_peer(argument: str) -> str:
        rid = await asyncio.to_thread((await koi_node.commands()).remove, argument)
        await asyncio.wrap_future(forget_untrusted())
        return rid

    async def forget_object(argument: str) -> str:
        return await asyncio.to_thread((await koi_node.commands()).forget, argument)

    return {one.__name__: one for one in (add_peer, remove_peer, forget_object)}
