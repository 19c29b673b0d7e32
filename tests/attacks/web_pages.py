"""Requests as a browser sends them, and a node with a private package to send them to."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from tests.lib.asking import ask
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import AnyNode, dpip, node
from tests.lib.waiting import until
from tests.lib.wheels import wheel

from dpip.base.system.files import user_id

PRIVATE = wheel("acme-tool", "1.0")


def node_with_private_package(
    tmp_path_factory: pytest.TempPathFactory,
) -> Iterator[AnyNode]:
    """Run a node with a public project, and a private one from an index of the company."""
    folder = tmp_path_factory.mktemp("web")
    with (
        FixtureIndex() as index,
        FixtureIndex() as company,
        node(folder / "home", "--index-url", index.url, DPIP_PUBLIC_SERVICES=ALL_SERVICES) as found,
    ):
        index.add("demo", wheel("demo", "1.0"))
        company.add("acme-tool", PRIVATE)
        home = {"DPIP_HOME": str(found.home)}
        assert dpip("rules", "route", "set", "acme-*", company.url, **home).returncode == 0
        until(lambda: ask(found.url, "/simple/acme-tool/").status == 200)
        yield found


ALL_SERVICES = "public-packages,koi-net,ipfs-gateway,ipns-publishing"

BROWSER = [
    *("--headless", "--disable-gpu", "--disable-quic", "--disable-sync", "--no-first-run"),
    *("--disable-background-networking", "--disable-component-update", "--no-proxy-server"),
    "--host-resolver-rules=MAP *.example 127.0.0.1",
    *(["--no-sandbox"] if user_id() == 0 else []),
]
"""Arguments for a browser to which all names below .example are this machine."""
