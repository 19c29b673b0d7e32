"""By default, a client on this machine without a token gets all that is public, and no more."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import DEFAULT_READERS, LocalNode, dpip, node
from tests.lib.uploading import token, upload
from tests.lib.wheels import wheel

pytestmark = pytest.mark.process
LAMP, TOOL, PATCH = wheel("lamp", "1.0"), wheel("acme-tool", "1.0"), wheel("six", "1.0+acme1")


@pytest.fixture
def running(tmp_path: Path, index: FixtureIndex) -> Iterator[LocalNode]:
    index.add("lamp", LAMP)
    index.add("six", wheel("six", "1.0"))
    index.add("acme-tool", wheel("acme-tool", "99.0"))
    with node(tmp_path / "dpip-home", "--index-url", index.url, **DEFAULT_READERS) as started:
        assert dpip("private", "extend", "six").returncode == 0
        for archive in (TOOL, PATCH):
            assert (
                upload(
                    started, token(started, "--project", "acme-tool", "--project", "six"), archive
                )[0]
                == 200
            )
        yield started


def test_what_is_public_needs_no_token_unless_a_proxy_asks(running: LocalNode) -> None:
    for path in ("/simple/lamp/", f"/files/{LAMP.sha256}/{LAMP.filename}", "/ipfs/bafkqaaa"):
        assert running.ask(path).status == 200
        assert running.ask(path, x_forwarded_for="192.0.2.1").status in {401, 403}
    assert running.ask("/koi-net/rids/fetch", method="POST", body=b"{}").status not in {401, 403}


@pytest.mark.promise(name="private-names")
def test_a_private_name_stops_the_tool(running: LocalNode, index: FixtureIndex) -> None:
    asked_before = index.count("/simple/acme")
    credentials = f"Bearer {token(running)}"
    for path in ("/simple/acme-tool/", "/simple/six/"):
        refusal = running.ask(path)
        assert (refusal.status, "`dpip setup`" in refusal.json()["message"]) == (401, True)
        assert running.ask(path, authorization=credentials).status == 200
    for archive in (TOOL, PATCH):
        path = f"/files/{archive.sha256}/{archive.filename}"
        assert running.ask(path).status in {401, 404}
        assert running.ask(path, authorization=credentials).status == 200
    for path in ("/simple/", "/search?q=acme", "/private/", "/pypi/acme-tool/json"):
        assert TOOL.filename.encode() not in (body := running.ask(path).body)
        assert b"acme-tool/" not in body
    assert index.count("/simple/acme") == asked_before


@pytest.mark.promise(name="confidential-indexes")
def test_an_index_that_is_not_shared_needs_a_token(tmp_path: Path, index: FixtureIndex) -> None:
    index.add("lamp", LAMP)
    variables = {"DPIP_SHARE_UPSTREAM": "off", **DEFAULT_READERS}
    with node(tmp_path / "home", "--index-url", index.url, **variables) as running:
        assert running.ask("/simple/lamp/").status == 401
