"""Credentials go to their own host only."""

from __future__ import annotations

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from dpip.base.http.addresses import is_loopback, is_reader_address
from dpip.base.http.async_transport import AsyncTransport, is_public
from dpip.base.http.credentials import Credentials, FixedCredentials, RenewedCredentials, basic
from dpip.base.http.errors import BadAnswer
from dpip.base.http.urls import redirected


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


@pytest.mark.parametrize(
    ("host", "expected"),
    [("localhost", True), ("127.0.0.2", True), ("192.0.2.1", False), ("localhost.example", False)],
)
def test_which_hosts_are_this_machine(host: str, expected: bool) -> None:
    assert is_loopback(host) == expected
    assert is_reader_address(["", "127.0.0.0/8"], host) == expected


@pytest.mark.parametrize(
    "host", ["a.localhost", "[::ffff:10.0.0.1]", "64:ff9b::a00:1", "169.254.169.254"]
)
def test_private_addresses_in_disguise(host: str) -> None:
    assert is_public(host) is False


def test_a_redirect_leads_to_no_plain_http_and_takes_no_body_along(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    send = AsyncMock(return_value=Mock(status=307, headers={"Location": "http://index.example/"}))
    monkeypatch.setattr(AsyncTransport, "_send", send)
    url = "https://index.example/"
    transport = AsyncTransport(url)
    assert asyncio.run(transport.request(url, {}, data=b"secret")).status == 307
    assert asyncio.run(transport.request(url, {}, follow=False)).status == 307
    with pytest.raises(BadAnswer, match="plain http"):
        asyncio.run(transport.request(url, {}))
    assert send.call_count == 3


@pytest.mark.parametrize("target", ["file://host/etc/passwd", "ftp://host/a", "http:///a"])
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
    monkeypatch.setattr(AsyncTransport, "_send", AsyncMock(return_value=Mock(status=status)))
    credentials = Mock()
    asyncio.run(
        AsyncTransport("https://index.example/", credentials=credentials).request(
            f"https://{host}.example/", {}
        )
    )
    assert credentials.ask_keyring.called == is_asked


def test_the_node_learns_that_its_index_gets_credentials() -> None:
    url, on_use = "https://me:secret@index.example/", Mock()
    credentials = RenewedCredentials(url, lambda: url, on_use)
    assert (credentials.find("https://other.example/"), on_use.called) == (None, False)
    assert (credentials.find("https://index.example/"), on_use.called) == (
        basic("me", "secret"),
        True,
    )
