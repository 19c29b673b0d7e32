"""Which settings and commands open which service. `tests/attacks/test_strangers.py` asks nodes."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from dpip import settings
from dpip.base.errors import UsageError
from dpip.node.access.public_services import (
    OwnerChoices,
    PublicService,
    open_services,
    stranger_access,
)
from dpip.settings import Settings

SERVER = Settings(home=Path(), host="0.0.0.0")


@pytest.mark.promise(name="closed-services")
@pytest.mark.parametrize(
    ("changed", "choices", "expected"),
    [
        ({}, {}, set()),
        ({"lan": True, "cluster": "dpip.example", "peer_networks": ("10.0.0.0/8",)}, {}, set()),
        ({"followed_indexes": ("example.org",), "kubo": "http://127.0.0.1:5001"}, {}, set()),
        ({"public_url": "https://pypi.example", "share_upstream": True}, {}, set()),
        ({"first_contact": ("http://office:4747",)}, {}, {"koi-net"}),
        ({}, {"has_trusted_nodes": True}, {"koi-net"}),
        ({}, {"has_added_peers": True}, {"koi-net"}),
        ({"public_services": ("public-packages",)}, {}, {"public-packages"}),
        ({}, {"publishes_index": True}, {"ipfs-gateway"}),
        ({"public_services": ("ipns-publishing",)}, {}, {"ipns-publishing"}),
    ],
)
def test_each_choice_opens_one_service(
    changed: dict[str, Any], choices: dict[str, bool], expected: set[str]
) -> None:
    assert set(open_services(SERVER._replace(**changed), OwnerChoices(**choices))) == expected


def test_the_setting_takes_the_names_of_the_services_only() -> None:
    assert settings.coerce("public_services", ",".join(PublicService)) == settings.PUBLIC_SERVICES
    for misspelt in ("koinet", ["koinet"]):
        with pytest.raises(UsageError, match="'koinet' is not") as refused:
            settings.coerce("public_services", misspelt)
        assert refused.value.hint == "did you mean koi-net?"


@pytest.mark.parametrize(
    ("changed", "expected"),
    [
        ({}, None),
        ({"first_contact": ("http://office:4747",)}, None),
        ({"cluster": "127.0.0.1"}, None),
        ({"lan": True, "public_services": ("koi-net",)}, ["peer-port"]),
        ({"lan": True, "cluster_secret": "s" * 32}, []),
        ({"host": "10.0.0.5"}, ["web-page", "metrics"]),
        (
            {"host": "10.0.0.5", "public_services": ("public-packages",)},
            ["web-page", "metrics", "public-packages"],
        ),
        ({"public_url": "https://pypi.example"}, ["web-page", "metrics"]),
        ({"allowed_hosts": ("pypi.example",)}, ["web-page", "metrics"]),
        ({"trusted_proxies": ("127.0.0.1",)}, ["web-page", "metrics"]),
    ],
)
def test_strangers_may_use_only_the_ports_that_they_reach(
    changed: dict[str, Any], expected: list[str] | None
) -> None:
    access = stranger_access(Settings(home=Path(), **changed), OwnerChoices(), shares_packages=True)
    assert (access and list(access["may_use"])) == expected


def test_a_server_that_shares_no_packages_has_no_gateway_either() -> None:
    opened = SERVER._replace(public_services=settings.PUBLIC_SERVICES)
    access = stranger_access(opened, OwnerChoices(), shares_packages=False)
    assert access is not None
    assert list(access["may_use"]) == ["web-page", "metrics", "koi-net"]
