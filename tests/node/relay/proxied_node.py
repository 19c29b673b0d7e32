"""A node, the proxy of a command in front of it, and a company's index behind it."""

from __future__ import annotations

import contextlib
import http.client
import ssl
import time
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urlsplit

import pytest
from tests.client.proxy.routings import node_access
from tests.lib.network import COMPANY, STORE, Certificates, Network
from tests.lib.network_index import Index
from tests.lib.nodes import AnyNode, node
from tests.lib.wheels import Wheel

from dpip.base.errors import NotRunning
from dpip.base.http.connection_settings import ConnectionSettings
from dpip.base.http.credentials import basic
from dpip.client.command.named_files import NamedFiles
from dpip.client.command.tool_settings import ToolSettings
from dpip.client.node import queries
from dpip.client.proxy.process import in_threads
from dpip.client.proxy.proxy import Proxy
from dpip.client.proxy.routing import Routing
from dpip.ipc.admin import END_COMMAND
from dpip.ipc.certificates import ProxyCertificates, trusted
from dpip.ipc.owner import Owner
from dpip.projects import model
from dpip.tools.pip import PIP

LAMP, FORGED = Wheel("lamp", "1.0", "company"), Wheel("lamp", "1.0", "stranger")
PAGE, FILE = "/simple/lamp/", f"/packages/{LAMP.filename}"
INDEX = f"https://{COMPANY}/simple/"


class Answer(NamedTuple):
    status: int
    body: bytes


@dataclass
class Command:
    """The proxy of one command, and a client of it."""

    proxy: Proxy
    context: ssl.SSLContext
    headers: http.client.HTTPMessage = field(default_factory=http.client.HTTPMessage)
    """Those of the last response."""

    def get(self, host: str, path: str, agent: str = "pip/1", **headers: str) -> Answer:
        url = urlsplit(self.proxy.url)
        client = http.client.HTTPSConnection(
            "127.0.0.1", url.port, timeout=60, context=self.context
        )
        client.set_tunnel(host, headers={"Proxy-Authorization": basic("dpip", url.password or "")})
        with contextlib.closing(client):
            client.request(
                "GET", path, None, {"Accept": "text/html", "User-Agent": agent, **headers}
            )
            response = client.getresponse()
            self.headers = response.headers
            return Answer(response.status, response.read())


@dataclass
class ProxiedNode:
    network: Network
    node: AnyNode
    folder: Path
    company: Index

    @contextlib.contextmanager
    def command(
        self,
        index: str = INDEX,
        *,
        pip_trusts: tuple[str, ...] = (),
        has_rules: bool = False,
        names: Mapping[str, str] | None = None,
        is_install: bool = False,
    ) -> Iterator[Command]:
        """Yield a command that expects the pages and files of an index on both hosts.

        `names` are the URLs in its lock file or its arguments, each with a SHA-256 or "".
        """
        named = NamedFiles()
        for url, sha256 in (names or {}).items():
            named.add(url, sha256)
        bundle = str(self.network.certificates.bundle)
        common = ConnectionSettings(https_proxy=self.network.address, certificates=(bundle,))
        settings = ToolSettings(common, {PIP: common.trusting(pip_trusts)})
        certificate = ProxyCertificates({COMPANY, STORE}, self.folder, self.folder)
        started = time.time() if is_install else None
        access = node_access(self.node.url, Owner(self.node.home).token(), started=started)
        extra = [
            model.NamedIndex(index, is_explicit=True, file_origin=f"https://{host}")
            for host in (COMPANY, STORE)
        ]
        context = ssl.create_default_context(cadata=trusted(bundle, certificate.path).decode())
        proxy = Proxy(Routing(access, [], settings, extra, has_rules=has_rules, named_files=named))
        with in_threads(proxy, certificate):
            yield Command(proxy, context)
        # As at the end of `dpip run`. The test may have killed the node.
        with contextlib.suppress(NotRunning):
            queries.admin(self.node.home).post(END_COMMAND, since=0)


@pytest.fixture
def world(tmp_path: Path) -> Iterator[ProxiedNode]:
    with (
        Network(Certificates(tmp_path)).running() as network,
        node(tmp_path / "dpip-home", "--index-url", "http://127.0.0.1:9/simple/") as running,
    ):
        network.hosts[COMPANY] = company = Index([LAMP], page="latin-1")
        yield ProxiedNode(network, running, tmp_path, company)
