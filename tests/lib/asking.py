"""HTTP requests whose failure is an answer like any other."""

from __future__ import annotations

import http.client
from dataclasses import dataclass

JSON = "application/vnd.pypi.simple.v1+json"


@dataclass(frozen=True)
class Answer:
    status: int
    headers: dict[str, str]
    body: bytes


def ask(
    url: str, path: str, *, method: str = "GET", body: bytes | None = None, **headers: str
) -> Answer:
    """Send exactly these headers, as a browser or a proxy might."""
    host, port = url.removeprefix("http://").split(":")
    connection = http.client.HTTPConnection(host, int(port), timeout=20)
    try:
        given = {name.replace("_", "-"): value for name, value in headers.items()}
        connection.request(method, path, body, {"Accept": JSON, **given})
        response = connection.getresponse()
        found = {name.lower(): value for name, value in response.getheaders()}
        return Answer(response.status, found, response.read())
    finally:
        connection.close()
