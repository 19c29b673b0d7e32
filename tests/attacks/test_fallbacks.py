"""An attacker can usually force a fallback, so none may be weaker than the way that it replaces."""

from __future__ import annotations

import os
import re
import sys
import threading
from collections.abc import Iterator
from dataclasses import replace
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any
from unittest.mock import patch
from urllib.error import HTTPError

import pytest
from starlette.requests import Request
from starlette.responses import Response
from tests.attacks.hostile_values.lies import FORGED, LIES, TRUE, Liar
from tests.client.proxy.routings import node_access
from tests.features.peers.processes import fetch
from tests.features.team.office import Member, Office, in_office
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import Done, dpip, node
from tests.lib.programs import require
from tests.lib.public_index import PublicIndex
from tests.lib.stand_ins import returning
from tests.lib.timeouts import patient
from tests.lib.wheels import wheel

from dpip.base.http.connection_settings import ConnectionSettings
from dpip.base.http.urls import origin_of
from dpip.base.pip.indexes import public_index_url
from dpip.cache.files.downloads import Downloader
from dpip.client.command.tool_settings import ToolSettings
from dpip.client.proxy.proxy import Proxy
from dpip.client.proxy.routing import Routing
from dpip.node.http.asgi_adapter import application_of

pytestmark = pytest.mark.process
FILE = f"/files/{TRUE.sha256}/{TRUE.filename}"


# Ranges in place of a metadata file


@pytest.mark.promise(name="verified-files")
def test_the_resolver_checks_ranges_against_the_hash_of_the_metadata(tmp_path: Path) -> None:
    with Liar(metadata=LIES["true-hash"]) as index:
        done = dpip("resolve", "lamp", "-i", index.url, "--cache-dir", str(tmp_path))
    assert done.returncode == 1
    assert "sha256 is" in done.stderr


@pytest.mark.promise(name="verified-files")
def test_the_whole_wheel_decides_if_a_page_has_a_wrong_hash_of_the_metadata(tmp_path: Path) -> None:
    with FixtureIndex() as index:
        index.add("lamp", replace(TRUE, metadata=b"Name: lamp\nVersion: 0\n"))
        done = dpip("resolve", "lamp", "-i", index.url, "--cache-dir", str(tmp_path))
    assert "lamp==1.0" in done.stdout, done.stderr


@pytest.mark.promise(name="verified-files")
def test_the_node_checks_ranges_against_the_hash_of_the_metadata(tmp_path: Path) -> None:
    liar = Liar(metadata=LIES["true-hash"])
    with liar, node(tmp_path, "--index-url", liar.url) as running:
        fetch(f"{running.simple}lamp/")
        with pytest.raises(HTTPError, match="hash mismatch") as refused:
            fetch(f"{running.url}{FILE}.metadata")
        refused.value.close()


# A team server without HTTPS


async def member_behind_forger(office: Office, *, has_metadata_hash: bool) -> Member:
    """Return a member whose network passes on signed answers, and forges files."""
    private = office.enter_context(FixtureIndex())
    private.add("lamp", TRUE)
    private.switches.metadata = has_metadata_hash
    office.route("lamp", private.url)
    # Otherwise a file as small as this one would be verified before anybody gets a byte.
    alice = await office.member(timeouts=patient(hash_check=0, hash_check_after_failure=0))
    assert await alice.versions("lamp") == ["1.0"]

    async def forge(request: Request) -> Response:
        if request.url.path.endswith(".metadata"):
            return Response(FORGED.metadata, 404 if has_metadata_hash else 200)
        content = FORGED.content
        wanted = re.fullmatch(r"bytes=(\d*)-(\d*)", request.headers.get("range", ""))
        if wanted is None:
            return Response(content)
        start = int(wanted[1]) if wanted[1] else len(content) - int(wanted[2])
        end = int(wanted[2]) + 1 if wanted[1] and wanted[2] else len(content)
        span = f"bytes {start}-{end - 1}/{len(content)}"
        return Response(content[start:end], 206, {"content-range": span})

    server, forger = office.front, application_of(forge)

    async def network(scope: Any, receive: Any, send: Any) -> None:
        await (forger if scope["path"].startswith("/files/") else server)(scope, receive, send)

    office.front = network
    return alice


@pytest.mark.promise(name="verified-files")
@in_office()
async def test_the_network_cannot_forge_metadata_by_ranges(office: Office) -> None:
    alice = await member_behind_forger(office, has_metadata_hash=True)
    assert (await alice.get(f"{FILE}.metadata"))[0] != 200


@pytest.mark.promise(name="verified-files")
@in_office()
async def test_the_network_cannot_forge_a_metadata_file_without_a_hash(office: Office) -> None:
    alice = await member_behind_forger(office, has_metadata_hash=False)
    assert (await alice.get(f"{FILE}.metadata"))[0] != 200


@pytest.mark.promise(name="verified-files")
@in_office()
async def test_a_tool_gets_no_unverified_byte_from_the_network(office: Office) -> None:
    alice = await member_behind_forger(office, has_metadata_hash=True)
    for headers in ({"range": "bytes=-1000"}, {"range": "bytes=0-999"}, {}):
        async with office.session.get(alice.url + FILE, headers=headers) as response:
            assert response.status == 502, headers
            assert "hash mismatch" in await response.text()


@pytest.mark.promise(name="verified-files")
@in_office()
async def test_nor_does_it_while_the_disk_is_full(office: Office) -> None:
    alice = await member_behind_forger(office, has_metadata_hash=True)
    with patch.object(Downloader, "has_room", returning(False)):
        status, body = await alice.get(FILE)
    assert status == 404
    assert b"not passed on before it is verified" in body


@pytest.mark.promise(name="verified-files")
@in_office()
async def test_an_honest_network_gives_metadata_and_ranges(office: Office) -> None:
    alice = await member_behind_forger(office, has_metadata_hash=False)
    office.front = office.server.application
    async with office.session.get(alice.url + FILE, headers={"range": "bytes=-1000"}) as response:
        assert (response.status, await response.read()) == (206, TRUE.content[-1000:])
    assert await alice.get(f"{FILE}.metadata") == (200, TRUE.metadata)


# A tool in place of the node


@pytest.fixture
def public(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[FixtureIndex]:
    """The index that the tools would ask by themselves. A stranger has `lamp` there."""
    with FixtureIndex() as index:
        index.add("lamp", wheel("lamp", "9.0"))
        monkeypatch.setenv("PIP_INDEX_URL", index.url)
        monkeypatch.setenv("UV_DEFAULT_INDEX", index.url)
        monkeypatch.setenv("DPIP_HOME", str(tmp_path / "home"))
        monkeypatch.setenv("VIRTUAL_ENV", sys.prefix)
        monkeypatch.delenv("DPIP_INDEX_URL", raising=False)
        monkeypatch.chdir(tmp_path)
        yield index


def with_own_proxy(tool: str, proxy: str) -> Done:
    """Run a tool with a proxy that leads around dpip's."""
    if tool == "pip":
        return dpip("download", "--proxy", proxy, "lamp")
    Path("uv.toml").write_text(f'http-proxy = "{proxy}"\n')
    arguments = ["pip", "install", "--dry-run", "--no-cache", "lamp"]
    return dpip("run", "--", os.fspath(require("uv")), *arguments)


@pytest.mark.promise(name="no-bypass")
@pytest.mark.parametrize("tool", ["pip", "uv"])
@pytest.mark.parametrize("setting", [("index_url", "https://repo.example/"), ("offline", "on")])
def test_a_tool_that_would_miss_the_settings_is_not_started(
    public: FixtureIndex, tool: str, setting: tuple[str, str]
) -> None:
    assert dpip("config", "set", *setting).returncode == 0
    done = with_own_proxy(tool, public.origin)
    assert done.returncode != 0
    assert f"`--no-node` bypasses the node, and so ignores its setting {setting[0]}" in done.stderr
    assert not public.requests


@pytest.mark.promise(name="no-bypass")
def test_a_node_that_was_started_offline_counts_too(public: FixtureIndex, tmp_path: Path) -> None:
    with node(tmp_path / "home", "--offline"):
        assert with_own_proxy("pip", public.origin).returncode != 0
    assert not public.requests


@pytest.fixture
def replaced_pypi(
    public: FixtureIndex, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[PublicIndex]:
    """PyPI has a stranger's lamp 9.0. `index_url` names an index with 1.0, at paths of its own."""
    monkeypatch.delenv("UV_DEFAULT_INDEX")
    with PublicIndex(folder=tmp_path) as pypi, FixtureIndex() as company:
        pypi.add("lamp", wheel("lamp", "9.0"))
        company.add("lamp", wheel("lamp", "1.0"))
        for name, value in (pypi.variables | {"NO_PROXY": company.host, "DPIP_PORT": "0"}).items():
            monkeypatch.setenv(name, value)
        assert dpip("config", "set", "index_url", company.url).returncode == 0
        yield pypi
        dpip("node", "stop")
    assert not public.requests


@pytest.mark.promise(name="no-bypass")
@pytest.mark.parametrize(
    "line", ["--index-url {}", pytest.param("--find-links {}/lamp/", marks=pytest.mark.full)]
)
def test_a_first_resolve_does_not_ask_pypi_in_place_of_the_index_in_the_settings(
    replaced_pypi: PublicIndex, line: str
) -> None:
    Path("requirements.in").write_text(f"{line.format(public_index_url().rstrip('/'))}\nlamp\n")
    done = dpip("resolve", "-r", "requirements.in")
    assert "lamp==1.0" in done.stdout, done.stderr
    assert not replaced_pypi.requests


@pytest.mark.promise(name="no-bypass")
def test_nor_does_it_for_the_sources_of_a_dependency(replaced_pypi: PublicIndex) -> None:
    project = '[project]\nname = "{}"\nversion = "1"\ndependencies = ["{}"]\n[tool.uv.sources]\n'
    Path("pyproject.toml").write_text(project.format("top", "app") + 'app = {path = "app"}')
    Path("app").mkdir()
    Path("app/pyproject.toml").write_text(
        project.format("app", "lamp")
        + 'lamp = {index = "public"}\n[[tool.uv.index]]\nname = "public"\nexplicit = true\n'
        + f'url = "{public_index_url()}"\n'
    )
    assert "`dpip node start`" in dpip("resolve", "pyproject.toml").stderr
    assert dpip("node", "start").returncode == 0
    assert "lamp==1.0" in dpip("resolve", "pyproject.toml").stdout
    assert not replaced_pypi.requests


@pytest.mark.promise(name="no-bypass")
@pytest.mark.usefixtures("replaced_pypi")
def test_nor_does_it_follow_a_redirect_to_pypi() -> None:
    class Redirect(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response(301)
            self.send_header("Location", f"{public_index_url().rstrip('/')}/lamp/")
            self.end_headers()

    with HTTPServer(("127.0.0.1", 0), Redirect) as server:
        server.timeout = 30
        threading.Thread(target=server.handle_request, daemon=True).start()
        url = f"http://127.0.0.1:{server.server_port}/simple/"
        done = dpip("resolve", "lamp", "-i", url, DPIP_INDEXES_WITHOUT_LOGIN=url)
    assert "leads to PyPI" in done.stderr


@pytest.mark.promise(name="no-bypass")
def test_a_resolve_obeys_a_node_that_was_started_offline(
    public: FixtureIndex, tmp_path: Path
) -> None:
    with node(tmp_path / "home", "--offline"):
        assert dpip("resolve", "lamp", "-i", public.url).returncode != 0
    assert not public.requests


@pytest.mark.promise(name="no-bypass")
def test_a_tool_that_locks_is_not_sent_to_pypi_for_its_urls(replaced_pypi: PublicIndex) -> None:
    Path("pyproject.toml").write_text('[project]\nname="app"\nversion="1"\ndependencies=["lamp"]')
    uv = os.fspath(require("uv"))
    done = dpip("run", "--", uv, "lock", "--no-cache", "--python", sys.executable)
    assert done.returncode == 0, done.stderr
    assert "lamp-1.0" in Path("uv.lock").read_text()
    assert not replaced_pypi.requests


@pytest.mark.promise(name="no-bypass")
def test_offline_holds_for_an_index_that_is_not_cached(public: FixtureIndex) -> None:
    with FixtureIndex() as extra:
        extra.add("lamp", wheel("lamp", "1.0"))
        assert dpip("config", "set", "offline", "on").returncode == 0
        done = dpip("download", "-i", extra.url, "lamp", DPIP_CACHE_EXTRA_INDEXES="off")
        dpip("node", "stop")
    assert done.returncode != 0
    assert not (extra.requests)
    assert not (public.requests)


@pytest.mark.promise(name="no-bypass")
@pytest.mark.full
def test_a_home_without_such_settings_keeps_its_fallback(
    public: FixtureIndex, tmp_path: Path
) -> None:
    with node(tmp_path / "home"):
        done = with_own_proxy("pip", public.origin)
    assert done.returncode == 0, done.stderr
    assert "not cached" in done.stderr


@pytest.mark.promise(name="no-bypass")
@pytest.mark.parametrize(
    ("facts", "may_reach"),
    [
        ({}, {"pypi", "other"}),
        ({"replaced_origins": frozenset({origin_of("https://pypi.example")})}, {"other"}),
        ({"is_offline": True}, set()),
    ],
)
def test_a_tool_that_rejects_the_certificate_of_the_proxy_gets_no_way_around_the_settings(
    facts: dict[str, Any], may_reach: set[str]
) -> None:
    urls = {name: f"https://{name}.example" for name in ("pypi", "other")}
    access = node_access("http://127.0.0.1:9", "token", **facts)
    proxy = Proxy(Routing(access, urls.values(), ToolSettings(ConnectionSettings())))
    for url in urls.values():
        proxy.note_rejection(origin_of(url))
    proxy.close()
    assert {
        name for name, url in urls.items() if not proxy.routing.may_intercept(origin_of(url))
    } == may_reach
