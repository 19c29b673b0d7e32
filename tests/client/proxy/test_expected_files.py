"""What the proxy tells the node about a request: who vouches for a file, and with which hash."""

from __future__ import annotations

import pytest
from tests.client.proxy.routings import routing_for

from dpip.base.http.urls import origin_of
from dpip.client.command.locked_hashes import LockedHashes
from dpip.client.command.named_files import NamedFile
from dpip.client.proxy.routing import Routing

INDEX, OTHER, EXEMPT = "https://index.invalid", "https://other.invalid", "https://exempt.invalid"
WHEEL, LOCKED = "oil_lamp-1.0%2Bcpu-py3-none-any.whl", "a" * 64


@pytest.fixture
def routing() -> Routing:
    locked = LockedHashes(lambda: [("Oil_Lamp", {LOCKED})])
    return routing_for(INDEX, exempt_urls=[EXEMPT], locked=locked)


@pytest.mark.parametrize(("takes_all", "guarded"), [(True, [INDEX, OTHER]), (False, [INDEX])])
def test_which_hosts_go_through_the_node(
    routing: Routing, takes_all: bool, guarded: list[str]
) -> None:
    routing.intercepts_all_hosts = takes_all
    assert [
        url for url in (INDEX, OTHER, EXEMPT) if routing.may_intercept(origin_of(url))
    ] == guarded


def test_a_page_vouches_for_a_file_unless_the_command_requires_its_url(routing: Routing) -> None:
    url = f"{OTHER}/{WHEEL}"
    routing.expects_any_url = True
    routing.note_page(f"{INDEX}/simple/oil-lamp/")
    assert routing.expected(url) == ((f"{INDEX}/simple/",), NamedFile("", is_direct=False))

    routing.named_files.add(url, LOCKED, is_direct=True)
    assert routing.expected(url) == ((), NamedFile(LOCKED, is_direct=True))


@pytest.mark.parametrize("filename", [WHEEL, "v1.zip", "v1.tar.gz?key=1", "v1.tgz", "v1.tar.bz2"])
def test_an_archive_on_no_page_is_direct_only_if_the_command_may_require_any_url(
    routing: Routing, filename: str
) -> None:
    assert not routing.expected(f"{OTHER}/{filename}")[1].is_direct
    routing.expects_any_url = True
    assert routing.expected(f"{OTHER}/{filename}")[1].is_direct


@pytest.mark.parametrize(
    ("url", "link_pages"),
    [(f"{OTHER}/notes.txt", []), (f"{INDEX}/{WHEEL}", []), (f"{OTHER}/{WHEEL}", [f"{OTHER}/"])],
    ids=["no archive", "on an index", "maybe from --find-links"],
)
def test_other_urls_are_never_taken_for_requirements(
    routing: Routing, url: str, link_pages: list[str]
) -> None:
    routing.expects_any_url = True
    routing.named_files.add_link_pages(link_pages)
    assert not routing.expected(url)[1].is_direct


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
    routing: Routing, path: str, sha256: str, told: list[str]
) -> None:
    assert routing.locked_hashes_for(f"{INDEX}/{path}", sha256) == told
