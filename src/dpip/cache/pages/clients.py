"""With whose credentials a source is asked for pages: the node's own, or that of a tool."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.base.http.urls import NOT_FOUND
from dpip.cache.protocols import is_filtering
from dpip.simple.answers import LOGIN_HINT, NOT_A_PAGE, IndexAnswer
from dpip.simple.repository import ProjectNotFound, UpstreamUnavailable

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Hashable

    from dpip.cache.configured import ConfiguredIndex
    from dpip.cache.outages import HostHealth
    from dpip.cache.pages.freshness import FreshnessPolicy
    from dpip.cache.protocols import PageFetcher
    from dpip.simple.client import Fetched
    from dpip.simple.model import ProjectEntry
    from dpip.simple.page import PageContent, PageResponse, Validators


class IndexRefusal(ProjectNotFound):
    """An index has answered a tool with no page: with 404, a redirect, or a demand to authenticate.

    The tool gets that response as it is. `answer` is what it means. `is_stale`: it is the last one
    from before an outage.
    """

    def __init__(
        self,
        name: str,
        response: PageResponse,
        answer: IndexAnswer = IndexAnswer.NO_PROJECT,
        *,
        is_stale: bool = False,
    ) -> None:
        self.response = response
        self.answer = answer
        self.is_stale = is_stale
        is_object_store = answer is IndexAnswer.NO_PROJECT and response.status == 403
        self.status = 404 if is_object_store else response.status
        """The status that the node goes by, and stores."""
        self.is_hidden = answer is IndexAnswer.REFUSAL and response.status in NOT_FOUND
        if self.is_hidden:
            message = f"the index no longer shows the project {name!r}"
            super().__init__(message, hint=LOGIN_HINT, project=name)
        else:
            super().__init__(f"the index has no project {name!r}", project=name)


class IndexFailure(UpstreamUnavailable):
    """An index has answered a tool with nothing usable. Without a fallback, the tool gets that."""

    def __init__(self, response: PageResponse) -> None:
        problem = NOT_A_PAGE if response.status == 200 else f"returned {response.status}"
        super().__init__(f"{response.url} {problem}")
        self.cause = problem
        self.response = response


class UnverifiedIndex(UpstreamUnavailable):
    """An index's certificate was not checked, and the client that asks would have checked it."""

    slug = "unverified-index"
    # For 403 and 404, uv shows its own message in place of ours.
    http_status = 409
    default_hint = "see docs/manual/company-networks.md"
    has_general_hint = False


class PageClient:
    """Asks one source for pages. `index_url` is empty for a source that is no index."""

    is_tool = False
    """Whether the client takes the node for the index. It then has time-outs of its own, and wants
    to see the index's refusals and errors."""
    may_postpone = False
    """Whether a first page may be stored after the install that needs it; see `writes.py`."""

    def __init__(self, policy: FreshnessPolicy, health: HostHealth, index_url: str = "") -> None:
        self.policy = policy
        self.health = health
        self._index_url = index_url

    @property
    def index_url(self) -> str:
        """The URL of the index. Stored pages of another one do not count, unless this is empty."""
        return self._index_url

    @property
    def key(self) -> Hashable:
        """A value that is equal for clients whose requests an index cannot tell apart."""
        return None

    async def prepare(self) -> None:
        """Do what the first request needs, for which the index must not be blamed."""

    async def fetch(self, name: str, known: Validators | None) -> Fetched:
        """Return a page, or that it has not changed. Raises the errors of a `PageFetcher`."""
        raise NotImplementedError

    def can_use(self, stored: PageContent) -> bool:  # noqa: ARG002
        """Return whether the index would have sent a stored page to this client, too."""
        return True

    def is_current(self, etag: str | None) -> bool:  # noqa: ARG002
        """Return whether a page with this validator was stored under the present mirror rules."""
        return True

    def may_store(self, response: PageResponse) -> bool:  # noqa: ARG002
        """Return whether a response may be kept as the answer of the index."""
        return True

    def is_page(self, fetched: Fetched) -> bool:  # noqa: ARG002
        """Return whether a decoded response is a project page, and not just any web page."""
        return True


def was_overwritten(stored: PageContent | None, client: PageClient, response: PageResponse) -> bool:
    """Return whether another tool's answer has replaced this tool's `response` in the catalog.

    The catalog has one page for each project of an index. But two tools may ask at the same moment
    and get different answers: one JSON and one HTML, or each what its credentials may see.
    """
    if not client.is_tool:
        return False
    if stored is None:
        # The other tool has got 404.
        return True
    # `stored.response` is None if the node has edited the page, to add yanks that a peer has
    # reported. That does not count as overwritten, because every tool should see those yanks.
    return stored.response is not None and stored.response.body != response.body


class NodeClient(PageClient):
    """Asks a source in the node's own name, such as the uploads or the team server."""

    def __init__(
        self, source: PageFetcher, policy: FreshnessPolicy, health: HostHealth, index_url: str = ""
    ) -> None:
        super().__init__(policy, health, index_url)
        self.source = source
        self.is_held_up: Callable[[], bool] = lambda: False
        """Returns whether pages may be late because a followed index is still being read."""
        self.valid_since = 0.0
        """Pages that were last confirmed before this time are ignored, even during an outage."""
        self.is_readable_offline = False
        """Whether the source has followed indexes, whose pages may be in the home."""
        self.index: ConfiguredIndex | None = None
        """The index behind the source, if the node connects to that with pip's settings."""

    async def fetch(self, name: str, known: Validators | None) -> Fetched:
        """Return a page, or that it has not changed."""
        with self.health.noting():
            return await self.source.fetch(name, known)

    def is_current(self, etag: str | None) -> bool:
        """Return whether a page with this validator was stored under the present mirror rules."""
        return not is_filtering(self.source) or self.source.is_current(etag)


class ConfiguredClient(NodeClient):
    """Asks upstream or the index of a route. `source` may filter its pages, or add to them.

    `prepare` takes the place of `index.prepare`. With `takes_any_index`, stored pages count even
    if they are from another URL.
    """

    def __init__(
        self,
        index: ConfiguredIndex,
        source: PageFetcher,
        policy: FreshnessPolicy,
        *,
        takes_any_index: bool = False,
    ) -> None:
        super().__init__(source, policy, index.health)
        self.index = self._index = index
        self._takes_any_index = takes_any_index

    @property
    def index_url(self) -> str:
        """The URL of the index; empty until pip has said which one it is."""
        return "" if self._takes_any_index else self._index.root

    async def prepare(self) -> None:
        """Wait until the URL of the index is known, or cannot be found."""
        await self._index.prepare()

    async def fetch(self, name: str, known: Validators | None) -> Fetched:
        """Return a page, or that it has not changed."""
        # The index notes its own health. An error here may also be that of a followed index.
        return await self.source.fetch(name, known)


class NoCredentials:
    """The PageFetcher of an index that only tools can ask, because they have the credentials."""

    async def fetch(self, name: str, known: Validators | None = None) -> Fetched:  # noqa: ARG002
        """Raise UpstreamUnavailable."""
        raise UpstreamUnavailable(f"the node does not ask this index for {name!r}")

    def projects(self) -> AsyncIterator[ProjectEntry]:
        """Raise UpstreamUnavailable."""
        raise UpstreamUnavailable("the node does not ask this index for its projects")
