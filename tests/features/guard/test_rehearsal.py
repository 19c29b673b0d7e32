"""An incident: a release appears, ten nodes install it, it is found to be malicious and blocked."""

from __future__ import annotations

import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from tests.features.guard.records import ask, command, path_of
from tests.features.peers.processes import filenames, rid
from tests.ipfs.stores import leaf_cids
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import AnyNode, NodeProcess, node, node_process
from tests.lib.programs import require
from tests.lib.waiting import until
from tests.lib.wheels import Archive, noise, wheel

from dpip.ipfs.unixfs.traverse import walk
from dpip.store.archives import content_store

pytestmark = [pytest.mark.process, pytest.mark.timeout(600)]
SHARED = {"demo/data": noise(300_000)}
GOOD = wheel("demo", "1.0", files=SHARED)
BAD = wheel("demo", "1.1", files=SHARED | {"demo/payload": noise(1_200_000, b"bad")})
WHY = "steals tokens"


def has_status(one: AnyNode, status: int, archive: Archive = BAD) -> bool:
    return ask(f"{one.url}{path_of(archive)}.metadata")[0] == status


def block_paths(home: Path, archive: Archive) -> list[str]:
    """Return the paths of an archive's root, its leaves, its recipe and all its chunks."""
    with content_store.opened(home) as archives:
        content_store.maintain(archives, 2**30)
        found = archives.find(archive.sha256)
        assert found is not None
        assert found.recipe is not None
        chunks = [block.cid for block in walk(archives.store, found.recipe)]
        return [
            f"/ipfs/{cid}?format=raw" for cid in (found.root, *leaf_cids(archives, found), *chunks)
        ]


def assert_refused(one: AnyNode, paths: list[str]) -> None:
    assert filenames(one.url, "demo") in ([GOOD.filename], [])
    assert BAD.filename.encode() not in ask(f"{one.url}/pypi/demo/json")[1]
    assert WHY.encode() in ask(f"{one.simple}demo/")[1]
    for path in paths:
        for headers in ({}, {"cache_control": "only-if-cached"}, {"range": "bytes=0-9"}):
            status, body = ask(one.url + path, **headers)
            assert (status in {403, 410}, WHY.encode() in body) == (True, True), path


@pytest.mark.promise(name="blocks")
@pytest.mark.promise(name="signed-rules")
@pytest.mark.full
def test_malicious_release_is_blocked_on_all_nodes(
    tmp_path: Path, record_property: Callable[[str, object], None]
) -> None:
    with FixtureIndex() as index, ExitStack() as stack:

        def start(name: str, *flags: str, trusted: str = "") -> NodeProcess:
            flags = ("--name", name, "--index-url", index.url, *flags)
            # The node may add an archive to its blocks while `block_paths` does; both split it.
            environ: dict[str, Any] = {
                "DPIP_TRUSTED_NODES": trusted,
                "DPIP_DEDUPLICATE": "2GiB",
            }
            return stack.enter_context(node_process(tmp_path / name, *flags, **environ))

        index.add("demo", GOOD, BAD)
        security = start("security")
        join, key = ("--first-contact", security.url), rid(security.url)
        nodes = [security, *(start(f"node-{n}", *join, trusted=key) for n in range(1, 10))]
        stranger = start("stranger", *join)
        install = [str(require("uv")), "pip", "install", "-qn", "--python", sys.executable, "demo"]
        for one in (*nodes, stranger):
            options = ["--default-index", one.simple, "--target", f"{one.home}-site"]
            subprocess.run([*install, *options], check=True)
        last = nodes[-1]
        assert ask(last.url + path_of(GOOD))[0] == 200
        good = block_paths(last.home, GOOD)
        blocks = block_paths(last.home, BAD)
        assert set(good) & set(blocks)
        blocks = [path for path in blocks if path not in good]
        files = [path_of(BAD), f"{path_of(BAD)}.metadata", f"/packages/{BAD.sha256}/{BAD.filename}"]
        files.append(f"/upstream/{index.origin.removeprefix('http://')}/packages/{BAD.filename}")
        assert {ask(last.url + path)[0] for path in files + blocks} == {200}

        command(stranger.home, "block", "demo==1.0", "--why", "sabotage")
        began = time.monotonic()
        command(security.home, "block", "demo==1.1", "--why", WHY)
        for one in nodes:
            until(partial(has_status, one, 403))
        record_property("seconds until ten nodes refuse the file", time.monotonic() - began)

        for one in nodes:
            assert_refused(one, [*files, f"/files/{BAD.sha256}/{GOOD.filename}"])
            assert has_status(one, 200, GOOD)
        assert_refused(last, blocks)
        assert {ask(last.url + path)[0] for path in good} == {200}
        assert has_status(stranger, 200)

        last.kill()
        command(security.home, "block", "--undo", "demo==1.1.0")
        for one in nodes[:-1]:
            until(partial(has_status, one, 200))
            if one is not security:
                one.kill()
        security.kill()
        assert_refused(start(last.home.name, "--offline", trusted=key), files + blocks)


@pytest.mark.promise(name="private-guesses")
def test_a_new_node_catches_up_but_learns_no_private_name(tmp_path: Path) -> None:
    a, b = tmp_path / "a", tmp_path / "b"
    command(a, "rules", "route", "set", "acme-*", "private")
    command(a, "block", "acme-early", "--why", WHY)
    command(a, "block", "early", "--why", WHY)
    with FixtureIndex() as index, node(a, "--index-url", index.url) as first:
        first.schedule_tasks("guard: rules")
        flags = ("--index-url", index.url, "--first-contact", first.url)
        command(b, "config", "set", "trusted_nodes", rid(first.url))
        with node(b, *flags):
            until(lambda: "block early" in command(b, "rules"))
            command(a, "block", "acme-late", "--why", WHY)
            command(a, "block", "late", "--why", WHY)
            until(lambda: "block late" in command(b, "rules"))
            assert "acme" not in command(b, "rules", "--log")
    command(b, "config", "set", "trusted_nodes", "")
    assert command(b, "rules", "--json") == [], "blocks end with the trust in their issuer"
