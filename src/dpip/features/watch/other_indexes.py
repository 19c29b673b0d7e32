"""Requests the pages of a project's own indexes through the node, which stores them.

The command does not read these pages: the node checks its stored copies afterwards. So each request
only returns the reason to report in case the node turns out to have no copy.
"""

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
"""The node's copies of these pages are missing or too old, so it must not answer from its store."""
AT_ONCE = 8
"""Number of pages that are requested at the same time."""
SLOW_FAILURE = 3.0
"""Once a request has failed after this many seconds, the other pages of its index are skipped:
hundreds of time-outs would delay the report. A quicker failure may be about one project alone."""


def request_pages(
    node: HomeNode, index_key: str, names: Collection[str], url_with_login: str | None
) -> dict[str, str]:
    """Request the pages of some projects from the index with a key in the catalog.

    The result maps the URL of each page to what is reported if the node has not stored it.
    """
    root, connection = index_key.removesuffix(UNVERIFIED), connection_settings()
    if not index_key.endswith(UNVERIFIED):
        # The key says that the certificate is checked, so pip's `trusted-host` must not apply.
        connection = connection._replace(trusted_hosts=())
    # `offline` only keeps the relay from asking on which hosts the files are: none is downloaded.
    relay = OwnRelay(node, connection, [root], offline=True)
    urls = [page_url(index_key, name) for name in names]
    transport = Transport([url_with_login or root], connection, attempts=1, relay=relay)
    with closing(transport):
        requests = _PageRequests(transport, root)
        reasons = in_parallel([partial(requests.send, url) for url in urls], AT_ONCE)
    return dict(zip(urls, reasons, strict=True))


class _PageRequests:
    """The requests to the index at `root`. They end after a slow failure."""

    def __init__(self, transport: Transport, root: str) -> None:
        self._transport = transport
        self._root = root
        self._slow_failure: str | None = None

    def send(self, url: str) -> str:
        """Request a page, and return what is reported if the node has not stored it."""
        if self._slow_failure is not None:
            return self._slow_failure
        started_at = time.monotonic()
        request = Request(url, _HEADERS, check_redirect=self._stay_on_index)
        try:
            with self._transport.send(request) as response:
                # The node adds this header to a stored page that the index has not confirmed.
                is_stale = "warning" in response.headers
                reason = NO_ANSWER if is_stale else _reason_of(response.status, self._root)
                has_failed = is_stale or response.status >= 500
        except DpipError as error:
            reason, has_failed = error.message, True
        if has_failed and time.monotonic() - started_at >= SLOW_FAILURE:
            self._slow_failure = self._slow_failure or reason
        return reason

    def _stay_on_index(self, _response: Response, target: str) -> None:
        """Refuse to follow a redirect to another index, which would learn the project's name.

        The node has stored the redirect, and `release_search.py` decides whether to follow it.
        """
        if not is_in_index(target, self._root):
            raise BadAnswer(f"{self._root} redirects to another place")


def _reason_of(status: int, root: str) -> str:
    """Return why the node would not have stored a response with this status."""
    if status == 200:
        return f"{root} {NOT_A_PAGE}"
    if status in {502, 503, 504}:  # These may come from the node, and not from the index.
        return NO_ANSWER
    advice = f"; {HOW_TO_AUTHENTICATE}" if status < 500 else ""
    return f"{root} responded with status {status}{advice}"
