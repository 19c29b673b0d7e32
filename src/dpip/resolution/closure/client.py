"""Resolve with facts from a node: fetch them in one request, then solve locally.

The node is trusted as much as an index: it supplies facts, and the local solver decides. Facts
that it did not send are read from the index. If a response is late, malformed, or contradicts a
cached fact about the same hash, `resolve` continues without the node.
"""

from __future__ import annotations

import threading
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from dpip.errors import DpipError
from dpip.http.errors import BadAnswer, HttpFailure, Unreachable
from dpip.http.transport import Request as HttpRequest
from dpip.http.urls import without_credentials
from dpip.resolution.closure import protocol
from dpip.resolution.closure.claims import REJECTED_FILE, NotInResponse, ResponseFacts
from dpip.resolution.resolver import run_session
from dpip.resolution.search.result import Solution

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from dpip.resolution.closure.protocol import ClosureResponse
    from dpip.resolution.resolver import Resolver
    from dpip.resolution.search.report import Explanation
    from dpip.resolution.search.request import ResolveRequest
    from dpip.resolution.search.result import Impossible


TIMEOUT = 30.0
"""Seconds to wait for a node: three times the longest recorded resolve without one."""


class ResolveResult(NamedTuple):
    """An outcome, and until when it is fresh, in seconds since the epoch."""

    outcome: Solution | Impossible
    fresh_until: float


def resolve(
    resolver: Resolver,
    request: ResolveRequest,
    node: str | None = None,
    names: Iterable[str] = (),
    *,
    node_max_age: float = 0.0,
    warn: Callable[[str], object] = lambda _line: None,
    on_conflict: Callable[[Explanation], object] = lambda _first: None,
) -> ResolveResult:
    """Resolve a request, with the help of a node if possible.

    A node cannot help with several indexes or with --find-links. Its facts alone do not prove that
    there is no solution, because the index may have more. A result from them is fresh for
    `node_max_age` seconds; by default 0, because a node applies uploads and blocks at once.

    `warn` gets one line if a node fails. `names` are pages to prefetch if no node is used. For
    `on_conflict` see `Resolver.solve`.
    """
    single_index = len(resolver.config.indexes) == 1 and not resolver.config.find_links
    if node is not None and single_index and protocol.is_supported(request):
        try:
            outcome = _resolve_through(resolver, node, request)
        except DpipError as error:
            warn(f"cannot resolve through the node, using the index: {error.message}")
        else:
            if isinstance(outcome, Solution):
                until = min(resolver.indexes.fresh_until, resolver.now + node_max_age)
                return ResolveResult(outcome, until)
    resolver.facts.prefetch(names)
    outcome = resolver.solve(request, on_conflict=on_conflict)
    return ResolveResult(outcome, resolver.indexes.fresh_until)


def fetch_closure(resolver: Resolver, node: str, request: ResolveRequest) -> ClosureResponse:
    """Request facts from a node. Raises DpipError if there is no valid response in time."""
    body = protocol.encode(protocol.closure_request(request))
    headers = {"Content-Type": "application/json", "Accept-Encoding": protocol.ENCODINGS}
    if resolver.config.offline:
        headers["Cache-Control"] = "only-if-cached"
    elif resolver.config.refresh:
        headers["Cache-Control"] = "max-age=0"
    url = node.rstrip("/") + protocol.PATH
    return _PendingPost(resolver, HttpRequest(url, headers, "POST", body)).closure()


def post(resolver: Resolver, request: HttpRequest) -> bytes:
    """Send a request to a node and return the body of the response. Raises DpipError."""
    with resolver.transport.send(request) as response:
        if response.status != 200:
            raise HttpFailure(without_credentials(request.url), response.status)
        return response.read(protocol.MAX_RESPONSE)


class _PendingPost:
    """A request to a node that runs in a thread, so that a trickling response also times out."""

    def __init__(self, resolver: Resolver, request: HttpRequest) -> None:
        self.done = threading.Event()
        self.body: bytes | None = None
        self._url = without_credentials(request.url)
        self._error: BaseException = Unreachable(
            f"{self._url} did not respond within {TIMEOUT:.0f} s"
        )
        threading.Thread(target=self._run, args=(resolver, request), daemon=True).start()

    def _run(self, resolver: Resolver, request: HttpRequest) -> None:
        try:
            self.body = post(resolver, request)
        except BaseException as error:  # noqa: BLE001 - re-raised by `closure`
            self._error = error
        self.done.set()

    def closure(self) -> ClosureResponse:
        self.done.wait(TIMEOUT)
        if self.body is None:
            raise self._error
        try:
            return protocol.decode_response(self.body)
        except (msgspec.DecodeError, RecursionError) as error:
            raise BadAnswer(f"{self._url}: not a closure response: {error}") from None


def _resolve_through(
    resolver: Resolver, node: str, request: ResolveRequest
) -> Solution | Impossible:
    """Resolve with a node's facts. Raises DpipError if they are unusable.

    An invalid version, specifier or marker in them is found only when the solver parses it.
    """
    response = fetch_closure(resolver, node, request)
    try:
        return solve(resolver, node, request, response)
    except (ValueError, RecursionError) as error:
        raise BadAnswer(
            f"{without_credentials(node)}: invalid facts from the node: {error}"
        ) from None


def solve(
    resolver: Resolver, node: str, request: ResolveRequest, response: ClosureResponse
) -> Solution | Impossible:
    """Solve with a response. Projects with too few files in it are read from the index."""
    from_index: set[str] = set()
    while True:
        facts = ResponseFacts(resolver, response, without_credentials(node), frozenset(from_index))
        try:
            return _check_files(run_session(request, facts, resolver.facts.fetch, with_hints=False))
        except NotInResponse as error:
            from_index.add(str(error))


def _check_files(outcome: Solution | Impossible) -> Solution | Impossible:
    """Return the outcome. Raises NotInResponse if it pins a version that the node excluded."""
    for pin in getattr(outcome, "pins", ()):
        if any(file.url.startswith(REJECTED_FILE) for file in pin.files):
            raise NotInResponse(pin.name)
    return outcome
