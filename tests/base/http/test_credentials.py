"""Credentials go to their own host only."""

from __future__ import annotations

import asyncio
from typing import NamedTuple

import pytest
from tests.lib.stand_ins import async_returning, recorded_calls

from dpip.base.http.addresses import is_listed_address, is_loopback
from dpip.base.http.async_transport import AsyncTransport
from dpip.base.http.credentials import Credentials, FixedCredentials, RenewedCredentials, basic
from dpip.base.http.errors import BadAnswer
from dpip.base.http.private_addresses import is_public
from dpip.base.http.urls import redirected

pytestmark = pytest.mark.promise(name="credentials")


@pytest.mark.parametrize(
    ("url", "is_sent"),
    [
        ("https://INDEX.example/files/a.whl", True),
        ("http://index.example/simple/", False),
        ("https://index.example:8443/simple/", False),
        ("https://files.index.example/", False),
        ("https://index.example.evil.example/", False),
    ],
)
def test_where_the_password_of_an_index_goes(url: str, is_sent: bool) -> None:
    header = basic("a@b", "c/d")
    expected = header if is_sent else None
    assert Credentials(["https://a%40b:c%2Fd@Index.example/simple/"]).find(url) == expected
    assert FixedCredentials("https://index.example/simple/", header).find(url) == expected


def test_two_indexes_on_one_host_each_keep_their_password() -> None:
    credentials = Credentials([f"https://{name}:pw@a.example/{name}/simple/" for name in "ab"])
    for name in "ab":
        assert credentials.find(f"https://a.example/{name}/files/x.whl") == basic(name, "pw")


@pytest.mark.parametrize(
    ("host", "expected"),
    [("localhost", True), ("127.0.0.2", True), ("192.0.2.1", False), ("localhost.example", False)],
)
def test_which_hosts_are_this_machine(host: str, expected: bool) -> None:
    assert is_loopback(host) == expected
    assert is_listed_address(["", "127.0.0.0/8"], host) == expected


@pytest.mark.parametrize(
    "host", ["a.localhost", "[::ffff:10.0.0.1]", "64:ff9b::a00:1", "169.254.169.254"]
)
@pytest.mark.promise(name="internal-addresses")
def test_private_addresses_in_disguise(host: str) -> None:
    assert is_public(host) is False


class Answer(NamedTuple):
    """What the transport reads of a response of aiohttp."""

    status: int
    headers: dict[str, str]

    def release(self) -> None:
        pass


def test_a_redirect_leads_to_no_plain_http_and_takes_no_body_along(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    answer = Answer(307, {"location": "http://index.example/"})
    monkeypatch.setattr(AsyncTransport, "_send", async_returning(answer))
    url = "https://index.example/"
    transport = AsyncTransport(url)
    with recorded_calls(transport, "_send") as sent:
        assert asyncio.run(transport.request(url, {}, data=b"secret")).status == 307
        assert asyncio.run(transport.request(url, {}, follow=False)).status == 307
        with pytest.raises(BadAnswer, match="plain http"):
            asyncio.run(transport.request(url, {}))
    assert len(sent) == 3


@pytest.mark.parametrize("target", ["file://host/etc/passwd", "ftp://host/a", "http:///a"])
@pytest.mark.promise(name="internal-addresses")
def test_a_redirect_leads_to_the_web_only(target: str) -> None:
    with pytest.raises(BadAnswer):
        redirected("https://index.example/", target)


@pytest.mark.parametrize(
    ("host", "status", "is_asked"),
    [("index", 401, True), ("other", 401, False), ("index", 200, False)],
)
def test_only_the_index_can_make_a_node_open_its_keyring(
    monkeypatch: pytest.MonkeyPatch, host: str, status: int, is_asked: bool
) -> None:
    monkeypatch.setattr(AsyncTransport, "_send", async_returning(Answer(status, {})))
    url = "https://index.example/"
    transport = AsyncTransport(url, credentials=FixedCredentials(url, None))
    with recorded_calls(FixedCredentials, "ask_keyring") as asked:
        asyncio.run(transport.request(f"https://{host}.example/", {}))
    assert bool(asked) == is_asked


def test_the_node_learns_that_its_index_gets_credentials() -> None:
    url, used = "https://me:secret@index.example/", asyncio.Event()
    credentials = RenewedCredentials(url, lambda: url, used.set)
    assert (credentials.find("https://other.example/"), used.is_set()) == (None, False)
    assert credentials.find("https://index.example/") == basic("me", "secret")
    assert used.is_set()
