"""Rewrites a request for an index into a request to the node, and takes notes on the response.

`GET https://index.example/simple/lamp/` reaches it as `GET /upstream/index.example/simple/lamp/`,
with headers that say how to connect to the index. Headers of its response say what the user must be
told, for example that a page is out of date. That goes into the command's `ProxyReport`.

Tools reach the node through the proxy (`connections.py`), and dpip's own commands without it
(`direct.py`). Both use these functions, so rules, credentials and warnings are the same for both.
"""

from __future__ import annotations

import json
import time
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import unquote, urlsplit

from dpip.base import debug_log
from dpip.base.archive_suffixes import ARCHIVE_SUFFIXES
from dpip.base.http.errors import OWN_ERROR
from dpip.base.http.urls import REDIRECTS
from dpip.client.proxy.report import OWN_NODE
from dpip.ipc.relay_protocol import (
    ASKED_SERVERS,
    COMMAND_ID,
    DO_NOT_RETRY,
    FOLLOWED_PROJECT,
    INDEX_AUTHORIZATION,
    LOCKED_HASHES,
    OLDER_PAGE,
    OLDER_RELEASE,
    OWN_SOURCE,
    PASS_THROUGH,
    PASSED_ON,
    RELAY,
    ROUTED,
    SKIPPED_INDEXES,
    WITHHELD_RELEASES,
    RelayContext,
)
from dpip.tools import user_agent

if TYPE_CHECKING:
    from collections.abc import Mapping

    from dpip.base.http.connection_settings import ConnectionSettings
    from dpip.base.http.urls import Origin
    from dpip.client.proxy.report import ProxyReport
    from dpip.client.proxy.routing import Routing

_STALE = "x-dpip-stale"


class NodeExchange(NamedTuple):
    """The method and the User-Agent of a request, and the head of the node's response."""

    method: str
    agent: str
    status: int
    headers: Mapping[str, str]
    """By lower-case name."""


def request_for_node(
    routing: Routing, origin: Origin, path: str, credentials: str, settings: ConnectionSettings
) -> tuple[str, list[tuple[str, str]]]:
    """Return the path at the node for a URL of an index or of the node, and the headers to add.

    The headers replace Host and Authorization. `credentials` is the original Authorization, or "".
    """
    node = routing.node
    asked, (origin, path) = origin, node.without_setup(origin, path)
    if origin != asked:
        credentials = ""  # That is the node's token, which `dpip setup` has given to the tool.
    # Address the node, and authenticate with its token. The index's credentials, if any, are
    # forwarded in the header INDEX_AUTHORIZATION.
    headers = [("host", urlsplit(node.url).netloc), ("authorization", f"Bearer {node.token}")]
    headers.append((COMMAND_ID, node.command_id))
    if node.is_at(origin):
        return path, headers

    # `note_status` removes the URL when a response arrives. If the request times out, the URL
    # stays in the report, which helps to explain a failed command (`blocked_pypi.py`).
    routing.report.awaited_urls.setdefault(_without_query(origin, path), time.monotonic())
    # To check a file, the node needs the indexes on which the tool has read the project's page,
    # and the hash that the command gives for this URL.
    read_from, named_file = routing.expected(origin.url + path)
    # The indexes that this host serves. The explicit ones are asked only for certain projects.
    indexes_of_host = routing.extra.get(origin, {})
    explicit_indexes = [url for url, for_all_names in indexes_of_host.items() if not for_all_names]
    # With this context, which travels in a header, the node asks the host as the tool would have.
    context = RelayContext(
        scheme=origin.scheme,
        connection=settings,
        indexes=tuple(indexes_of_host),
        explicit=tuple(explicit_indexes),
        started=node.started,
        timeout=routing.settings.timeout,
        read_from=read_from,
        is_own_command=node.is_own_command,
        sha256=named_file.sha256,
        is_direct=named_file.is_direct,
        link_pages=routing.named_files.link_pages,
        are_hashes_public=routing.locked.are_public,
        # Unlike `indexes`, this includes the indexes on other hosts.
        extra_indexes=routing.indexes_for_all_names(),
        writes_pylock=node.writes_pylock,
    )
    headers.append((RELAY, json.dumps(context)))
    if debug_log.is_on():
        # The node then says in its response which servers it has asked (`describe_source`).
        headers.append((ASKED_SERVERS, "1"))
    if credentials:
        headers.append((INDEX_AUTHORIZATION, credentials))
    if locked := routing.locked_hashes_for(path, named_file.sha256):
        headers.append((LOCKED_HASHES, " ".join(locked)))
    # As in /upstream/index.example/simple/flask/.
    return f"/upstream/{urlsplit(origin.url).netloc}{path}", headers


def record_node_response(
    routing: Routing, origin: Origin, path: str, exchange: NodeExchange
) -> None:
    """Note which archives and indexes the command uses, and what the user must be told."""
    origin, path = routing.node.without_setup(origin, path)
    report, url = routing.report, origin.url + path
    _note_warnings(
        report, OWN_NODE if routing.node.is_at(origin) else origin.host, exchange.headers
    )
    note_status(routing, origin, path, exchange.status, is_own_error=OWN_ERROR in exchange.headers)
    filename = unquote(path.partition("?")[0].rpartition("/")[2])
    if PASSED_ON in exchange.headers:
        if is_successful_download(exchange.method, exchange.status):
            record_host_response(routing, origin, was_for_node=True)
    elif (exchange.method, exchange.status) == ("GET", 200) and filename.endswith(ARCHIVE_SUFFIXES):
        report.archives.add(filename)
        if report.is_recording:
            report.archive_urls.add(url)
    elif not filename and exchange.status in {200, 304}:
        # The path ends with a slash, as that of a project's page does.
        project = routing.note_page(url)
        # pip may now take the file from its own cache, so that the node never sees it. After the
        # command, the node looks there for the files of these projects.
        if user_agent(exchange.agent).has_pip_cache and _STALE not in exchange.headers:
            report.projects_read_by_pip.add(project)
    elif exchange.status in REDIRECTS:
        routing.note_redirect(url, exchange.headers.get("location", ""))


def note_status(
    routing: Routing, origin: Origin, path: str, status: int, *, is_own_error: bool = False
) -> None:
    """Record in the report that a request has been answered, and whether it failed.

    `blocked_pypi.py` uses the failed URLs to guess whether a firewall blocks the index.
    `is_own_error` means that the error comes from the node itself, and not from the host.
    """
    report, url = routing.report, _without_query(*routing.node.without_setup(origin, path))
    report.awaited_urls.pop(url, None)
    # A 403 may be from a firewall. But if it is the node's own, as for a blocked release, it says
    # nothing about the host.
    is_refused_by_node = is_own_error and status < 500 and status != DO_NOT_RETRY
    if status < 400 or status == 404 or is_refused_by_node:
        report.failed_urls.discard(url)
    else:
        # A request that the node has declined (PASS_THROUGH) also counts as failed, until the host
        # itself has answered.
        report.failed_urls.add(url)


def _without_query(origin: Origin, path: str) -> str:
    return origin.url + path.partition("?")[0]


def _note_warnings(report: ProxyReport, host: str, headers: Mapping[str, str]) -> None:
    if _STALE in headers:
        # OWN_SOURCE marks a page that the node fetches with its own credentials, from a team's
        # server. That server may be up and have rejected them, so do not report it as unreachable.
        report.stale_hosts.add(OWN_NODE if OWN_SOURCE in headers else host)
    notes_by_header = {
        WITHHELD_RELEASES: report.withheld_releases,
        ROUTED: report.rerouted_projects,
        OLDER_PAGE: report.older_pages,
        OLDER_RELEASE: report.older_releases,
        SKIPPED_INDEXES: report.skipped_indexes,
        FOLLOWED_PROJECT: report.followed_projects,
    }
    for header, values in notes_by_header.items():
        values.update(map(unquote, headers.get(header, "").split()))


def describe_source(status: int, headers: Mapping[str, str]) -> str:
    """Return where the node has got a response from, for the debug log; "" if it does not say."""
    if status == PASS_THROUGH:
        return "the node leaves this request to the host"
    if PASSED_ON in headers:
        return "the node has asked the host, and has only checked its response for blocks"
    if _STALE in headers:
        return "node cache: a stale page, because its index has not answered"
    if ASKED_SERVERS not in headers:
        return ""
    if servers := headers[ASKED_SERVERS]:
        return f"the node has asked {servers}"
    return "the node has asked no index"


def is_successful_download(method: str, status: int) -> bool:
    """Return whether a response has content that a user would expect dpip to cache."""
    return method == "GET" and status in {200, 206}


def record_host_response(routing: Routing, origin: Origin, *, was_for_node: bool) -> None:
    """Note that a host has sent content itself, which is therefore not cached.

    `was_for_node` means that the request was routed to the node, which has declined it.
    """
    if was_for_node:
        routing.report.hosts_declined_by_node.add(origin.host)
    else:
        routing.report.hosts_bypassing_node.add(origin.host)
