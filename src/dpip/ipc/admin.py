"""The admin API: its operations, and its client for commands.

`GET /admin/NAME?KEY=VALUE` is a query, and `POST /admin/NAME` with a JSON object is a command. The
answer is one JSON value, or with a status other than 200 an error. Long operations answer with
lines of JSON instead.

An operation is one constant, with its name and the type of its answer. A command passes it to
`Admin`, and the node gives it a function with `handled_by`, so mypy checks both against that type.
Those of the core are below, and each feature declares its own.
"""

from __future__ import annotations

import contextlib
import json
import socket
from typing import TYPE_CHECKING, Any, Generic, NamedTuple, TypeVar
from urllib.parse import urlencode, urlsplit

from dpip.base.errors import DpipError, NotRunning
from dpip.base.http.node_proof import NotOurNode, require_proof
from dpip.base.system.locks import attempts
from dpip.base.timeouts import Timeouts
from dpip.ipc.messages import read_json, read_json_lines, request
from dpip.ipc.owner import Owner
from dpip.ipc.process import is_locked, read_record, resume_if_suspended
from dpip.ipc.starting import started_node

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Generator, Iterator
    from http.client import HTTPResponse
    from pathlib import Path

    from dpip.cache.upstream_index import NodeUpstream
    from dpip.ipc import answers
    from dpip.ipc.process import RunningNode
    from dpip.store.state.listed_server import ListedServer

TIMEOUT = 60.0
"""Seconds to wait for an answer. `who-has` waits for the members of a team."""
RESTART_HINT = "run `dpip node restart`"
ANOTHER_VERSION = "use another version (in a project, `dpip outdated` says how)"
"""A node's advice about a blocked release. A command that knows the project gives its own."""
T = TypeVar("T")
T_co = TypeVar("T_co", covariant=True)


class NodeUnreachable(DpipError):
    """A node is using the data directory, but does not answer this command."""

    slug = "node-unreachable"
    exit_code = 6
    default_hint = "if it runs in a container or on another machine, run this command there"


class AnswerLost(NotRunning):
    """The node may have made a change before it ended, and it is not harmless to ask again."""


class AdminHandler(NamedTuple):
    """The function by which a node answers an operation. `handled_by` makes one."""

    name: str
    method: str
    function: Callable[..., Any]


class AdminOperation(Generic[T_co]):
    """The name of an operation and, as its parameter, the type of its answer.

    A `TypedDict` or another JSON value arrives as it is, and is not validated, because the node may
    be of another version. Any other type needs `decode`, which makes it from the JSON value.
    """

    is_repeatable = False
    """Whether it is harmless to send it again, if it is not known to have arrived."""

    def __init__(self, name: str, decode: Callable[[Any], T_co] = lambda value: value) -> None:
        self.name = name
        self.decode = decode


class AdminQuery(AdminOperation[T_co]):
    """An operation for `Admin.get`."""

    is_repeatable = True

    def handled_by(self, function: Callable[..., Awaitable[T_co]]) -> AdminHandler:
        """Return the node's side of this query."""
        return AdminHandler(self.name, "GET", function)


class AdminCommand(AdminOperation[T_co]):
    """An operation for `Admin.post`."""

    def handled_by(self, function: Callable[..., Awaitable[T_co]]) -> AdminHandler:
        """Return the node's side of this command."""
        return AdminHandler(self.name, "POST", function)


class RepeatableCommand(AdminCommand[T_co]):
    """A command that changes nothing, or nothing more when it is sent twice."""

    is_repeatable = True


class AdminStream(AdminOperation[T_co]):
    """A long operation for `Admin.stream`. The type is that of each report."""

    def handled_by(self, function: Callable[..., AsyncIterator[T_co]]) -> AdminHandler:
        """Return the node's side of this operation, given an asynchronous generator."""
        return AdminHandler(self.name, "POST", function)


class RepeatableStream(AdminStream[T_co]):
    """A long operation that continues its work when it is sent again."""

    is_repeatable = True


def _decode_servers(value: object) -> list[ListedServer]:
    import msgspec  # noqa: PLC0415 - slow, rarely needed

    from dpip.store.state import listed_server  # noqa: PLC0415 - the same

    return msgspec.convert(value, list[listed_server.ListedServer])


LAUNCH: AdminQuery[answers.LaunchJson | None] = AdminQuery("launch")
NODE_SETTINGS: AdminQuery[dict[str, str]] = AdminQuery("settings")
NODE_UPSTREAM: AdminQuery[NodeUpstream] = AdminQuery("upstream")
REPOSITORY: AdminQuery[answers.RepositoryFile | None] = AdminQuery("repository")
PREFETCHED: AdminQuery[answers.Prefetched] = AdminQuery("prefetched")
REFUSAL: AdminQuery[answers.LatestRefusal] = AdminQuery("refusal")
MISSING: AdminQuery[str] = AdminQuery("missing")
WITHHELD: AdminQuery[answers.RefusalJson | None] = AdminQuery("withheld")
LAST_WITHHELD: AdminQuery[answers.LastWithheld | None] = AdminQuery("last_withheld")
REFUSED_HOSTS: AdminQuery[list[answers.RefusedHost]] = AdminQuery("refused_hosts")
STORE_USE: AdminQuery[answers.StoreUse] = AdminQuery("store")
STRANGER_ACCESS: AdminQuery[answers.StrangerAccess | None] = AdminQuery("strangers")
LOSSES: AdminQuery[answers.LossesJson] = AdminQuery("losses")
WAITS: AdminQuery[dict[str, str]] = AdminQuery("waits")
SERVERS: AdminQuery[list[ListedServer]] = AdminQuery("servers", _decode_servers)

RELOAD_SETTINGS: AdminCommand[answers.ReloadedSettings] = AdminCommand("reload_settings")
STOP: AdminCommand[None] = AdminCommand("stop")
RELOAD: AdminCommand[None] = RepeatableCommand("reload")
CHECK_FINDINGS: AdminCommand[None] = RepeatableCommand("check_findings")
RETRY_SKIPPED: AdminCommand[None] = RepeatableCommand("retry_skipped")
SETTLE_PAGES: AdminCommand[None] = RepeatableCommand("settle_pages")
CATCH_UP: AdminCommand[bool] = RepeatableCommand("catch_up")
STORE_REPOSITORY: AdminCommand[None] = RepeatableCommand("store_repository")
END_COMMAND: AdminCommand[list[str]] = RepeatableCommand("end_command")
STORE_FROM_PIP_CACHE: AdminCommand[None] = RepeatableCommand("store_from_pip_cache")


class Admin:
    """The admin API of a running node. Requests raise its errors, and NotRunning for no answer."""

    def __init__(self, home: Path, node: RunningNode) -> None:
        self.node = node
        self._home = home
        self._owner = Owner(home)

    @classmethod
    def find(cls, home: Path) -> Admin | None:
        """Return the API of a home's node, once it has started; None if there is none.

        A node locks its home before it reads anything. So after None, any node will see what was
        written before. Raises NodeUnreachable.
        """
        try:
            started_node(home)
        except NotRunning as error:
            raise NodeUnreachable(error.message, hint=error.hint) from None
        for _ in attempts(Timeouts.from_environment().node_settling, 0.05):
            if (node := read_record(home)) is not None and _is_listening(node.url):
                return cls(home, node)
            if node is None and not is_locked(home):
                return None
        raise NodeUnreachable(f"a node is using {home}, but cannot be reached")

    def get(self, query: AdminQuery[T_co], /, **arguments: object) -> T_co:
        """Send a query. Arguments are sent as strings."""
        encoded = urlencode(arguments, errors="surrogateescape")
        with self._request(query, f"?{encoded}", None, TIMEOUT) as response:
            return query.decode(read_json(response))

    def post(self, command: AdminCommand[T_co], /, **arguments: object) -> T_co:
        """Send a command, which has taken effect when this returns. Arguments are sent as JSON."""
        with self._request(command, "", json.dumps(arguments), TIMEOUT) as response:
            return command.decode(read_json(response))

    def stream(self, operation: AdminStream[T_co], /, **arguments: object) -> Generator[T_co]:
        """Run a long operation and yield its reports. Closing the iterator cancels it."""
        with self._request(operation, "", json.dumps(arguments), None) as response:
            for report in read_json_lines(response):
                if "error" in report:
                    raise _error(report)
                yield operation.decode(report)

    def ask(self, question: Callable[[Admin], T]) -> T:
        """Return the answer to a question that takes a stream. A `NodeLink` may ask it again."""
        return question(self)

    @contextlib.contextmanager
    def _request(
        self, operation: AdminOperation[Any], query: str, body: str | None, timeout: float | None
    ) -> Iterator[HTTPResponse]:
        node = self.node
        resume_if_suspended(self._home, node)
        headers = {"Authorization": f"Bearer {self._owner.admin_token(node.pid, node.started)}"}
        path, failure = f"/admin/{operation.name}{query}", NotRunning
        try:
            # An operation may take long, but a node that works proves itself at once.
            seconds = Timeouts.from_environment().node_settling
            connection = connect(node.url, self._owner.token(), pid=node.pid, timeout=seconds)
            connection.settimeout(timeout)
            failure = NotRunning if operation.is_repeatable else AnswerLost
            with request(connection, node.url, path, headers, body) as response:
                if response.status != 200:
                    raise _error(read_json(response))
                yield response
        except (OSError, ValueError) as error:
            raise failure(f"{node.url} does not answer: {error}", hint=RESTART_HINT) from None


def ask_if_running(home: Path, question: Callable[[Admin], T]) -> T | None:
    """Ask the node of a home; None if there is none, also if it ends meanwhile.

    For a command that starts no node. Raises the errors of `Admin`.
    """
    admin = Admin.find(home)
    while admin is not None:
        try:
            return question(admin)
        except AnswerLost:
            raise
        except NotRunning:
            asked, admin = admin, Admin.find(home)
            if admin is not None and admin.node == asked.node:
                raise
    return None


def connect(
    url: str, token: str, *, pid: int | None = None, timeout: float | None = None
) -> socket.socket:
    """Return a connection to a node that has proved to know the owner's `token`.

    With `pid`, it must be that process. Raises NotOurNode, and other kinds of OSError.
    """
    with contextlib.ExitStack() as unproved:
        connection = unproved.enter_context(connect_without_proof(url, timeout or TIMEOUT))
        if require_proof(connection, token) != pid and pid is not None:
            raise NotOurNode("the node has been replaced by another one")
        connection.settimeout(timeout)
        unproved.pop_all()
    return connection


def connect_without_proof(url: str, timeout: float) -> socket.socket:
    """Return a connection to whoever listens at the URL of a node. Raises OSError."""
    parts = urlsplit(url)
    connection = socket.create_connection((parts.hostname or "", parts.port or 80), timeout)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return connection


def _is_listening(url: str) -> bool:
    with contextlib.suppress(OSError), connect_without_proof(url, 2.0):
        return True
    return False


def _error(answer: answers.ReportedError) -> DpipError:
    """Return the error that the node has reported, with its slug and exit code."""
    if "exit_code" not in answer:
        hint = f"if it is of another version, {RESTART_HINT}"
        return NotRunning(f"the node cannot answer: {answer.get('message')}", hint=hint)
    error = DpipError(answer["message"], hint=answer["hint"])
    error.context.update(answer["context"])
    vars(error).update(slug=answer["error"], exit_code=answer["exit_code"], side=answer["side"])
    return error
