"""An index at a public address that names addresses of our own network: the node keeps away."""

from __future__ import annotations

import asyncio
import json
import socket
import urllib.error
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urljoin

import pytest
from pip._internal.models.index import PyPI
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import node
from tests.lib.wheels import wheel

from dpip.base.http.private_addresses import is_public
from dpip.simple.client import IndexClient
from dpip.simple.repository import ForbiddenAddress

pytestmark = [pytest.mark.process, pytest.mark.promise(name="internal-addresses")]

DEMO = wheel("demo", "1.0")


@pytest.fixture
def index() -> Iterator[FixtureIndex]:
    with FixtureIndex() as index:
        index.add("demo", DEMO)
        yield index


@pytest.mark.parametrize("hashes", [True, False])
def test_a_public_index_does_not_lead_to_loopback(
    tmp_path: Path, index: FixtureIndex, hashes: bool
) -> None:
    """The index is reached by a proxy, as if it were outside; its files are on this machine."""
    index.switches.hashes, index.switches.absolute_urls = hashes, True
    argv = ("--index-url", "http://index.invalid/simple/")
    with node(tmp_path, *argv, HTTP_PROXY=index.origin, http_proxy=index.origin) as running:
        page = f"{running.simple}demo/"
        headers = {"Accept": "application/vnd.pypi.simple.v1+json"}
        with urllib.request.urlopen(urllib.request.Request(page, headers=headers)) as response:
            [file] = json.load(response)["files"]
        for suffix in ("", ".metadata"):
            with pytest.raises(urllib.error.HTTPError, match="private address") as refused:
                urllib.request.urlopen(urljoin(page, file["url"]) + suffix, timeout=30)
            with refused.value as error:
                assert error.code == 403
                assert json.loads(error.read())["error"] == "forbidden-address"
    assert index.count("/packages/") == 0


def read(index_url: str, url: str) -> bytes:
    async def main() -> bytes:
        upstream = IndexClient(index_url)
        try:
            return await upstream.read(url, 10**6)
        finally:
            await upstream.aclose()

    return asyncio.run(main())


def test_host_names_are_checked_by_their_address(
    index: FixtureIndex, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A public name may point at loopback; an index that is inside itself may name anything."""
    hosts = {
        "files.example": "127.0.0.1",
        "index.example": "93.184.215.14",
        "inside.example": "10.0.0.7",
    }

    def look_up(host: str, port: int, *args: object, **options: object) -> object:
        place = (hosts.get(host, host), port or 0)
        return [(socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP, "", place)]

    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    monkeypatch.setenv("no_proxy", "*")
    path = f"/packages/{DEMO.filename}"
    named = index.origin.replace("127.0.0.1", "files.example") + path
    for url in (named, index.origin + path):
        with pytest.raises(ForbiddenAddress, match=r"127\.0\.0\.1"):
            read("http://index.example/simple/", url)
        assert read("http://inside.example/simple/", url) == DEMO.content
        assert read(index.url, url) == DEMO.content


@pytest.mark.parametrize("linked_host", ["files.example", "127.0.0.1"])
@pytest.mark.parametrize("index_host", ["index.example", PyPI.netloc])
def test_an_index_may_lead_inside_only_while_it_is_inside(
    index: FixtureIndex, monkeypatch: pytest.MonkeyPatch, index_host: str, linked_host: str
) -> None:
    """Neither the earlier address of the index counts, nor a connection that is still open."""
    hosts = {"files.example": "127.0.0.1"}

    def look_up(host: str, port: int, *args: object, **options: object) -> object:
        place = (hosts.get(host, host), port or 0)
        return [(socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP, "", place)]

    monkeypatch.setattr(socket, "getaddrinfo", look_up)
    monkeypatch.setenv("no_proxy", "*")
    url = f"{index.origin.replace('127.0.0.1', linked_host)}/packages/{DEMO.filename}"

    async def main() -> None:
        # The index is only looked up, and never asked.
        upstream = IndexClient(f"http://{index_host}/simple/")
        try:
            for _ in range(2):
                hosts[index_host] = "127.0.0.1"
                assert await upstream.read(url, 10**6) == DEMO.content
                hosts[index_host] = "93.184.215.14"
                with pytest.raises(ForbiddenAddress):
                    await upstream.read(url, 10**6)
        finally:
            await upstream.aclose()

    asyncio.run(main())
    assert index.count("/packages/") == 2


@pytest.mark.parametrize(
    ("host", "public"),
    [
        ("8.8.8.8", True), ("2606:4700::1111", True), ("index.example", None),
        ("127.0.0.1", False), ("10.1.2.3", False), ("169.254.169.254", False), ("0.0.0.0", False),
        ("100.64.0.1", False), ("::1", False), ("[::1]", False), ("::ffff:127.0.0.1", False),
        ("fe80::1%eth0", False), ("fd00::1", False),
        ("64:ff9b::7f00:1", False), ("64:ff9b::808:808", True), ("localhost", False),
    ],
)  # fmt: skip
def test_addresses(host: str, public: bool | None) -> None:
    assert is_public(host) is public
