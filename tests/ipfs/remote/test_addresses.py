"""The ways in which people name content."""

from __future__ import annotations

import pytest

from dpip.ipfs.remote.addresses import Address, parse_address


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("/ipfs/bafy/a%2Bb", Address("ipfs", "bafy", "a%2Bb")),
        (
            "https://gw.example/ipfs/bafy/a%2Bb",
            Address("ipfs", "bafy", "a+b", "https://gw.example"),
        ),
        ("ipfs://bafy/a%20b.txt?x=1", Address("ipfs", "bafy", "a b.txt")),
        (
            "http://my-packages.example.org.ipns.localhost:8080/",
            Address("ipns", "my-packages.example.org", "", "http://localhost:8080"),
        ),
        ("https://bafy.ipfs.gw.example/a", Address("ipfs", "bafy", "a", "https://gw.example")),
        (
            "https://gw.ipfs.example/ipns/k51/",
            Address("ipns", "k51", "", "https://gw.ipfs.example"),
        ),
    ],
)
def test_an_address_names_content_and_perhaps_a_gateway(text: str, expected: Address) -> None:
    assert parse_address(text) == expected
