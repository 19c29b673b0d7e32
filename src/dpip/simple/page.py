"""A project page on its way through a node: the request for it, and what comes back.

Most pages pass unchanged, and a large one takes a tenth of a second to decode. So a `Page` holds
its content in the form in which it arrived or was stored, and decodes it only for those who read
`project`. A filter is a function from a project to a project, and is put off in the same way.
"""

from __future__ import annotations

import asyncio
import enum
from dataclasses import dataclass, replace
from functools import cached_property
from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Hashable

    from dpip.simple.model import Project, ProjectEntry
    from dpip.simple.response import PageResponse


class Freshness(enum.Enum):
    """How current a page must be. Clients say so with Cache-Control (RFC 9111, 5.2.1)."""

    RECENT = "the index has confirmed it lately"
    CONFIRMED = "the index confirms it now: max-age=0 or no-cache"
    STORED = "nobody is asked, and only what is stored here is listed: only-if-cached"


class Purpose(enum.Enum):
    """What a client does with a page. That matters while not all files can be downloaded."""

    INSTALL = "it takes the newest file that fits, and fails if that cannot be downloaded"
    LOCK = "it copies all files of a release into a lock file"
    INSPECT = "it wants to know what the index lists"


@dataclass(frozen=True, slots=True)
class PageRequest:
    """A request for the page of a project, whose `name` is normalized.

    `confirmed_since` is when the client's install began, in seconds since the epoch. A page that
    was confirmed after that is current enough, whatever `freshness` says.
    """

    name: str
    freshness: Freshness = Freshness.RECENT
    purpose: Purpose = Purpose.INSPECT
    confirmed_since: float | None = None


class PageContent(Protocol):
    """What a page says. Its properties may block the first time, and never change."""

    @property
    def version(self) -> Hashable:
        """A value that no other content has. It is known without decoding anything."""
        ...

    @property
    def project(self) -> Project:
        """The page with the URLs of its index. Raises UpstreamInvalid."""
        ...

    @property
    def response(self) -> PageResponse | None:
        """The page as its index has sent it; None if no index has sent it in this form."""
        ...


@dataclass(frozen=True, slots=True)
class Page:
    """The answer to a `PageRequest`."""

    name: str
    content: PageContent
    index_url: str = ""
    """The cached index that has the page; empty for the node's own."""
    is_stale: bool = False
    """The index has not confirmed the page, although that was due."""
    is_outage: bool = False
    """The reason is that the index cannot be reached, so its files cannot be either."""
    is_newer_than_index: bool = False
    """The index has sent an older page: one with a lower serial, or without a known yank."""
    is_filtered: bool = False
    """A filter has changed the project, so the index's response no longer stands for it."""
    withheld: tuple[str, ...] = ()
    """Releases that rules have removed, for the user: "flask 3.1 (cooldown)"."""
    cookies: tuple[str, ...] = ()
    """The Set-Cookie headers with which the index has just answered."""

    async def decode(self) -> Project:
        """Return the project, which is decoded in a thread. Raises UpstreamInvalid."""
        return await asyncio.to_thread(lambda: self.content.project)

    def filtered(self, change: Callable[[Project], Project], key: Hashable) -> Page:
        """Return this page with a changed project. Equal keys must mean the same change."""
        return replace(self, content=_FilteredContent(self.content, change, key), is_filtered=True)


class _FilteredContent:
    def __init__(
        self, original: PageContent, change: Callable[[Project], Project], key: Hashable
    ) -> None:
        self._original = original
        self._change = change
        self.version = (original.version, key)

    @cached_property
    def project(self) -> Project:
        return self._change(self._original.project)

    @property
    def response(self) -> PageResponse | None:
        return self._original.response


class PageFilter(Protocol):
    """Decides which files of a page a client is offered."""

    async def apply(self, page: Page, request: PageRequest) -> Page:
        """Return `page.filtered(…)`, or the same content if there is nothing to change."""
        ...


class PageSource(Protocol):
    """The pages that a server answers with."""

    async def get(self, request: PageRequest) -> Page:
        """Return a page. Raises ProjectNotFound, UpstreamUnavailable and UpstreamInvalid."""
        ...

    def projects(self) -> AsyncIterator[ProjectEntry]:
        """Yield the project list, sorted by name."""
        ...
