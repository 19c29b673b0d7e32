"""An install from a lock file gets its files before their large pages are stored."""

from __future__ import annotations

import contextlib
import hashlib
import http.client
import json
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager
from dataclasses import dataclass
from pathlib import Path

import pytest
from tests.lib.network import COMPANY, Certificates, Network, Response
from tests.lib.network_index import JSON, Index
from tests.lib.nodes import AnyNode, LocalNode, NodeProcess, dpip, node, node_process
from tests.lib.timeouts import expiring
from tests.lib.waiting import until
from tests.node.relay.proxied_node import FILE, FORGED, INDEX, LAMP, PAGE, ProxiedNode

from dpip.home import Home
from dpip.simple.client import QUICK
from dpip.store.catalog.arrivals import FIRST_STORED
from dpip.store.catalog.catalog import Catalog

pytestmark = pytest.mark.process
NO_PAUSE = expiring(quiet_tools=3600, postponed_page=3600, quiet_guard=3600)
"""For a node that stores a postponed page only when it has to."""
OLD = 3000


def large_page(*, as_json: bool = True, status: str = "active") -> Response:
    hashes = {f"lamp-0.{number}.tar.gz": f"{number:064x}" for number in range(OLD)}
    hashes[LAMP.filename] = hashlib.sha256(LAMP.content).hexdigest()
    if as_json:
        files = [
            {"filename": name, "url": f"/packages/{name}", "hashes": {"sha256": sha256}}
            for name, sha256 in hashes.items()
        ]
        body = json.dumps({"name": "lamp", "project-status": {"status": status}, "files": files})
    else:
        link = '<a href="/packages/{0}#sha256={1}">{0}</a>'
        body = "".join(link.format(*pair) for pair in hashes.items())
    assert len(body) > QUICK
    return Response(200, body.encode(), {"Content-Type": JSON if as_json else "text/html"})


@dataclass
class IndexClient:
    network: Network
    index: Index
    folder: Path

    @contextlib.contextmanager
    def running(
        self,
        start: Callable[..., AbstractContextManager[AnyNode]] = node,
        delays: Mapping[str, str] = NO_PAUSE,
    ) -> Iterator[ProxiedNode]:
        environ = {
            "SSL_CERT_FILE": str(self.network.certificates.bundle),
            **dict.fromkeys(("HTTPS_PROXY", "https_proxy"), self.network.address),
        }
        with start(self.folder / "dpip-home", "--index-url", INDEX, **environ, **delays) as running:
            yield ProxiedNode(self.network, running, self.folder, self.index)

    def catalog(self) -> contextlib.closing[Catalog]:
        return contextlib.closing(Catalog(Home(self.folder / "dpip-home").catalog))


@pytest.fixture
def upstream(tmp_path: Path) -> Iterator[IndexClient]:
    with Network(Certificates(tmp_path)).running() as network:
        network.hosts[COMPANY] = index = Index([LAMP], replaced={"lamp": large_page()})
        yield IndexClient(network, index, tmp_path)


@pytest.mark.parametrize("as_json", [True, False])
def test_the_page_is_stored_after_the_file(upstream: IndexClient, as_json: bool) -> None:
    upstream.index.replaced["lamp"] = large_page(as_json=as_json)
    with upstream.running() as world, world.command() as command, upstream.catalog() as catalog:
        assert command.get(COMPANY, FILE) == (200, LAMP.content)
        assert catalog.archive(hashlib.sha256(LAMP.content).hexdigest())
        assert isinstance(world.node, LocalNode)
        assert world.node.node.pages.writes.is_postponed("lamp")
        assert catalog.page_record("lamp") is None

        world.network.is_down = True
        assert LAMP.filename.encode() in command.get(COMPANY, PAGE).body
        assert len(catalog.files("lamp")) == OLD + 1
        # A cooldown would take the other files for new ones.
        assert catalog.arrivals("lamp").keys() == {FIRST_STORED}


@pytest.mark.full_except("True")
@pytest.mark.parametrize("is_down", [True, False])
def test_a_file_outlasts_a_kill_that_loses_its_page(upstream: IndexClient, is_down: bool) -> None:
    with upstream.running(node_process) as world, world.command() as command:
        assert command.get(COMPANY, FILE) == (200, LAMP.content)
        assert isinstance(world.node, NodeProcess)
        world.node.kill()
    upstream.network.is_down = is_down
    with (
        upstream.running(node_process, expiring(quiet_guard=0)) as world,
        world.command() as command,
        upstream.catalog() as catalog,
    ):
        assert command.get(COMPANY, FILE) == (200, LAMP.content)
        # Without the page, a quarantine would never be noticed.
        until(lambda: is_down or catalog.page_record("lamp") is not None)


def test_the_status_waits_for_postponed_pages(upstream: IndexClient) -> None:
    with upstream.running() as world, world.command() as command, upstream.catalog() as catalog:
        command.get(COMPANY, FILE)
        assert dpip("status", "--home", str(world.node.home)).returncode == 0
        assert catalog.page_record("lamp") is not None


def test_the_file_is_verified_by_the_postponed_page(upstream: IndexClient) -> None:
    upstream.index.replaced[LAMP.filename] = Response(200, FORGED.content)
    with upstream.running() as world, world.command() as command:
        with contextlib.suppress(http.client.IncompleteRead):
            assert command.get(COMPANY, FILE).status == 502
        world.node.stop()
    with upstream.catalog() as catalog:
        assert not list(catalog.archives())
        assert len(catalog.files("lamp")) == OLD + 1


def test_a_file_in_quarantine_is_not_stored(upstream: IndexClient) -> None:
    upstream.index.replaced["lamp"] = large_page(status="quarantined")
    with upstream.running() as world, world.command() as command, upstream.catalog() as catalog:
        assert command.get(COMPANY, FILE).status == 403
        assert not list(catalog.archives())
