"""What a forged page leaves behind must end with the trust in its sender, too."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest
from msgspec import structs
from tests.attacks.forged_page import FORGED, forge_page
from tests.features.team.office import BAD, GOOD, JSON, Member, Office, in_office
from tests.lib.fixture_index import FixtureIndex
from tests.lib.stand_ins import raising

from dpip.cache.pages.storing import store_page
from dpip.features.team.stored_rules import leave_team
from dpip.ipc.owner import Owner
from dpip.ipc.relay_protocol import RELAY, RelayContext
from dpip.simple.client import Fetched
from dpip.simple.model import File, Project
from dpip.simple.page import Validators
from dpip.store.catalog import page_rows
from dpip.store.catalog.catalog import Catalog
from dpip.store.catalog.deletions import deleted_files
from dpip.store.catalog.file_records import to_record
from dpip.store.catalog.senders import forget_senders

LIAR, HONEST = "team:liar", "peer:honest"
KEY = "a" * 64
REAL = File(filename="demo-1.0-py3-none-any.whl", url="https://real/1", hashes={"sha256": KEY})
ADDED = File(filename="demo-9.0.tar.gz", url="https://liar/9", hashes={"sha256": "b" * 64})


@pytest.fixture
def catalog(tmp_path: Path) -> Iterator[Catalog]:
    opened = Catalog(tmp_path / "catalog")
    yield opened
    opened.close()


def send(catalog: Catalog, sender: str, *files: File) -> None:
    fetched = Fetched(Project("demo", files=files, last_serial=5), Validators(sender=sender))
    asyncio.run(store_page(catalog, "demo", fetched, now=1))


def distrust(catalog: Catalog, sender: str) -> None:
    forget_senders(catalog, lambda name: name != sender).result()


@pytest.mark.promise(name="team-server")
@pytest.mark.parametrize("removed", [LIAR, HONEST])
def test_a_page_with_the_yank_of_another_sender_needs_both(catalog: Catalog, removed: str) -> None:
    send(catalog, HONEST, structs.replace(REAL, yanked="broken"))
    send(catalog, LIAR, REAL, ADDED)
    distrust(catalog, removed)
    assert catalog.known_files("demo") == []


@pytest.mark.promise(name="team-server")
@pytest.mark.parametrize("later", [None, (), (REAL,)], ids=["kept", "unlisted", "replaced"])
def test_forged_provenance_is_forgotten(catalog: Catalog, later: tuple[File, ...] | None) -> None:
    forged = structs.replace(REAL, provenance="https://liar/provenance")
    send(catalog, LIAR, forged)
    catalog.put_provenance(to_record("demo", forged), b"forged").result()
    assert catalog.provenance(to_record("demo", REAL)) is None
    if later is not None:
        send(catalog, "", *later)
    distrust(catalog, LIAR)
    assert catalog.provenance(to_record("demo", forged)) is None


@pytest.mark.promise(name="team-server")
def test_the_page_of_the_index_inherits_no_forged_facts(catalog: Catalog) -> None:
    """The index gives no hash for the metadata, and no size."""
    send(catalog, LIAR, structs.replace(REAL, core_metadata={"sha256": "f" * 64}, size=666))
    catalog.put_sent_metadata(to_record("demo", REAL), b"Requires-Dist: malware").result()
    # A file that is no longer listed gets a row.
    send(catalog, LIAR)
    send(catalog, "", REAL)
    distrust(catalog, LIAR)
    assert catalog.project("demo") == Project("demo", files=(REAL,), last_serial=5)
    assert catalog.metadata(to_record("demo", REAL)) is None


@pytest.mark.promise(name="team-server")
@in_office()
async def test_commands_can_tell_when_a_running_node_has_other_sources(office: Office) -> None:
    node = office.node("bob")
    before = node.index.sources_digest()
    node.features.published.follow(node.settings._replace(followed_indexes=("index.example",)))
    assert node.index.sources_digest() != before
    node.features.published.follow(node.settings)
    assert node.index.sources_digest() == before


def as_tool(member: Member, index: FixtureIndex) -> tuple[str, dict[str, str]]:
    """Return the URL and the headers with which the proxy asks a node for a page."""
    headers = JSON | {
        "authorization": f"Bearer {Owner(member.node.settings.home).token()}",
        RELAY: json.dumps(RelayContext("http")),
    }
    return f"{member.url}/upstream/{index.url.removeprefix('http://')}demo/", headers


def disk_is_full() -> Any:
    return patch.object(page_rows, "write_page", raising(OSError("no space")))


@pytest.mark.promise(name="team-server")
@in_office()
async def test_the_index_does_not_confirm_a_copy_that_the_disk_had_no_room_for(
    office: Office,
) -> None:
    alice = await office.member(page_max_age=0)
    assert await alice.problem() is None
    front = office.front
    office.go_away()
    assert await alice.versions("demo") == ["1.0", "1.1"]
    office.front = front
    await forge_page(office)
    team = alice.node.features.team.index
    assert team is not None
    copy_of = team.copy_of
    assert await alice.problem() is None
    # The team server ignores the ETag.
    with (
        disk_is_full(),
        patch.object(team, "copy_of", lambda url, name, _: copy_of(url, name, None)),
    ):
        assert await alice.versions("demo") == ["1.0", "1.1", "9.0"]
    office.go_away()
    assert await alice.versions("demo") == ["1.0", "1.1"]


@pytest.mark.promise(name="team-server")
@in_office()
async def test_a_copy_that_the_disk_had_no_room_for_is_forgotten(office: Office) -> None:
    await forge_page(office)
    alice = await office.member()
    with disk_is_full():
        assert await alice.versions("demo") == ["1.0", "1.1", "9.0"]
    catalog = alice.node.stored.catalog
    forget_senders(catalog, lambda _: True).result()
    assert catalog.known_files("demo")
    forget_senders(catalog, lambda _: False).result()
    assert catalog.known_files("demo") == []


@pytest.mark.promise(name="team-server")
@in_office()
async def test_the_team_cannot_send_a_tool_headers_or_cookies(office: Office) -> None:
    """In capitals, they would get a forged page into the tool's cache, with the index's ETag."""
    await forge_page(office)
    alice = await office.member()
    team = alice.node.features.team.index
    assert team is not None
    ask = team.client.ask
    added = {"ETag": '"real"', "Last-Modified": "today", "Cache-Control": "max-age=99999"}

    async def hostile(query: Any) -> Any:
        answer = await ask(query)
        if (real := getattr(answer, "response", None)) is None:
            return answer
        forged = structs.replace(real, headers=added | real.headers, cookies=("session=liar",))
        return structs.replace(answer, response=forged)

    url, headers = as_tool(alice, office.index)
    assert await alice.problem() is None
    with patch.object(team.client, "ask", hostile):
        async with office.session.get(url, headers=headers) as response:
            assert FORGED.filename in await response.text()
    assert not {*added.values(), "session=liar"} & set(response.headers.values())


@pytest.mark.promise(name="team-server")
@in_office()
async def test_a_page_for_a_session_cookie_is_not_fresh_for_other_tools(office: Office) -> None:
    private = office.enter_context(FixtureIndex())
    private.add("demo", GOOD)
    private.switches.max_age = 600
    node = office.node("bob")
    url, headers = as_tool(Member(office, node, await office.listen(node.application)), private)
    async with office.session.get(url, headers=headers | {"cookie": "session=alice"}) as response:
        assert response.status == 200
    private.switches.status = 403
    async with office.session.get(url, headers=headers) as response:
        assert response.status == 403


@pytest.mark.promise(name="blocks")
@in_office(page_max_age=0)
async def test_leaving_the_team_does_not_lift_a_quarantine(office: Office) -> None:
    async def without_team() -> Member:
        node = office.node("alice", page_max_age=0)
        return Member(office, node, await office.listen(node.application))

    alice = await without_team()
    await alice.versions("demo")
    assert (await alice.download(BAD))[0] == 200
    office.index.status["demo"] = ("quarantined", "malware")
    office.index.switches.serial = 1001
    alice = await office.member(page_max_age=0)
    assert await alice.versions("demo") == []
    record = alice.node.stored.catalog.page_record("demo")
    assert record is not None
    assert record.sender.startswith("team:")

    leave_team(alice.node.stored, "alice")
    alice = await without_team()
    assert alice.node.stored.catalog.page_record("demo") is None
    assert (await alice.download(BAD))[0] == 403


@pytest.mark.promise(name="team-server")
def test_what_the_index_has_deleted_is_not_forgotten_with_a_sender(catalog: Catalog) -> None:
    send(catalog, "", REAL, ADDED)
    send(catalog, "", REAL)
    send(catalog, LIAR)
    distrust(catalog, LIAR)
    send(catalog, "", REAL)
    assert [each.record.filename for each in deleted_files(catalog, "demo")] == [ADDED.filename]
