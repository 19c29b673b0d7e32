"""Which hosts a node answers for, which sites may change it, and who is a reader."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Any

import pytest
from starlette.requests import Request
from starlette.responses import Response
from tests.lib.stand_ins import async_returning
from tests.node.access.asking import STRANGER, request, with_token

from dpip.node.access.access_control import AccessControl, CrossSiteRequest, HostNotAllowed, Readers
from dpip.settings import Settings


def is_answered(asked: Request, **settings: Any) -> bool:
    control = AccessControl(Settings(home=Path(), **settings))
    try:
        asyncio.run(control.answer(async_returning(Response()), asked))
    except (HostNotAllowed, CrossSiteRequest):
        return False
    return True


@pytest.mark.parametrize(
    ("host", "on_loopback", "on_network"),
    [
        ("LOCALHOST:4747", True, True),
        ("[::1]:4747", True, True),
        ("[::ffff:7f00:1]:4747", False, False),
        ("listed.example", True, True),
        ("public.example", True, True),
        ("192.0.2.1", False, True),
        ("buildbox", False, True),
        ("evil.example", False, False),
        ("localhost.evil.example", False, False),
        ("127.0.0.1%.evil.example", False, False),
        ("évil", False, False),
    ],
)
def test_names_that_a_stranger_could_point_at_the_node(
    host: str, on_loopback: bool, on_network: bool
) -> None:
    for address, expected in (("127.0.0.1", on_loopback), ("192.0.2.1", on_network)):
        asked = request({"host": host}, server=(address, 4747))
        assert (
            is_answered(
                asked, allowed_hosts=("Listed.example",), public_url="https://public.example"
            )
            == expected
        )


@pytest.mark.parametrize(
    ("headers", "is_cross_site"),
    [
        ({}, False),
        ({"sec-fetch-site": "same-origin"}, False),
        ({"origin": "http://LOCALHOST:4747"}, False),
        ({"sec-fetch-site": "same-site"}, True),
        ({"sec-fetch-site": "cross-site"}, True),
        ({"origin": "http://localhost:8000"}, True),
        ({"origin": "null"}, True),
    ],
)
def test_another_site_changes_nothing_and_is_no_reader(
    headers: dict[str, str], is_cross_site: bool
) -> None:
    headers = headers | {"host": "Localhost:4747"} | with_token("valid")
    for method in ("POST", "PUT", "DELETE", "PATCH"):
        assert is_answered(request(headers, method=method)) != is_cross_site
    for method in ("GET", "HEAD", "OPTIONS"):
        asked = request(headers, method=method)
        assert is_answered(asked)
        assert Readers(["127.0.0.0/8"], lambda _: True).is_allowed(asked) != is_cross_site


@pytest.mark.promise(name="closed-services")
@pytest.mark.parametrize(
    ("asked", "is_reader"),
    [
        (request(), True),
        (request(client=("::ffff:127.0.0.1", 1)), True),
        (request(client=STRANGER), False),
        (request(client=("unknown", 1)), False),
        (request(client=None), False),
        (request(http_version="1.0"), False),
        (request({"forwarded": "x"}), False),
        (request({"x-forwarded-proto": "x"}), False),
        (request({"x-real-ip": "x"}), False),
        (request({"accept": "*/*", "via": "x"}), False),
        (request(with_token("valid"), client=STRANGER), True),
        (request(with_token("other"), client=STRANGER), False),
    ],
)
def test_who_is_a_reader(asked: Request, is_reader: bool) -> None:
    """A client whose address is unknown is none."""
    assert (
        Readers(["127.0.0.0/8", "10.0.0.0/8"], lambda secret: secret == "valid").is_allowed(asked)
        == is_reader
    )


@pytest.mark.parametrize(
    ("peer", "forwarded", "client"),
    [
        ("10.0.0.1", "127.0.0.1, 192.0.2.7, 10.0.0.2", "192.0.2.7"),
        ("192.0.2.7", "127.0.0.1", "192.0.2.7"),
        ("10.0.0.1", "127.0.0.1, nonsense", "10.0.0.1"),
        ("10.0.0.1", "127.0.0.1, 192.0.2.7:4711, 10.0.0.2:80", "192.0.2.7"),
        ("10.0.0.1", "[2001:db8::7]:4711", "2001:db8::7"),
        ("10.0.0.1", "2001:db8::7:4711", "2001:db8::7:4711"),
        ("10.0.0.1", "[nonsense:4711", "10.0.0.1"),
    ],
)
def test_only_trusted_proxies_can_name_the_client(peer: str, forwarded: str, client: str) -> None:
    asked = request({"x-forwarded-for": forwarded}, client=(peer, 1))
    assert is_answered(asked, trusted_proxies=("10.0.0.0/8",))
    assert asked["client"][0] == client
