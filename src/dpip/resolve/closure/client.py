"""Resolve with facts from a node: fetch them in one request, then solve locally.

The node is trusted as much as an index: it supplies facts, and the local solver decides. Facts
that it did not send are read from the index. If a response is late, malformed, or contradicts a
cached fact about the same hash, `saved_answers.resolve` continues without the node.

A cold or busy node must not make a resolve slower. If it is late, the index is asked as well, and
the first solution wins. This happens only if the node confirms that it passes on that very index
unchanged: otherwise private names would leak, and its rules would be bypassed.
"""

from __future__ import annotations

import contextlib
import threading
from time import monotonic
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from dpip.errors import DpipError
from dpip.http.errors import BadAnswer, HttpFailure, Unreachable
from dpip.http.transport import Request as HttpRequest
from dpip.http.urls import without_credentials
from dpip.resolve.closure import protocol

if TYPE_CHECKING:
    from collections.abc import Callable

    from dpip.resolve.closure.protocol import ClosureResponse
    from dpip.resolve.resolver import Resolver
    from dpip.resolve.search.request import ResolveRequest
    from dpip.resolve.search.result import Impossible, Solution


TIMEOUT = 30.0
"""Seconds to wait for a node: three times the longest recorded resolve without one."""
HEAD_START = 0.1
"""Seconds until the index is asked as well. The solver is imported meanwhile."""
RACE_INTERVAL = 0.05
"""Seconds between checks whether the node has won."""


class NodeResult(NamedTuple):
    """The outcome, and the state of the node's index that it is based on, if any."""

    outcome: Solution | Impossible
    state: str


def fetch_closure(
    resolver: Resolver, node: str, request: ResolveRequest, state: str = ""
) -> ClosureResponse:
    """Request facts from a node. Raises DpipError if there is no valid response in time."""
    return _request_closure(resolver, node, request, state).closure()


def _request_closure(
    resolver: Resolver, node: str, request: ResolveRequest, state: str = ""
) -> _PendingPost:
    body = protocol.encode(protocol.closure_request(request, state))
    headers = {"Content-Type": "application/json", "Accept-Encoding": protocol.ENCODINGS}
    if resolver.config.offline:
        headers["Cache-Control"] = "only-if-cached"
    elif resolver.config.refresh:
        headers["Cache-Control"] = "max-age=0"
    url = node.rstrip("/") + protocol.PATH
    pending = _PendingPost(resolver, HttpRequest(url, headers, "POST", body))
    _load_solver()
    return pending


def post(resolver: Resolver, request: HttpRequest) -> bytes:
    """Send a request to a node and return the body of the response. Raises DpipError."""
    with resolver.transport.send(request) as response:
        if response.status != 200:
            raise HttpFailure(without_credentials(request.url), response.status)
        return response.read(protocol.MAX_RESPONSE)


class _PendingPost:
    """A request to a node that runs in a thread."""

    def __init__(self, resolver: Resolver, request: HttpRequest) -> None:
        self.done = threading.Event()
        self.body: bytes | None = None
        self.deadline = monotonic() + TIMEOUT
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
        self.done.wait(self.deadline - monotonic())
        if self.body is None:
            raise self._error
        try:
            return protocol.decode_response(self.body)
        except (msgspec.DecodeError, RecursionError) as error:
            raise BadAnswer(f"{self._url}: not a closure response: {error}") from None


def _race(
    resolver: Resolver,
    node: str,
    request: ResolveRequest,
    pending: _PendingPost,
    own_index: Callable[[], str],
) -> Solution | None:
    """Return the solution from the index, unless the node is faster or must not be bypassed."""
    from dpip.resolve.search.result import NeedMore, Solution
    from dpip.resolve.search.session import Session

    url, headers = node.rstrip("/") + protocol.UPSTREAM_PATH, {"Content-Type": "application/json"}
    plain = _PendingPost(resolver, HttpRequest(url, headers, "POST", b"{}"))
    while not plain.done.wait(RACE_INTERVAL):
        if pending.done.is_set() or monotonic() > pending.deadline:
            return None
    # Errors are for the way through the node to report.
    with contextlib.suppress(DpipError, msgspec.DecodeError):
        upstream = msgspec.json.decode(plain.body or b"", type=str)
        index = own_index() if upstream and pending.body is None else ""
        if not index or without_credentials(index).rstrip("/") != upstream.rstrip("/"):
            return None
        with resolver.on_index(index) as direct:
            session = Session(request, direct.facts, with_hints=False)
            while isinstance(outcome := session.run(), NeedMore) and pending.body is None:
                direct.facts.fetch(outcome.needed, RACE_INTERVAL)
            return outcome if isinstance(outcome, Solution) else None
    return None


def _load_solver() -> None:
    """Import the modules that `solve` needs while the request is pending."""
    from dpip.resolve.closure import claims
    from dpip.resolve.formats import lockfile
    from dpip.resolve.search import session

    assert claims
    assert lockfile
    assert session


def resolve(
    resolver: Resolver,
    node: str,
    request: ResolveRequest,
    own_index: Callable[[], str] | None = None,
) -> NodeResult:
    """Resolve with a node's facts. Raises DpipError if they are unusable.

    An invalid version, specifier or marker in them is found only when the solver parses it.
    `own_index` returns the index that the user would ask without the node, for the race.
    """
    late = monotonic() + HEAD_START
    pending = _request_closure(resolver, node, request)
    if own_index is not None and not pending.done.wait(late - monotonic()):
        solution = _race(resolver, node, request, pending, own_index)
        if solution is not None:
            return NodeResult(solution, state="")
    response = pending.closure()
    try:
        outcome = solve(resolver, node, request, response)
    except (ValueError, RecursionError) as error:
        raise BadAnswer(
            f"{without_credentials(node)}: invalid facts from the node: {error}"
        ) from None
    return NodeResult(outcome, response.state)


def solve(
    resolver: Resolver, node: str, request: ResolveRequest, response: ClosureResponse
) -> Solution | Impossible:
    """Solve with a response. Projects with too few files in it are read from the index."""
    from dpip.resolve.closure.claims import NotInResponse, ResponseFacts
    from dpip.resolve.resolver import run_session

    from_index: set[str] = set()
    while True:
        facts = ResponseFacts(resolver, response, node, frozenset(from_index))
        try:
            return _check_files(run_session(request, facts, resolver.facts.fetch, with_hints=False))
        except NotInResponse as error:
            from_index.add(str(error))


def _check_files(outcome: Solution | Impossible) -> Solution | Impossible:
    """Return the outcome. Raises NotInResponse if it pins a version that the node excluded."""
    from dpip.resolve.closure.claims import REJECTED_FILE, NotInResponse

    for pin in getattr(outcome, "pins", ()):
        if any(file.url.startswith(REJECTED_FILE) for file in pin.files):
            raise NotInResponse(pin.name)
    return outcome
