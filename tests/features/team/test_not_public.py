"""What was for readers only does not become public by a failure, a change of rules or a member."""

from __future__ import annotations

from pathlib import Path
from unittest.mock import patch

import pytest
from tests.features.private.importing import NEW, old_index, run_import
from tests.features.team.company_index import IMPOSTOR, TOOL, company_index
from tests.features.team.office import GOOD, Member, Office, in_office
from tests.lib.fixture_index import FixtureIndex
from tests.lib.stand_ins import raising, returning
from tests.lib.wheels import Archive

from dpip.__main__ import main
from dpip.base.errors import DiskFull
from dpip.base.system.files import is_private
from dpip.cache.sharing import UpstreamSharing
from dpip.compose import CompleteNode
from dpip.features.private.packages import PrivatePackages
from dpip.features.published.exits import HomeExits
from dpip.features.published.kubo import _PublicContent
from dpip.features.snapshots import creating
from dpip.features.team.stored_rules import leave_team
from dpip.settings import Settings
from dpip.simple.page import PageRequest


async def ways_out(office: Office, node: CompleteNode, archive: Archive) -> set[str]:
    """Return who gets a stored archive from a node that has no readers."""
    stored, found = node.stored, set()
    stranger = Member(office, node, await office.listen(node.application))
    if (await stranger.download(archive))[0] == 200:
        found.add("client")
    peers = node.features.peers.sources.access
    if await peers.shares_file(archive.sha256, archive.filename):
        found.add("peer")
    root = stored.contents.add(archive.sha256).root
    exits = HomeExits(node.settings._replace(share_upstream=True), stored, stored.contents)
    if root in _PublicContent(exits, stored.contents).archives():
        found.add("IPFS daemon")
    return found


@pytest.mark.promise(name="private-files")
@in_office()
async def test_the_files_of_a_team_stay_private_after_leaving_it(office: Office) -> None:
    company_index(office)
    alice = await office.member()
    for name, archive in (("demo", GOOD), ("acme-tool", TOOL)):
        await alice.versions(name)
        assert await alice.download(archive) == (200, archive.content)

    leave_team(alice.node.stored, "alice")
    alone = office.node("alice", private_readers=())
    assert not alone.index.is_private("acme-tool")
    # The page that the team server has sent is gone, and peers get only listed files.
    await alone.pages.get(PageRequest("demo"))
    assert await ways_out(office, alone, GOOD) == {"client", "peer", "IPFS daemon"}
    assert await ways_out(office, alone, TOOL) == set()


@pytest.mark.promise(name="private-files")
@in_office()
async def test_files_stay_private_when_their_route_is_removed(office: Office) -> None:
    company = office.enter_context(FixtureIndex())
    company.add("acme-tool", TOOL)
    office.route("acme-tool", company.url)
    alice = await office.member()
    await alice.versions("acme-tool")
    assert await alice.download(TOOL) == (200, TOOL.content)

    office.route("acme-tool", "upstream")
    assert await ways_out(office, office.server, TOOL) == set()
    office.index.add("acme-tool", IMPOSTOR)
    await office.server.pages.upstream.refresh("acme-tool")
    assert await ways_out(office, office.server, TOOL) == set()
    office.index.add("acme-tool", TOOL)
    await office.server.pages.upstream.refresh("acme-tool")
    assert await ways_out(office, office.server, TOOL) == {"client", "peer", "IPFS daemon"}


@pytest.mark.promise(name="private-files")
@in_office()
async def test_an_interrupted_import_leaves_nothing_public(office: Office) -> None:
    with (
        patch.object(PrivatePackages, "add_project", raising(DiskFull("full"))),
        # A node that is killed cannot remove the files that it has stored.
        patch("dpip.archives.LocalArchives.delete", returning(None)),
        pytest.raises(DiskFull),
    ):
        await run_import(office.server, old_index(office).url)
    restarted = office.node("server", private_readers=())
    assert await ways_out(office, restarted, NEW) == set()


@pytest.mark.promise(name="confidential-indexes")
@in_office(share_upstream=False)
async def test_a_member_does_not_share_what_its_team_keeps_for_readers(office: Office) -> None:
    alice = await office.member()
    assert await alice.versions("demo") == ["1.0", "1.1"]
    assert await alice.download(GOOD) == (200, GOOD.content)
    assert office.index.count("/packages/") == 1
    assert alice.node.index.is_restricted()


def test_a_snapshot_of_what_needed_credentials_is_for_its_owner_only(tmp_path: Path) -> None:
    car = tmp_path / "shop.car"
    argv = ["snapshot", "create", str(tmp_path), "-o", str(car), "--home", str(tmp_path / "home")]
    nothing = creating._Contents()
    with patch.object(creating, "_gather", returning(nothing)):
        assert main(argv) == 0
        UpstreamSharing(Settings(home=tmp_path / "home")).note_credentials()
        assert main(argv) == 0
    assert is_private(car)


@in_office()
async def test_uv_is_sent_to_the_teams_index_only_for_the_teams_names(office: Office) -> None:
    """For any other name, that index would send uv on to PyPI."""
    office.route("acme", "private")
    alice = await office.member()
    assert await alice.problem() is None
    office.route("mine", "private", alice.node)
    assert alice.node.core.defaults.team_index_of("acme") == f"{office.url}/private/"
    assert alice.node.core.defaults.team_index_of("mine") == ""
