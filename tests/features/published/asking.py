"""Requests to the IPFS gateway of a node."""

from __future__ import annotations

import http.client
import urllib.parse

RECORD = "application/vnd.ipfs.ipns-record"


def ask(
    url: str, path: str, method: str = "GET", body: bytes | None = None, **headers: str
) -> tuple[int, bytes]:
    connection = http.client.HTTPConnection(urllib.parse.urlsplit(url).netloc, timeout=20)
    named = {name.replace("_", "-"): value for name, value in headers.items()}
    connection.request(method, path, body, named)
    response = connection.getresponse()
    answer = response.status, response.read()
    connection.close()
    return answer
