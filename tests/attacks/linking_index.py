"""A node whose upstream links to the files of a company's index."""

from __future__ import annotations

import http.client
import re
from contextlib import closing
from dataclasses import dataclass
from urllib.parse import urlsplit

from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import LocalNode
from tests.lib.wheels import Archive

from dpip.client.node import queries
from dpip.ipc.owner import Owner
from dpip.ipc.relay_protocol import INDEX_AUTHORIZATION, plan_headers

STRANGER = {"Via": "1.1 elsewhere"}


@dataclass
class LinkingIndex(FixtureIndex):
    """An index whose links lead to another one."""

    target: FixtureIndex | None = None

    def _file_url(self, archive: Archive) -> str:
        return f"{(self.target or self).origin}/packages/{archive.filename}"


@dataclass
class LinkedIndexes:
    node: LocalNode
    upstream: LinkingIndex
    company: FixtureIndex

    def get(
        self, path: str, headers: dict[str, str], body: bytes | None = None
    ) -> tuple[int, bytes]:
        host = urlsplit(self.node.url).netloc
        with closing(http.client.HTTPConnection(host, timeout=60)) as client:
            client.request("POST" if body else "GET", path, body, headers)
            response = client.getresponse()
            return response.status, response.read()

    def relay(self, url: str, credentials: str = "", **more: str) -> tuple[int, bytes]:
        """Request a URL as the proxy of a command that also uses the company's index."""
        queries.indexes(self.node.home, self.node.url)
        headers = plan_headers([self.company.url]) | {"Accept": "text/html", **more}
        headers["Authorization"] = f"Bearer {Owner(self.node.home).token()}"
        headers |= {INDEX_AUTHORIZATION: credentials} if credentials else {}
        return self.get(f"/upstream/{url.partition('://')[2]}", headers)

    def link(self, name: str) -> str:
        """Return the first file on the node's own page."""
        found = re.search(r'/files/[^"#]+', self.get(f"/simple/{name}/", {})[1].decode())
        assert found
        return found[0]
