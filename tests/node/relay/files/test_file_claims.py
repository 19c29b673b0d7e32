"""Which index is believed about the file at a URL."""

from __future__ import annotations

from dataclasses import replace
from itertools import product
from typing import Any

import pytest

from dpip.node.relay.files.file_claims import ClaimDecision, PageClaim, WantedFile, decide

COMPANY, STRANGER = "https://company.example/simple/", "https://stranger.example/simple/"
URL = "https://company.example/packages/lamp-1.0.tar.gz"
CLAIM = PageClaim(
    url=URL,
    index_url=COMPANY,
    was_tls_verified=True,
    is_default=False,
    has_hash=True,
    is_stored=True,
    was_downloaded=False,
)
WANTED = WantedFile(
    url=URL,
    verify_tls=True,
    has_credentials=False,
    indexes=(),
    read_from=(),
    is_at_default_host=False,
    may_revalidate=True,
)
OTHER_PORT, PLAIN = "https://company.example:444/simple/", "http://company.example/simple/"
OTHER = {"index_url": STRANGER}
DEFAULT = {"index_url": STRANGER, "is_default": True}
CONFIRMED, IN_USE = {"was_downloaded": True}, {"indexes": (COMPANY,)}
CASES: dict[str, tuple[dict[str, Any], dict[str, Any], str]] = {
    "own host": ({}, {}, "IGNORE"),
    "own host, down": ({}, {"may_revalidate": False}, "IGNORE"),
    "own host, index in use": ({}, IN_USE, "REVALIDATE"),
    "own host, index in use, down": ({}, {**IN_USE, "may_revalidate": False}, "USE"),
    "own host, page was read": ({}, {"read_from": (COMPANY,)}, "USE"),
    "other host, page was read": (OTHER, {"read_from": (STRANGER,)}, "USE"),
    "no hash, page was read": ({"has_hash": False}, {"read_from": (COMPANY,)}, "REVALIDATE"),
    "another page was read": ({}, {"read_from": (STRANGER,)}, "IGNORE"),
    "own host, upstream": ({"is_default": True}, {}, "REVALIDATE"),
    "own host, confirmed": (CONFIRMED, {}, "USE"),
    "own host, other port": ({"index_url": OTHER_PORT}, {"indexes": (OTHER_PORT,)}, "CONFIRM"),
    "own host, without TLS": ({"index_url": PLAIN}, {"indexes": (PLAIN,)}, "CONFIRM"),
    "other query": ({**CONFIRMED, "url": f"{URL}?version=2"}, {}, "IGNORE"),
    "other query, index in use": ({**CONFIRMED, "url": f"{URL}?signature=2"}, IN_USE, "USE"),
    "other host": (OTHER, {}, "IGNORE"),
    "other host, index in use": (OTHER, {"indexes": (STRANGER,)}, "CONFIRM"),
    "other host, not stored": (OTHER | {"is_stored": False}, {"indexes": (STRANGER,)}, "USE"),
    "other host, confirmed": (OTHER | {"was_downloaded": True}, {}, "USE"),
    "other host, that of upstream's files": (OTHER, {"is_at_default_host": True}, "IGNORE"),
    "upstream, any host": (DEFAULT, {}, "IGNORE"),
    "upstream, host of its files": (DEFAULT, {"is_at_default_host": True}, "REVALIDATE"),
    "upstream, credentials there": (
        DEFAULT,
        {"is_at_default_host": True, "has_credentials": True},
        "IGNORE",
    ),
    "upstream, index there": (
        DEFAULT,
        {"is_at_default_host": True, "indexes": (COMPANY,)},
        "IGNORE",
    ),
    "no hash": (CONFIRMED | {"has_hash": False}, {}, "REVALIDATE"),
    "no hash, host down": (CONFIRMED | {"has_hash": False}, {"may_revalidate": False}, "USE"),
    "no hash, not stored": ({"has_hash": False, "is_stored": False}, IN_USE, "USE"),
    "unverified request": (CONFIRMED, {"verify_tls": False}, "USE"),
    "unverified request, no hash": (
        CONFIRMED | {"has_hash": False},
        {"verify_tls": False},
        "IGNORE",
    ),
    "both unverified": (CONFIRMED | {"was_tls_verified": False}, {"verify_tls": False}, "USE"),
}


@pytest.mark.parametrize("name", CASES)
def test_decision(name: str) -> None:
    claim, wanted, expected = CASES[name]
    assert decide(replace(CLAIM, **claim), replace(WANTED, **wanted)).name == expected


def test_nothing_makes_up_for_an_unverified_page_or_an_unconfirmed_stranger() -> None:
    for default, has_hash, *flags in product([False, True], repeat=5):
        claim = replace(CLAIM, is_default=default, has_hash=has_hash)
        wanted = replace(
            WANTED,
            indexes=(COMPANY, STRANGER),
            has_credentials=flags[0],
            is_at_default_host=flags[1],
            may_revalidate=flags[2],
        )
        unverified = replace(claim, was_tls_verified=False, was_downloaded=True)
        assert decide(unverified, wanted) is ClaimDecision.IGNORE
        assert decide(replace(claim, index_url=STRANGER), wanted) is ClaimDecision.CONFIRM
