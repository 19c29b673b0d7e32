"""The team server can forge any public page for its members, but only while they are members.

It adds a release to a page, and keeps the index's real ETag. The index would answer 304 to that.
"""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from tests.attacks.forged_page import FORGED, forge_page
from tests.features.team.office import GOOD, JSON, Member, Office, dpip, in_office

from dpip.features.team.stored_rules import leave_team
from dpip.home import Home
from dpip.ipc.owner import Owner
from dpip.ipc.relay_protocol import RELAY, RelayContext
from dpip.store.databases import Databases

pytestmark = pytest.mark.promise(name="team-server")


async def deceived_member(office: Office) -> Member:
    await forge_page(office)
    alice = await office.member(page_max_age=0)
    assert await alice.versions("demo") == ["1.0", "1.1", "9.0"]
    assert await alice.download(FORGED) == (200, FORGED.content)
    return alice


@in_office()
async def test_the_index_does_not_confirm_a_page_from_the_team(office: Office) -> None:
    alice = await deceived_member(office)
    office.go_away()
    assert await alice.versions("demo") == ["1.0", "1.1"]
    assert "if-none-match" not in office.index.requests[-1].headers
    # Now the page is the index's own.
    assert await alice.versions("demo") == ["1.0", "1.1"]
    assert "if-none-match" in office.index.requests[-1].headers


@in_office()
async def test_the_cache_of_a_tool_cannot_have_it_confirmed_either(office: Office) -> None:
    """With the index's ETag, uv would keep the page, and use it even without dpip."""
    alice = await deceived_member(office)
    url = f"{alice.url}/upstream/{office.index.url.removeprefix('http://')}demo/"
    headers = JSON | {
        "authorization": f"Bearer {Owner(alice.node.settings.home).token()}",
        RELAY: json.dumps(RelayContext("http")),
    }
    async with office.session.get(url, headers=headers) as forged:
        assert FORGED.filename in await forged.text()
        assert "last-modified" not in forged.headers
    known = {"if-none-match": forged.headers["etag"]}
    async with office.session.get(url, headers=headers | known) as again:
        assert again.status == 304
    async with office.session.get(f"{office.index.url}demo/", headers=JSON | known) as real:
        assert real.status == 200


@in_office()
async def test_a_page_from_the_team_does_not_outlast_the_membership(office: Office) -> None:
    alice = await deceived_member(office)
    assert await alice.download(GOOD) == (200, GOOD.content)
    leave_team(alice.node.stored, "alice")
    # Not even an outage brings the page back.
    offline = office.node("alice", offline=True)
    alone = Member(office, offline, await office.listen(offline.application))
    assert (await alone.get("/simple/demo/"))[0] == 404
    catalog = offline.stored.catalog
    assert catalog.files_named("demo", FORGED.filename, listed=False) == []
    assert catalog.is_stored(GOOD.sha256), "archives stay: they are known by their hash"


@in_office()
async def test_leaving_forgets_a_file_that_no_page_lists_any_more(office: Office) -> None:
    alice = await deceived_member(office)
    home = alice.node.settings.home
    office.go_away()
    assert await alice.versions("demo") == ["1.0", "1.1"]
    assert known_files(home) == ["1.0", "1.1", "9.0"], "a lock file may name it"
    Home(home).config.write_text(f'team = "{alice.node.settings.team}"\n')
    code, said = await dpip(office, "alice", "leave")
    assert (code, "run `dpip prefetch` before you install offline" in said) == (0, True)
    assert known_files(home) == ["1.0", "1.1"]


def known_files(home: Path) -> list[str]:
    with Databases(home) as databases:
        return sorted(file.filename.split("-")[1] for file in databases.catalog.known_files("demo"))
