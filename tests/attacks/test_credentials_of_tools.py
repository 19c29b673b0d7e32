"""Upstream shows its pages to everybody, but its files only to a tool with credentials."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.attacks.linking_index import STRANGER, LinkedIndexes, LinkingIndex
from tests.lib.fixture_index import FixtureIndex, IndexHandler
from tests.lib.nodes import node
from tests.lib.wheels import wheel

from dpip.base.http.credentials import basic
from dpip.client.node import queries
from dpip.home import Home
from dpip.ipc.owner import Owner
from dpip.ipc.relay_protocol import INDEX_AUTHORIZATION, PASS_THROUGH, plan_headers
from dpip.ipfs.cid import CID, RAW

pytestmark = [pytest.mark.process, pytest.mark.promise(name="confidential-indexes")]
CREDENTIALS = basic("me", "secret")
WAYS = {
    "password": ("", {INDEX_AUTHORIZATION: CREDENTIALS}),
    "cookie": ("", {"Cookie": "session=secret"}),
    "signature": ("?token=secret", {}),
}


class _ClosedFiles(IndexHandler):
    def _file(self, filename: str) -> None:
        is_known = self.headers["Authorization"] == CREDENTIALS
        if is_known or "secret" in self.path + self.headers.get("Cookie", ""):
            return super()._file(filename)
        return self.send(401, "text/plain", b"who are you")


class ClosedFiles(LinkingIndex):
    def handler(self) -> type[IndexHandler]:
        return _ClosedFiles


@pytest.fixture
def world(tmp_path: Path) -> Iterator[LinkedIndexes]:
    with (
        ClosedFiles() as upstream,
        FixtureIndex() as company,
        node(tmp_path / "dpip-home", "--index-url", upstream.url) as running,
    ):
        queries.indexes(running.home, running.url)
        yield LinkedIndexes(running, upstream, company)


def as_tool(world: LinkedIndexes, path: str, headers: dict[str, str]) -> tuple[int, bytes]:
    owner = {"Authorization": f"Bearer {Owner(world.node.home).token()}"}
    host = world.upstream.origin.removeprefix("http://")
    return world.get(f"/upstream/{host}{path}", plan_headers([]) | owner | headers)


def test_a_file_that_needed_the_credentials_of_a_tool_is_for_the_owner_alone(
    world: LinkedIndexes,
) -> None:
    for has_hash in (True, False):
        world.upstream.switches.hashes = has_hash
        for way, (query, headers) in WAYS.items():
            name = f"{way}{has_hash}".lower()
            world.upstream.add(name, file := wheel(name, "1.0", requires=["secret-plan"]))
            # As after an attempt without the credentials, the node's own index has the page.
            link, path = world.link(name), f"/packages/{file.filename}"
            for suffix, content in ((".metadata", file.metadata), ("", file.content)):
                status, body = as_tool(world, path + suffix + query, headers)
                assert body == content or (way, status) == ("signature", PASS_THROUGH), name

            by_hash = f"/files/{file.sha256}/{file.filename}"
            block = f"/ipfs/{CID.of(file.content, RAW)}?format=raw"
            for asked in (link, f"{link}.metadata", by_hash, block, f"/project/{name}/"):
                # The second caller is a reader, such as a member of the team.
                for caller in (STRANGER, {}):
                    body = world.get(asked, caller)[1]
                    assert body != file.content, asked
                    assert b"secret-plan" not in body, asked

    world.upstream.switches.status = 503
    for name in ("passwordtrue", "passwordfalse"):
        [file] = world.upstream.projects[name]
        # uv tries without its credentials first.
        assert as_tool(world, f"/packages/{file.filename}", {}) == (200, file.content)


def test_a_file_that_was_deleted_by_hand_is_fetched_with_the_credentials(
    world: LinkedIndexes,
) -> None:
    """The catalog still has its row, and the node alone would be refused."""
    world.upstream.add("lamp", file := wheel("lamp", "1.0"))
    world.company.add("lamp", file)
    assert world.relay(f"{world.company.url}lamp/")[0] == 200
    path = f"/packages/{file.filename}"
    assert world.relay(world.company.origin + path) == (200, file.content)
    world.link("lamp")
    shutil.rmtree(Home(world.node.home).whole_archives)
    assert as_tool(world, path, WAYS["password"][1]) == (200, file.content)
