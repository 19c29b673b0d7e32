"""`/pypi/…/json`: the node answers for a host only if it must, and hides no vulnerability."""

from __future__ import annotations

import contextlib
import http.client
import json
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
from tests.features.team.office import Office, in_office
from tests.lib.fixture_index import FixtureIndex
from tests.lib.network import PUBLIC, PUBLIC_FILES, Certificates, Network, Request, Response
from tests.lib.network_index import Index, public_index
from tests.lib.nodes import AnyNode, dpip, node
from tests.lib.programs import require
from tests.lib.wheels import Wheel, wheel

from dpip.base.http.connection_settings import ConnectionSettings
from dpip.ipc.owner import Owner
from dpip.ipc.relay_protocol import (
    PASS_THROUGH,
    RELAY,
    ROUTED,
    WITHHELD_RELEASES,
    RelayContext,
)
from dpip.simple.server.page_responses import STALE_MARK

pytestmark = pytest.mark.process
OLD, NEW = Wheel("lamp", "1.0", "public"), Wheel("lamp", "2.0", "public")
RELEASE = "/pypi/lamp/1.0/json"
VULNERABILITY = {"id": "PYSEC-2026-1", "aliases": [], "fixed_in": ["2.0"], "summary": "burns"}


@dataclass
class WithVulnerabilities:
    index: Index

    def __call__(self, request: Request) -> Response:
        response = self.index(request)
        if request.path != RELEASE:
            return response
        content = json.loads(response.body) | {"vulnerabilities": [VULNERABILITY]}
        return Response(200, json.dumps(content).encode(), {"Content-Type": "application/json"})


@dataclass
class NodeAndPyPI:
    network: Network
    node: AnyNode

    def get(self, path: str, headers: dict[str, str]) -> tuple[http.client.HTTPResponse, bytes]:
        host = self.node.url.removeprefix("http://")
        with contextlib.closing(http.client.HTTPConnection(host, timeout=60)) as client:
            client.request("GET", path, None, headers)
            response = client.getresponse()
            return response, response.read()

    def relay(self, path: str, agent: str) -> tuple[http.client.HTTPResponse, bytes]:
        """Request a path of the public index, as the proxy of a command does."""
        bundle = str(self.network.certificates.bundle)
        connection = ConnectionSettings(https_proxy=self.network.address, certificates=(bundle,))
        headers = {RELAY: json.dumps(RelayContext("https", connection)), "User-Agent": agent}
        headers["Authorization"] = f"Bearer {Owner(self.node.home).token()}"
        return self.get(f"/upstream/{PUBLIC}{path}", headers)


@pytest.fixture
def world(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[NodeAndPyPI]:
    with Network(Certificates(tmp_path)).running() as network:
        index = public_index()
        index.wheels = [OLD, NEW]
        network.hosts = dict.fromkeys((PUBLIC, PUBLIC_FILES), WithVulnerabilities(index))
        for name in ("HTTPS_PROXY", "https_proxy"):
            monkeypatch.setenv(name, f"http://{network.address}")
        for name in ("SSL_CERT_FILE", "REQUESTS_CA_BUNDLE", "PIP_CERT"):
            monkeypatch.setenv(name, str(network.certificates.bundle))
        with node(tmp_path / "dpip-home") as running:
            yield NodeAndPyPI(network, running)


@pytest.mark.promise(name="blocks")
@pytest.mark.full
def test_pip_audit_finds_what_it_finds_without_dpip_or_fails(
    world: NodeAndPyPI, tmp_path: Path
) -> None:
    (tmp_path / "r.txt").write_text("lamp==1.0\n")

    def audit(attempt: str) -> str:
        options = "--no-deps", "--disable-pip", "--cache-dir", str(tmp_path / attempt)
        done = dpip("run", "--", str(require("pip-audit")), *options, "-r", str(tmp_path / "r.txt"))
        assert done.returncode == 1, done.stderr
        assert "No known vulnerabilities" not in done.stderr
        return done.stdout

    assert world.get("/simple/lamp/", {})[0].status == 200
    assert VULNERABILITY["id"] in audit("online").split()
    world.network.is_down = True
    audit("outage")
    world.network.is_down = False
    assert dpip("block", "lamp==1.0", "--why", "burns").returncode == 0
    assert VULNERABILITY["id"] in audit("blocked").split()


def test_poetry_gets_the_hosts_answer_but_for_a_rule_or_an_outage(world: NodeAndPyPI) -> None:
    response, hosts = world.relay(RELEASE, "poetry/2")
    assert json.loads(hosts)["vulnerabilities"] == [VULNERABILITY]
    assert STALE_MARK not in response.headers

    # A rule about another release is no reason.
    assert dpip("block", "lamp==2.0", "--why", "steals").returncode == 0
    assert world.relay(RELEASE, "poetry/2")[1] == hosts
    assert world.relay("/pypi/lamp/2.0/json", "poetry/2")[0].status == 404

    world.network.is_down = True
    response, body = world.relay(RELEASE, "poetry/2")
    assert json.loads(body)["info"]["requires_dist"] == OLD.requires
    assert json.loads(body)["vulnerabilities"]
    assert STALE_MARK in response.headers
    assert WITHHELD_RELEASES in response.headers
    assert world.relay(RELEASE, "curl/8")[0].status == PASS_THROUGH


@pytest.mark.promise(name="blocks")
def test_no_answer_of_the_node_reads_as_no_vulnerabilities(world: NodeAndPyPI) -> None:
    for prefix in ("", f"/upstream/{PUBLIC}"):
        assert json.loads(world.get(f"{prefix}/pypi/lamp/json", {})[1])["vulnerabilities"]
        # pip-audit skips a release after a 404.
        for version in ("1.0", "9.0"):
            assert world.get(f"{prefix}/pypi/lamp/{version}/json", {})[0].status == 403

    assert dpip("rules", "route", "set", "lamp", "private").returncode == 0
    world.network.requests.clear()
    response, _ = world.relay(RELEASE, "python-requests/2")
    assert (response.status, response.headers[ROUTED]) == (403, "lamp")
    assert not world.network.requests


@in_office()
async def test_poetry_is_told_that_a_routed_index_gives_no_hashes(office: Office) -> None:
    company = office.enter_context(FixtureIndex())
    company.switches.hashes = False
    company.add("acme", wheel("acme", "1.0"))
    office.route("acme", company.url)
    token = office.server.core.owner.token()
    headers = {"User-Agent": "poetry/2", "Authorization": f"Bearer {token}"}
    async with office.session.get(f"{office.url}/pypi/acme/1.0/json", headers=headers) as answer:
        assert "gives no SHA-256" in await answer.text()
