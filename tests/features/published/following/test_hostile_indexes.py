"""Followed indexes and snapshots must not bring a stranger's package, or reveal a private one."""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import json
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from tests.features.snapshots.exporting import export
from tests.features.team.office import JSON, Member, Office, in_office
from tests.lib.network import PUBLIC_FILES
from tests.lib.nodes import node
from tests.lib.ports import free_port
from tests.lib.wheels import Archive, sdist, wheel

from dpip.__main__ import main
from dpip.base.http.connection_settings import ConnectionSettings
from dpip.features.private.packages import PrivatePackages
from dpip.features.published import tree
from dpip.features.published.indexes import Subscription
from dpip.ipc.owner import Owner
from dpip.ipc.relay_protocol import RELAY, RelayContext
from dpip.ipfs.blockstore import Block
from dpip.ipfs.cid import CID
from dpip.ipfs.unixfs.directory import Directory
from dpip.simple.model import File, Project
from dpip.simple.server.page_responses import STALE_MARK
from dpip.store.archives.content_store import opened

OURS, THEIRS = wheel("acme", "1.0"), wheel("acme", "99.0")


async def imported(
    office: Office, public: list[Archive], private: list[Archive], code: int = 0
) -> CID:
    """Import a snapshot into the home `laptop`."""
    file, home = office.folder / "a.car", office.folder / "laptop"
    root = export(file, public, private).root
    argv = ["snapshot", "use", str(file), "--include-private", "--home", str(home)]
    assert await asyncio.to_thread(main, argv) == code
    return root


async def from_dead_index(office: Office, index: str, name: str) -> list[str] | None:
    """Return the files that pip is offered for an index whose host is down."""
    url = f"http://127.0.0.1:{free_port()}/simple/"
    laptop = office.node("laptop", followed_indexes=(index,))
    headers = JSON | {
        "authorization": f"Bearer {Owner(laptop.settings.home).token()}",
        "user-agent": "pip/25.0",
        RELAY: json.dumps(RelayContext("http", ConnectionSettings(), (url,), ())),
    }
    page = (
        f"{await office.listen(laptop.application)}/upstream/{url.removeprefix('http://')}{name}/"
    )
    async with office.session.get(page, headers=headers) as response:
        body: Any = await response.json(content_type=None)
    if response.status != 200:
        return None
    assert STALE_MARK in response.headers, "the user must learn that the host has not answered"
    return [file["filename"] for file in body["files"]]


@pytest.mark.promise(name="snapshots")
@in_office()
async def test_the_snapshot_fallback_offers_its_own_files_only(office: Office) -> None:
    office.index.add("acme", THEIRS)
    root = await imported(office, [OURS], [])
    assert await from_dead_index(office, str(root), "acme") == [OURS.filename]


@pytest.mark.promise(name="snapshots")
@in_office()
async def test_an_index_that_can_change_is_no_snapshot(office: Office) -> None:
    """Its publisher could add any name later, and the list of files that snapshots have."""
    root = await imported(office, [THEIRS], [])
    link = Subscription.parse("packages.example.org").folder(office.folder / "laptop") / "dnslink"
    link.parent.mkdir(parents=True, exist_ok=True)
    link.write_text(f"/ipfs/{root}")
    assert Subscription.parse("packages.example.org").path(office.folder / "laptop")
    assert await from_dead_index(office, "packages.example.org", "acme") is None


@pytest.mark.promise(name="private-files")
@in_office()
async def test_a_followed_index_cannot_link_to_a_private_file(office: Office) -> None:
    """Lock files have the hashes of private files, and that of a small file is also its CID."""
    small, large = sdist("secret", "1.0"), wheel("secret", "1.0", size=50_000)
    await imported(office, [], [small, large])
    baits = tuple(File(f"bait-{number}.tar.gz", "", {}) for number in (1, 2))
    with opened(office.folder / "laptop") as archives:
        roots = [archives.add(each.sha256, split=False).root for each in (small, large)]
        assert roots[0] == CID.of(small.content)
        # The import of a file that links to a block copies it into the store.
        archives.store.put([Block(roots[0], small.content)])
        links = {
            f.filename: tree.PublishedFile(cid, 1) for f, cid in zip(baits, roots, strict=True)
        }
        link = tree.write_project(archives.store, Project("bait", baits), links)
        directory = Directory(archives.store)
        directory.set("bait", link.cid, link.tsize)
        root = directory.write().cid
    laptop = office.node("laptop", followed_indexes=(str(root),), private_readers=())
    stranger = Member(office, laptop, await office.listen(laptop.application))
    listed = json.loads((await stranger.get("/simple/bait/"))[1])["files"]
    for file, secret in zip(listed, (small, large), strict=True):
        with contextlib.suppress(aiohttp.ClientError):  # the download may have begun
            assert (await stranger.get(file["url"].removeprefix("../..")))[1] != secret.content


@in_office()
async def test_a_file_must_have_the_digest_that_its_publisher_claims(office: Office) -> None:
    """Or a lock file would name the public index for bytes that it has never had."""
    true, forged = wheel("demo", "1.0"), wheel("demo", "2.0")
    digest = hashlib.blake2b(true.content, digest_size=32).hexdigest()
    files = tuple(File(each.filename, "", {"sha256": each.sha256}) for each in (true, forged))
    with opened(office.folder / "laptop") as archives:
        links = {
            each.filename: tree.PublishedFile(
                tree.put_file(archives.store, each.content).cid, 1, blake2b=digest
            )
            for each in (true, forged)
        }
        link = tree.write_project(archives.store, Project("demo", files), links)
        directory = Directory(archives.store)
        directory.set("demo", link.cid, link.tsize)
        root = directory.write().cid
    laptop = office.node("laptop", followed_indexes=(f"only:{root}",))
    user = Member(office, laptop, await office.listen(laptop.application))
    first, second = json.loads((await user.get("/simple/demo/"))[1])["files"]
    assert (await user.get(first["url"].removeprefix("../..")))[1] == true.content
    with contextlib.suppress(aiohttp.ClientError):  # the download may have begun
        assert (await user.get(second["url"].removeprefix("../..")))[1] != forged.content
    assert not laptop.stored.catalog.is_stored(forged.sha256)


@pytest.mark.process
def test_so_must_a_file_that_is_stored_already(tmp_path: Path) -> None:
    patched, digest = wheel("demo", "1.0"), "ab" * 32
    listed = (File(patched.filename, "", {"sha256": patched.sha256}),)
    public = f"/upstream/{PUBLIC_FILES}/packages/ab/ab/{digest[4:]}/{patched.filename}"
    for claim, status in (("", 200), (digest, 502)):
        with opened(tmp_path) as archives:
            cid = tree.put_file(archives.store, patched.content).cid
            links = {patched.filename: tree.PublishedFile(cid, 1, blake2b=claim)}
            link = tree.write_project(archives.store, Project("demo", listed), links)
            directory = Directory(archives.store)
            directory.set("demo", link.cid, link.tsize)
            variables = {"DPIP_FOLLOWED_INDEXES": f"only:{directory.write().cid}"}
        with node(tmp_path, "--index-url", "http://127.0.0.1:9/", **variables) as follower:
            assert follower.ask("/simple/demo/").status == 200
            assert follower.ask(public).status == status


@in_office()
async def test_a_snapshot_does_not_take_over_a_name_of_the_team(office: Office) -> None:
    office.route("acme", "private")
    member = await office.member("laptop")
    assert await member.problem() is None
    await imported(office, [], [THEIRS], code=2)
    assert PrivatePackages(member.node.stored.state).projects() == []
