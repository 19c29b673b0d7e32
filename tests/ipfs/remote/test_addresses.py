"""The ways in which people name content."""

from __future__ import annotations

import pytest

from dpip.ipfs.remote.addresses import Address, gateway_urls, parse_address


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
        (
            "https://gw.example/ipfs/bafy?filename=a.car&token=KEY",
            Address("ipfs", "bafy", "", "https://gw.example?token=KEY"),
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


def test_a_key_stays_with_its_gateway() -> None:
    urls = gateway_urls("https://a.example/ipfs/?token=x+y,z@%3D+/ip4/127.0.0.1/tcp/80+http://c/")
    assert urls == ("https://a.example?token=x+y%2Cz%40%3D", "http://127.0.0.1:80", "http://c")
    assert gateway_urls("+".join(urls)) == urls
