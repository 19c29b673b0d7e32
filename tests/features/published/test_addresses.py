"""The ways to write a followed index."""

from __future__ import annotations

import pytest

from dpip.base.errors import UsageError
from dpip.features.published.indexes import Subscription
from dpip.ipfs.ipns.keys import PrivateKey

NAME = PrivateKey.from_seed(bytes(32)).name.encode("k")
ROOT = "bafybeiczsscdsbs7ffqz55asqdf3smv6klcw3gofszvwlyarci47bgf354"
OLD_ROOT = "QmUNLLsPACCz1vLxQVkXqqLX5R1X345qqfHbsf67hvA3Nn"


@pytest.mark.parametrize(
    ("written", "saved"),
    [
        (ROOT, ROOT),
        (OLD_ROOT, ROOT),
        (f"only:/ipfs/{ROOT}/@http://a:1/", f"only:{ROOT}@http://a:1"),
        (f"ipfs://{ROOT}", ROOT),
        (f"ipns://{NAME}/", NAME),
        ("ipns://Example.org", "example.org"),
        (f"https://a.example/ipns/{NAME}/@http://b", f"{NAME}@https://a.example+http://b"),
        (f"https://a.example/gw/ipfs/{ROOT}?filename=a", f"{ROOT}@https://a.example/gw"),
        (f"https://a.example/ipfs/{ROOT}?token=1", f"{ROOT}@https://a.example?token=1"),
        (f"http://{ROOT}.ipfs.localhost:8080/", f"{ROOT}@http://localhost:8080"),
        ("https://my--own-example.ipns.a.example", "my-own.example@https://a.example"),
        (f"{NAME}@https://a.example/ipfs/+http://ipfs", f"{NAME}@https://a.example+http://ipfs"),
        (f"{NAME}@/ip6/::1/tcp/80+/dns/a/tcp/1/tls/http", f"{NAME}@http://[::1]:80+https://a:1"),
    ],
)
def test_address_of_an_index(written: str, saved: str) -> None:
    assert str(Subscription.parse(written)) == saved
    assert Subscription.parse(saved) == Subscription.parse(written)


@pytest.mark.parametrize(
    "written",
    ["", f"/ipns/{ROOT}", f"{ROOT}/demo", "https://a.example/simple/", f"{ROOT}@http://a:b"],
)
def test_invalid_address(written: str) -> None:
    with pytest.raises(UsageError):
        Subscription.parse(written)
