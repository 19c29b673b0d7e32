"""The node's own requests to indexes with credentials, 403 for unknown names, and signed links."""

from __future__ import annotations

import json
import os
import re
import sys
import types
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass
from http.client import HTTPConnection
from pathlib import Path
from urllib.parse import urljoin, urlsplit

import pytest
from tests.lib.network import LOOPBACK, Certificates, Network
from tests.lib.network_index import Gate, Index
from tests.lib.nodes import dpip, dpip_process, node, node_process
from tests.lib.uploading import upload
from tests.lib.waiting import until
from tests.lib.wheels import Wheel, wheel

from dpip.base.http.credentials import RENEWAL_INTERVAL, RenewedCredentials, basic
from dpip.node.access.refusal_log import LOGGED_REFUSALS

LAMP, BULB = Wheel("lamp", "1.0", "company"), Wheel("bulb", "1.0", "company")
KEYRING = """
import os, types

def get_credential(service, user):
    password = os.environ.get("PASSWORD")
    return password and types.SimpleNamespace(username="me", password=password)
"""
PROJECT = """[project]
name = "room"
dependencies = ["lamp"]
[tool.uv]
sources.lamp = {{ index = "company" }}
sources.bulb = {{ index = "company" }}
index = [{{ name = "company", url = "{url}", explicit = true }}]
"""


@dataclass
class Company:
    url: str
    index: Index
    gate: Gate


@pytest.fixture
def company(tmp_path: Path) -> Iterator[Company]:
    with Network(Certificates(tmp_path)).running() as network:
        index = Index([LAMP, BULB])
        network.hosts[LOOPBACK] = gate = Gate(index)
        yield Company(f"http://{network.address}/simple/", index, gate)


def get(url: str) -> tuple[int, bytes]:
    try:
        with urllib.request.urlopen(url, timeout=60) as response:
            return response.status, response.read()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read()


def link_on(page: str) -> str:
    found = re.search(r'href="([^"#]+)', get(page)[1].decode())
    assert found
    return found[1]


def test_the_keyring_is_asked_again_but_not_for_each_refusal(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    url, now, tokens = "https://me@company.example/simple/", [1.0], iter("123")
    monkeypatch.setattr("dpip.base.http.credentials.from_keyring", lambda *_: ("me", next(tokens)))
    clock = types.SimpleNamespace(monotonic=lambda: now[0])
    monkeypatch.setattr("dpip.base.http.credentials.time", clock)
    credentials = RenewedCredentials(url, lambda: url, lambda: None)
    assert credentials.ask_keyring(url) == credentials.ask_keyring(url) == basic("me", "1")
    now[0] += RENEWAL_INTERVAL
    assert credentials.ask_keyring(url) == credentials.find(url) == basic("me", "2")
    credentials.read_again()
    assert credentials.find(url) == basic("me", "")
    assert credentials.ask_keyring(url) == basic("me", "3")


@pytest.mark.process
def test_a_node_finds_a_new_token_in_the_configuration_of_pip(
    company: Company, tmp_path: Path
) -> None:
    def set_token(token: str) -> None:
        company.gate.credentials = f"me:{token}"
        config.write_text(f"[global]\nindex-url = {company.url.replace('//', f'//me:{token}@')}")

    config = tmp_path / "pip.conf"
    set_token("first")
    with node(tmp_path / "home", PIP_CONFIG_FILE=str(config)) as running:
        assert get(f"{running.simple}lamp/")[0] == 200
        set_token("the-second")
        assert get(f"{running.simple}bulb/")[0] == 200


@pytest.mark.process
def test_a_node_in_front_of_an_object_store(company: Company, tmp_path: Path) -> None:
    company.gate.unknown_status, company.index.link_query = 403, "signature=1"
    with node(tmp_path / "home", "--index-url", company.url) as running:
        assert [get(f"{running.simple}desk/")[0] for _ in range(2)] == [403, 403]
        assert json.loads(get(f"{running.url}/readyz")[1]).get("problems", []) == []

        link = urljoin(page := f"{running.simple}lamp/", link_on(page))
        company.index.link_query = "signature=2"
        # Clients of one moment share a page.
        until(lambda: get(link) == (200, LAMP.content))

        # Behind a reverse proxy, the node is below a path.
        host = urlsplit(company.url).netloc
        path = f"/upstream/{host}/simple/lamp/"
        linked = urljoin(f"https://team.example/python{path}", link_on(running.url + path))
        assert linked == f"https://team.example/python/upstream/{host}/packages/{LAMP.filename}"


@pytest.mark.process
def test_resolve_applies_blocks_to_a_source_with_the_credentials_of_its_own_keyring(
    company: Company, tmp_path: Path
) -> None:
    def resolve(password: str) -> str:
        company.gate.credentials = f"me:{password}"
        argv = ("resolve", "--no-cache", "--format", "pylock", "-r", str(project))
        done = dpip_process(*argv, PYTHONPATH=str(tmp_path / "lib"), PASSWORD=password)
        assert done.returncode == 0, done.stderr
        return done.stdout

    (tmp_path / "lib").mkdir()
    (tmp_path / "lib/keyring.py").write_text(KEYRING)
    project = tmp_path / "pyproject.toml"
    project.write_text(PROJECT.format(url=company.url.replace("//", "//me@")))
    company.index.wheels.append(Wheel("lamp", "2.0", "company"))
    assert dpip("block", "lamp==2.0", "--why", "steals").returncode == 0
    assert dpip("config", "set", "page_max_age", "0").returncode == 0
    home, nowhere = Path(os.environ["DPIP_HOME"]), "http://127.0.0.1:9/simple/"
    with node(home, "--index-url", nowhere) as running:
        lock = resolve("first")
        assert urljoin(company.url, f"/packages/{LAMP.filename}") in lock
        assert "lamp-2.0" not in lock
        assert running.url not in lock

        company.index.wheels.append(Wheel("lamp", "1.1", "company"))
        assert "lamp-1.1" in resolve("second")


@pytest.mark.promise(name="confidential-indexes")
@pytest.mark.process
def test_credentials_from_the_keyring_serve_no_stranger(company: Company, tmp_path: Path) -> None:
    """The node learns only during the stranger's request that upstream needs credentials."""
    (tmp_path / "keyring.py").write_text(KEYRING)
    company.gate.credentials = "me:secret"
    environ = {
        "PYTHONPATH": str(tmp_path),
        "PASSWORD": "secret",
        "DPIP_PRIVATE_READERS": ",",
        "DPIP_PUBLIC_SERVICES": "public-packages",
    }
    with node_process(tmp_path / "home", "--index-url", company.url, port=0, **environ) as running:
        status, body = get(f"{running.simple}lamp/")
        assert (status, json.loads(body)["error"]) == (401, "login-required")


@pytest.mark.process
def test_upstream_does_not_answer_for_another_index_on_its_host(
    company: Company, tmp_path: Path
) -> None:
    company.index.wheels.append(Wheel("simple", "1.0", "company"))
    with node(tmp_path / "home", "--index-url", company.url) as running:
        host = f"{running.url}/upstream/{urlsplit(company.url).netloc}"
        assert get(f"{host}/simple/lamp/")[0] == 200
        assert get(f"{host}/company/simple/lamp/")[0] == 404
        assert get(f"{host}/company/pypi/lamp/json")[0] == 404
        assert b"simple-1.0" in get(f"{running.url}/upstream/lock/simple/simple/")[1]


@pytest.mark.process
def test_an_upload_with_an_invalid_token_is_logged_once_and_without_it(tmp_path: Path) -> None:
    with node(tmp_path, "--offline") as running:
        for _ in range(3):
            status, answer = upload(running, "dpip-revoked", wheel("acme", "1.0"))[:2]
            assert status == 401
            assert "ask for a new token" in str(answer)
    log = (tmp_path / "node.log").read_text()
    assert log.count("refused an upload from 127.0.0.1") == 1
    assert "dpip-revoked" not in log


@pytest.mark.process
@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has many loopback addresses")
def test_yanks_with_an_invalid_token_are_logged_for_a_few_addresses(tmp_path: Path) -> None:
    with node(tmp_path, "--offline") as running:
        for number in range(1, LOGGED_REFUSALS + 5):
            address = (f"127.0.0.{number}", 0)
            connection = HTTPConnection(urlsplit(running.url).netloc, source_address=address)
            with closing(connection):
                connection.request("POST", "/yank", "{}", {"Authorization": "Bearer dpip-revoked"})
                assert connection.getresponse().status == 401
    assert (tmp_path / "node.log").read_text().count("refused a yank from") == LOGGED_REFUSALS
