"""Requests the pages of a project's own indexes through the node, which stores them."""

from __future__ import annotations

from contextlib import closing
from functools import partial
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.base.http.credentials import HOW_TO_AUTHENTICATE
from dpip.base.http.transport import Request, Transport
from dpip.base.pip.config import connection_settings
from dpip.base.threads.workers import in_parallel
from dpip.client.proxy.own_commands import OwnRelay
from dpip.features.watch.answers import NO_ANSWER, page_url
from dpip.simple.client import ACCEPT
from dpip.store.catalog.file_records import UNVERIFIED

if TYPE_CHECKING:
    from collections.abc import Collection

    from dpip.client.proxy.own_commands import HomeNode

AT_ONCE = 8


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

    def request(url: str) -> str:
        if failures:
            # Hundreds of time-outs would hold back the report of a block.
            return failures[0]
        try:
            with transport.send(Request(url, {"Accept": ACCEPT})) as response:
                if response.status in {401, 403}:
                    return f"{root} responded with status {response.status}; {HOW_TO_AUTHENTICATE}"
                if response.status < 500 and "warning" not in response.headers:
                    return f"the node cannot keep the answer of {root} (status {response.status})"
        except DpipError as error:
            failures.append(error.message)
        failures.append(NO_ANSWER)
        return failures[0]

    urls = [page_url(index, name) for name in names]
    with closing(Transport([login or root], connection, attempts=1, relay=relay)) as transport:
        reasons = in_parallel([partial(request, url) for url in urls], AT_ONCE)
    return dict(zip(urls, reasons, strict=True))
