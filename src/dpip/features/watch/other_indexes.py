"""Requests the pages of a project's own indexes through the node, which stores them."""

from __future__ import annotations

import time
from contextlib import closing
from functools import partial
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.base.http.credentials import HOW_TO_AUTHENTICATE
from dpip.base.http.errors import BadAnswer
from dpip.base.http.transport import Request, Transport
from dpip.base.http.urls import is_in_index
from dpip.base.pip.config import connection_settings
from dpip.base.threads.workers import in_parallel
from dpip.client.proxy.own_commands import OwnRelay
from dpip.features.watch.answers import NO_ANSWER, page_url
from dpip.simple.answers import NOT_A_PAGE
from dpip.simple.client import ACCEPT
from dpip.store.catalog.file_records import UNVERIFIED

if TYPE_CHECKING:
    from collections.abc import Collection

    from dpip.base.http.transport import Response
    from dpip.client.proxy.own_commands import HomeNode

_HEADERS = {"Accept": ACCEPT, "Cache-Control": "max-age=0"}
"""The node has found these pages due, so it must not answer from its store."""
AT_ONCE = 8
SLOW_FAILURE = 3.0
"""Seconds. After such a failure the other pages are skipped, because hundreds of time-outs would
hold back the report of a block. A quick one may be about one project alone."""


def request_pages(node: HomeNode, index: str, names: Collection[str], login: str) -> dict[str, str]:
    """Return by the URL of each page what to report if the node has not stored it.

    `index` is a key in the catalog, and `login` its URL with credentials, or "".
    """
    root, connection = index.removesuffix(UNVERIFIED), connection_settings()
    if root == index:
        connection = connection._replace(trusted_hosts=())
    # With `offline`, it does not ask on which hosts the files are. None is downloaded.
    relay = OwnRelay(node, connection, [root], offline=True)
    failures: list[str] = []

    def stay_on_index(_response: Response, target: str) -> None:
        # The node has stored the redirect. Whether its target may hear the name is decided later.
        if not is_in_index(target, root):
            raise BadAnswer(f"{root} redirects to another place")

    def request(url: str) -> str:
        if failures:
            return failures[0]
        start = time.monotonic()
        try:
            with transport.send(Request(url, _HEADERS, check_redirect=stay_on_index)) as response:
                is_stale = "warning" in response.headers
                reason = NO_ANSWER if is_stale else _reason_of(response.status, root)
                if response.status < 500 and not is_stale:
                    return reason
        except DpipError as error:
            reason = error.message
        if time.monotonic() - start >= SLOW_FAILURE:
            failures.append(reason)
        return reason

    urls = [page_url(index, name) for name in names]
    with closing(Transport([login or root], connection, attempts=1, relay=relay)) as transport:
        reasons = in_parallel([partial(request, url) for url in urls], AT_ONCE)
    return dict(zip(urls, reasons, strict=True))


def _reason_of(status: int, root: str) -> str:
    """Return why the node has not stored a response."""
    if status == 200:
        return f"{root} {NOT_A_PAGE}"
    if status in {502, 503, 504}:  # These may be the node's own.
        return NO_ANSWER
    advice = f"; {HOW_TO_AUTHENTICATE}" if status < 500 else ""
    return f"{root} responded with status {status}{advice}"
