"""What the proxy tells the node about a request: who vouches for a file, and with which hash."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator

import pytest

from dpip.base.http.connection_settings import ConnectionSettings
from dpip.base.http.urls import origin
from dpip.client.command.locked_hashes import LockedHashes
from dpip.client.command.named_files import NamedFile
from dpip.client.command.tool_settings import ToolSettings
from dpip.client.proxy.proxy import NodeAccess, Proxy

INDEX, OTHER, EXEMPT = "https://index.invalid", "https://other.invalid", "https://exempt.invalid"
WHEEL, LOCKED = "oil_lamp-1.0%2Bcpu-py3-none-any.whl", "a" * 64


@pytest.fixture
def proxy() -> Iterator[Proxy]:
    node, settings = NodeAccess("http://127.0.0.1:9", "token"), ToolSettings(ConnectionSettings())
    locked = LockedHashes(lambda: [("Oil_Lamp", {LOCKED})])
    with contextlib.closing(Proxy(node, [INDEX], settings, exempt=[EXEMPT], locked=locked)) as made:
        yield made


@pytest.mark.parametrize(("takes_all", "guarded"), [(True, [INDEX, OTHER]), (False, [INDEX])])
def test_which_hosts_go_through_the_node(proxy: Proxy, takes_all: bool, guarded: list[str]) -> None:
    proxy.takes_all_hosts = takes_all
    assert [url for url in (INDEX, OTHER, EXEMPT) if proxy.guards(origin(url))] == guarded


def test_a_page_vouches_for_a_file_unless_the_command_requires_its_url(proxy: Proxy) -> None:
    url = f"{OTHER}/{WHEEL}"
    proxy.expects_any_url = True
    proxy.note_page(f"{INDEX}/simple/oil-lamp/")
    assert proxy.expected(url) == ((f"{INDEX}/simple/",), NamedFile("", is_direct=False))

    proxy.named_files.add(url, LOCKED, is_direct=True)
    assert proxy.expected(url) == ((), NamedFile(LOCKED, is_direct=True))


@pytest.mark.parametrize("filename", [WHEEL, "v1.zip", "v1.tar.gz?key=1", "v1.tgz", "v1.tar.bz2"])
def test_an_archive_on_no_page_is_direct_only_if_the_command_may_require_any_url(
    proxy: Proxy, filename: str
) -> None:
    assert not proxy.expected(f"{OTHER}/{filename}")[1].is_direct
    proxy.expects_any_url = True
    assert proxy.expected(f"{OTHER}/{filename}")[1].is_direct


@pytest.mark.parametrize(
    ("url", "link_pages"),
    [(f"{OTHER}/notes.txt", []), (f"{INDEX}/{WHEEL}", []), (f"{OTHER}/{WHEEL}", [f"{OTHER}/"])],
    ids=["no archive", "on an index", "maybe from --find-links"],
)
def test_other_urls_are_never_taken_for_requirements(
    proxy: Proxy, url: str, link_pages: list[str]
) -> None:
    proxy.expects_any_url = True
    proxy.named_files.add_link_pages(link_pages)
    assert not proxy.expected(url)[1].is_direct


@pytest.mark.parametrize(
    ("path", "sha256", "told"),
    [
        ("simple/Oil%5FLamp/", "", [LOCKED]),
        ("pypi/oil-lamp/1.0/json", "", [LOCKED]),
        ("simple/wick/", "", []),
        (WHEEL, LOCKED, [LOCKED]),
        (WHEEL, "b" * 64, []),
        (WHEEL, "", []),
        ("wick-1.0-py3-none-any.whl", LOCKED, []),
    ],
)
def test_a_hash_counts_as_locked_only_for_its_own_project(
    proxy: Proxy, path: str, sha256: str, told: list[str]
) -> None:
    assert proxy.locked_for(f"{INDEX}/{path}", sha256) == told
