"""Finds the running node of a home, and asks it for its health and its indexes."""

from __future__ import annotations

import contextlib
from http import HTTPStatus
from typing import TYPE_CHECKING, Any

from dpip.base.errors import (
    DpipError,
    NotRunning,
)
from dpip.base.http.node_proof import NotOurNode
from dpip.base.system.processes import (
    is_suspended,
)
from dpip.ipc.admin import (
    RESTART_HINT,
    Admin,
    connect,
    connect_without_proof,
)
from dpip.ipc.messages import read_json, request
from dpip.ipc.owner import Owner
from dpip.ipc.process import (
    RunningNode,
    is_alive,
)
from dpip.ipc.starting import started_node

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

    from dpip.ipc.answers import Health, NodeIndexes, ProxyPlan, Readiness

HEALTH_TIMEOUT = 20.0
"""Seconds until a node counts as unresponsive: on a busy machine, it may stall for several."""


class NodeServesNothing(DpipError):
    """The node runs, but has the rules of a team that it cannot renew."""

    slug = "node-serves-nothing"
    exit_code = 6
    default_hint = "run `dpip status`"


def running(home: Path) -> RunningNode:
    """Return the running node of a home, once it has started. Raises NotRunning."""
    node = started_node(home)
    if node is None:
        raise NotRunning(f"no node runs on {home}")
    return node


def admin(home: Path) -> Admin:
    """Return the admin API of the running node of a home. Raises NotRunning."""
    return Admin(home, running(home))


def health_of(home: Path, node: RunningNode) -> Health:
    """Return the detailed health of a home's node. Raises NotRunning, also if it is suspended."""
    if is_alive(node) and is_suspended(node.pid):
        hint = f"the next install lets it go on; or {RESTART_HINT}"
        raise NotRunning(f"the node (process {node.pid}) is suspended", hint=hint)
    return health(node.url, home)


def health(url: str, home: Path | None = None, timeout: float = HEALTH_TIMEOUT) -> Health:
    """Return the JSON of `/healthz`, with details if `home` is given. Raises NotRunning."""
    answer: Health = _get_json(url, "/healthz", timeout, home)
    return answer


def is_offline(url: str) -> bool:
    """Return whether a node works offline. Raises NotRunning."""
    return health(url).get("offline", False)


def readiness(home: Path, url: str) -> Readiness:
    """Return the detailed JSON of `/readyz`: `status`, and any `problems`."""
    answer: Readiness = _get_json(url, "/readyz", HEALTH_TIMEOUT, home)
    return answer


def indexes(home: Path, url: str) -> NodeIndexes:
    """Return the JSON of `/upstream/`: for which indexes the node answers."""
    answer: NodeIndexes = _get_json(url, "/upstream/", 30.0, home)
    _require_key(answer, "urls")
    return answer


def proxy_plan(home: Path, url: str, headers: Mapping[str, str]) -> ProxyPlan:
    """Return the JSON of `/upstream/` for dpip's proxy, with the node's rules and snapshots.

    `headers` name the command's indexes, and come from `plan_headers` in `ipc/relay_protocol.py`.
    """
    answer: ProxyPlan = _get_json(url, "/upstream/", 30.0, home, headers)
    _require_key(answer, "has_rules")
    return answer


def _require_key(answer: Mapping[str, object], key: str) -> None:
    """Raise NotRunning if an answer of `/upstream/` lacks a key, as an error response does."""
    if key not in answer:
        hint = str(answer.get("hint") or RESTART_HINT)
        raise NotRunning(
            f"the node does not know its index: {answer.get('message', 'no answer')}", hint=hint
        )


def _get_json(
    url: str,
    path: str,
    timeout: float,
    home: Path | None,
    headers: Mapping[str, str] | None = None,
) -> Any:
    """GET JSON from a node, with the token of `home` if the node proves that it belongs to it."""
    connection, credentials = None, {}
    try:
        if home is not None:
            # A node that could not save its key, as on a full disk, cannot prove who it is. It is
            # then asked without the token.
            with contextlib.suppress(NotOurNode):
                token = Owner(home).token()
                # The node first proves that it knows the token, so that a stranger who has taken
                # its port never gets to see it.
                connection = connect(url, token, timeout=timeout)
                credentials = {"Authorization": f"Bearer {token}", **(headers or {})}
        connection = connection or connect_without_proof(url, timeout)
        with request(connection, url, path, credentials) as response:
            answer = read_json(response)
    except (OSError, ValueError) as error:
        raise NotRunning(f"{url} does not answer: {error}", hint=RESTART_HINT) from None
    if response.status == HTTPStatus.FAILED_DEPENDENCY:
        raise NodeServesNothing(answer["message"], hint=answer.get("hint"))
    return dict(answer)
