"""What a member takes from its team server, and which rules hold on it."""

from __future__ import annotations

import asyncio
import json
import re
from contextlib import aclosing
from typing import Any
from unittest.mock import patch

import pytest
from starlette.responses import RedirectResponse
from tests.features.guard.records import aged, command, record
from tests.features.team.company_index import TOOL, company_index
from tests.features.team.office import BAD, GOOD, Office, dpip, in_office
from tests.lib.fixture_index import FixtureIndex
from tests.lib.stand_ins import raising
from tests.lib.waiting import until_async
from tests.lib.wheels import wheel
from tests.node.operations import operation

from dpip.base.errors import DiskFull
from dpip.base.http.connection_settings import ConnectionSettings
from dpip.base.http.invitation import Invitation
from dpip.base.http.urls import location_of
from dpip.cli.output import lines_of
from dpip.compose import build
from dpip.features.guard.copies.environments import remember_environments
from dpip.features.guard.rules import Action, Subject
from dpip.features.private.packages import ImportedFile, PrivatePackages
from dpip.features.team.client import TeamClient, TeamError
from dpip.features.team.issuer import RulesIssuer
from dpip.features.team.members import Contact, Members
from dpip.features.team.protocol import AskKey
from dpip.features.team.sources import TeamIndex
from dpip.features.team.status import team_field
from dpip.features.team.stored_rules import Teams
from dpip.ipc.relay_protocol import OWN_SOURCE, RELAY, RelayContext
from dpip.node.for_commands.page_explanation import explain_page
from dpip.settings import Settings
from dpip.simple.page import PARTIAL_WARNING, PageResponse
from dpip.simple.routing import TEAM, Routes, add_team_routes
from dpip.simple.upload import UploadForbidden
from dpip.store.catalog.file_records import OWN_INDEX
from dpip.store.catalog.records import ArchiveRecord
from dpip.store.catalog.url_contents import record_at


def age(members: Members, member: str, seconds: float) -> None:
    members._seen[member] = Contact(members._seen[member].at - seconds)


@in_office()
async def test_the_team_downloads_a_page_and_a_file_once(office: Office) -> None:
    for name in ("alice", "bob", "carol"):
        member = await office.member(name)
        assert await member.versions("demo") == ["1.0", "1.1"]
        assert await member.download(GOOD) == (200, GOOD.content)
        stored = member.node.stored.catalog.content("demo")
        assert stored is not None
        assert stored.response is not None
        assert stored.response.body == office.index.page("demo")[1]
    # After two seconds, the team server asks whether the page has changed.
    requests = [seen for seen in office.index.requests if "if-none-match" not in seen.headers]
    assert [seen.path for seen in requests if not seen.path.endswith(".metadata")] == [
        "/simple/demo/",
        f"/packages/{GOOD.filename}",
    ]


@pytest.mark.promise(name="private-names")
@in_office()
async def test_a_route_does_not_follow_a_redirect_to_the_public_index(office: Office) -> None:
    company = office.enter_context(FixtureIndex())
    company.add("acme-tool", TOOL)
    office.index.add("acme-lib", wheel("acme-lib", "99.0"))

    async def old_server(scope: Any, receive: Any, send: Any) -> None:
        public = office.index.origin.replace("127.0.0.1", "localhost")
        target = (company.origin if "acme-tool" in scope["path"] else public) + scope["path"]
        await RedirectResponse(target, 303)(scope, receive, send)

    office.route("acme-*", f"{await office.listen(old_server)}/simple/")
    alice = await office.member()
    assert await alice.versions("acme-tool") == ["1.0"]
    assert (await alice.get("/simple/acme-lib/"))[0] == 404
    assert not [seen for seen in office.index.requests if "acme" in seen.path]


@in_office()
async def test_members_nearby_share_public_files(office: Office) -> None:
    alice = await office.member("alice", cluster="127.0.0.1", peer_port=0)
    bob = await office.member("bob", cluster=alice.url, peer_port=0)
    for member in (alice, bob):
        member.node.supervisor.start("peer discovery", member.node.features.peers.port.run)
        await member.node.features.peers.network.wait_ready()
    await until_async(bob.node.features.peers.network.table.usable)
    for member in (alice, bob):
        await member.versions("demo")
        assert await member.download(GOOD) == (200, GOOD.content)
    assert [seen["path"] for seen in office.seen].count(
        f"/files/{GOOD.sha256}/{GOOD.filename}"
    ) == 1


@in_office()
async def test_a_member_installs_from_the_team_while_the_index_is_down(office: Office) -> None:
    alice = await office.member()
    await alice.versions("demo")
    await alice.download(GOOD)
    office.index.switches.status = 503
    office.server.pages.upstream.expire_all()
    bob = await office.member("bob")
    assert "1.0" in await bob.versions("demo")
    assert await bob.download(GOOD) == (200, GOOD.content)


@in_office()
async def test_in_an_outage_members_are_offered_what_they_or_the_team_have(office: Office) -> None:
    alice, bob = await office.member(), await office.member("bob")
    await bob.versions("demo")
    await bob.download(GOOD)
    office.index.add("demo", wheel("demo", "1.2"))
    office.server.pages.upstream.expire_all()
    await alice.versions("demo")
    await alice.download(BAD)
    office.index.switches.status = 503
    for node in (office.server, bob.node):
        node.pages.upstream.expire_all()
    assert await bob.versions("demo") == ["1.0", "1.1"]
    assert await (await office.member("new")).versions("demo") == ["1.0", "1.1"]


@in_office()
async def test_in_an_outage_members_still_get_a_pinned_release(office: Office) -> None:
    alice = await office.member()
    await alice.versions("demo")
    await alice.download(GOOD)
    await alice.download(BAD)
    assert (await dpip(office, "server", "store", "pin", "demo==1.0"))[0] == 0
    office.index.projects["demo"] = [BAD]
    for status in (None, 503):
        office.index.switches.status = status
        office.server.pages.upstream.expire_all()
        assert await (await office.member(f"at-{status}")).versions("demo") == ["1.0", "1.1"]


@in_office()
async def test_an_old_copy_of_the_team_does_not_replace_a_newer_page(office: Office) -> None:
    office.index.switches.serial = None
    alice, new = await office.member(page_max_age=0), wheel("demo", "1.2")
    await alice.versions("demo")
    office.index.add("demo", new)
    front = office.front
    office.go_away()
    await alice.versions("demo")
    await alice.download(new)
    office.front, office.index.switches.status = front, 503
    office.server.pages.upstream.expire_all()
    assert await alice.problem() is None
    assert await alice.versions("demo") == ["1.2"]


@in_office()
async def test_a_part_of_a_page_does_not_replace_a_members_whole_one(office: Office) -> None:
    alice = await office.member(page_max_age=0)
    whole = await alice.versions("demo")
    headers = {"content-type": "text/html", "warning": PARTIAL_WARNING}

    async def part(_: TeamIndex, index: str, name: str, __: object) -> PageResponse:
        link = f'<a href="/packages/{GOOD.filename}#sha256={GOOD.sha256}">{GOOD.filename}</a>'
        return PageResponse(f"{index}{name}/", 200, headers, link.encode())

    with patch.object(TeamIndex, "copy_of", part):
        assert await alice.versions("demo") == whole
    assert len(whole) > 1


@in_office()
async def test_a_member_with_another_index_keeps_it(office: Office) -> None:
    other = office.enter_context(FixtureIndex())
    other.add("demo", wheel("demo", "7.0"))
    assert await (await office.member(index_url=other.url)).versions("demo") == ["7.0"]


@pytest.mark.promise(name="private-names")
@in_office()
async def test_away_the_rules_hold_and_only_public_packages_come_from_the_index(
    office: Office,
) -> None:
    company_index(office)
    await office.rule(Action.BLOCK, "demo==1.1")
    alice = await office.member()
    assert await alice.problem() is None
    office.go_away()
    assert await alice.problem() == "team-unreachable"

    assert await alice.versions("demo") == ["1.0"]
    assert await alice.download(GOOD) == (200, GOOD.content)
    status, body = await alice.download(BAD)
    assert (status, b"blocked by the team server: steals tokens" in body) == (403, True)
    status, body = await alice.get("/simple/acme-tool/")
    assert (status, json.loads(body)["error"]) == (504, "team-unreachable")
    assert office.index.count("/simple/acme") == 0
    page = (await alice.get("/"))[1].decode()
    assert f"{office.url}</a>: its rules of " in page


@in_office()
async def test_a_routed_name_comes_through_the_team_without_its_password(office: Office) -> None:
    company_index(office)
    alice = await office.member()
    office.route("acme-tool", "upstream", alice.node)
    assert await alice.versions("acme-tool") == ["1.0"]
    assert await alice.download(TOOL) == (200, TOOL.content)
    assert (await alice.get("/simple/acme-other/"))[0] == 404
    assert office.index.count("/simple/acme") == 0
    assert b"hunter2" not in (office.folder / "alice" / "state.db").read_bytes()


@in_office()
async def test_a_locked_private_file_comes_without_its_page_and_without_a_retry(
    office: Office,
) -> None:
    company_index(office)
    path = f"/files/{TOOL.sha256}/{TOOL.filename}"
    async with office.session.get(office.url + path) as response:
        assert response.status == 404, "a stranger gets nothing"
    assert await (await office.member()).download(TOOL) == (200, TOOL.content)


@in_office()
async def test_the_node_of_the_team_may_be_below_a_path(office: Office) -> None:
    async def proxy(scope: Any, receive: Any, send: Any) -> None:
        assert scope["path"].startswith("/python/")
        inside = {"path": scope["path"].removeprefix("/python"), "raw_path": scope["raw_path"][7:]}
        await office.server.application({**scope, **inside}, receive, send)

    company_index(office)
    office.front = proxy
    invitation = (await office.invite())._replace(url=f"{office.url}/python")
    alice = await office.member(team=invitation.text)
    assert await alice.versions("acme-tool") == ["1.0"]
    assert await alice.download(TOOL) == (200, TOOL.content)


@in_office()
async def test_a_block_is_lifted_by_the_team_only(office: Office) -> None:
    alice = await office.member()
    await office.rule(Action.BLOCK, BAD.sha256)
    await office.rule(Action.UNBLOCK, BAD.sha256, alice.node)
    assert await alice.versions("demo") == ["1.0"]
    await office.rule(Action.UNBLOCK, BAD.sha256)
    assert await alice.problem() is None
    assert await alice.versions("demo") == ["1.0", "1.1"]


@in_office()
async def test_a_member_that_was_asleep_asks_before_it_serves(office: Office) -> None:
    alice = await office.member()
    assert await alice.versions("demo") == ["1.0", "1.1"]
    assert await alice.download(BAD) == (200, BAD.content)
    await office.rule(Action.BLOCK, "demo==1.1")

    # The lid is closed during a query, whose connection is dead afterwards.
    is_asking = asyncio.Event()

    async def unresponsive(*_: object) -> None:
        is_asking.set()
        await asyncio.Event().wait()

    office.front = unresponsive
    before = asyncio.create_task(alice.problem())
    await is_asking.wait()
    office.front = office.server.application
    alice.sleep()
    assert (await alice.download(BAD))[0] == 403
    await before


@in_office()
async def test_who_has_covers_members_and_names_those_that_are_away(office: Office) -> None:
    alice, bob = await office.member(), await office.member("bob")
    await alice.versions("demo")
    await alice.download(BAD)
    members = office.server.features.team.as_server.members
    [of_alice] = members._seen
    await bob.problem()
    [of_bob] = members._seen.keys() - {of_alice}
    age(members, of_bob, 3600)

    asking = asyncio.create_task(office.server.features.team.as_server.who_has("demo==1.1"))
    while not asking.done():
        assert await alice.problem() is None
    found = asking.result()
    places = {(copy["url"], copy["where"]) for copy in found["copies"] if copy["kind"] == "stored"}
    assert places == {("", BAD.filename), (f"member {of_alice}", BAD.filename)}
    assert list(found["unanswered"]) == [f"member {of_bob}"]


@in_office()
async def test_a_member_reports_the_copies_that_concern_the_team(office: Office) -> None:
    company_index(office)
    alice = await office.member(share_upstream=False)
    for archive in (BAD, TOOL):
        assert (await alice.download(archive))[0] == 200
    for subject in ("demo==1.1", TOOL.sha256):
        asking = asyncio.create_task(office.server.features.team.as_server.who_has(subject))
        while not asking.done():
            assert await alice.problem() is None
        assert any(copy["url"] for copy in asking.result()["copies"]), subject


@in_office()
async def test_a_member_reports_a_package_of_an_extra_index_once_it_is_blocked(
    office: Office,
) -> None:
    alice, odd = await office.member(), wheel("odd", "1.0")
    file = record_at(f"https://extra.example/{odd.filename}", "odd", odd.filename, odd.sha256)
    stored = ArchiveRecord(odd.sha256, odd.filename, 1, None, "upstream", 1.0)
    alice.node.stored.catalog.put_archive(stored, file).result()
    (office.folder / "venv/odd-1.0.dist-info").mkdir(parents=True)
    remember_environments(alice.node.core.settings.home, [office.folder / "venv"])

    async def is_reported() -> bool:
        assert await alice.problem() is None
        asking = asyncio.create_task(office.server.features.team.as_server.who_has("odd"))
        while not asking.done():
            assert await alice.problem() is None
        return any(copy["url"] for copy in asking.result()["copies"])

    assert not await is_reported()
    await office.rule(Action.BLOCK, "odd")
    assert await is_reported()


@in_office()
async def test_an_exception_on_a_member_names_the_block_of_the_team(office: Office) -> None:
    await office.rule(Action.BLOCK, "demo==1.1")
    assert await (await office.member()).versions("demo") == ["1.0"]
    _, output = await dpip(office, "alice", "rules", "allow", "demo==1.1", "--why", "a fix")
    assert "demo==1.1 is blocked by the team server" in output


@in_office()
async def test_a_download_is_remembered_although_a_write_has_failed(office: Office) -> None:
    alice = await office.member()
    guard = alice.node.features.guard
    with patch.object(guard.inventory.history, "add", raising(DiskFull("no room"))):
        await alice.download(BAD)
        with pytest.raises(DiskFull):
            await guard.review()
    assert "downloaded" in {copy.kind for copy in await guard.holdings(Subject("demo"))}


@in_office()
async def test_a_member_that_is_away_is_still_missed_after_a_restart(office: Office) -> None:
    (office.folder / "other").mkdir()
    async with aclosing(build(Settings(home=office.folder / "other", offline=True))) as first:
        first.features.team.as_server.members.wanted_from("alice, laptop")
        first.features.team.as_server.members.wanted_from("bob, sold long ago")
        age(first.features.team.as_server.members, "alice, laptop", 3600)
        age(first.features.team.as_server.members, "bob, sold long ago", 31 * 86400)
    answers = await office.node("other").features.team.as_server.members.who_has("demo")
    assert list(answers) == ["alice, laptop"]
    assert str(answers["alice, laptop"]).startswith("last seen ")


@in_office()
async def test_the_name_of_the_team_wins_over_an_earlier_upload(office: Office) -> None:
    own, of_team = wheel("acme-tool", "9.0"), wheel("acme-tool", "1.0")
    for archive, node in ((own, office.node("alice")), (of_team, office.server)):
        path = office.folder / archive.filename
        path.write_bytes(archive.content)
        file = ImportedFile(str(path), archive.filename, archive.sha256, None, None, None)
        await node.features.private.uploads.accept_project("acme-tool", [file], "", "")
    code, output = await dpip(office, "alice", "join", "--no-setup", (await office.invite()).text)
    assert (code, "warning: acme-tool: these come from the team" in output) == (0, True), output
    assert "sees this machine's name and address" in output
    assert (await dpip(office, "alice", "rules", "route", "list"))[1] == "acme-tool  team\n"
    assert (await dpip(office, "alice", "private", "yank", "acme-tool==9.0"))[0] != 0

    alice = await office.member()
    assert await alice.versions("acme-tool") == ["1.0"]
    await alice.node.features.private.reload()
    with pytest.raises(UploadForbidden, match="only from the team server"):
        await alice.node.features.private.uploads.accept_project("acme-tool", [], "", "")
    office.go_away()
    await alice.problem()
    status, body = await alice.get("/simple/acme-tool/")
    assert own.filename.encode() not in body, status
    assert alice.node.stored.catalog.file_urls("acme-tool").keys() == {of_team.filename}

    assert (await dpip(office, "alice", "leave"))[0] == 0
    assert (await dpip(office, "alice", "rules", "route", "list"))[1] == "acme-tool  private\n"


@in_office(cooldown="7 days")
async def test_an_unknown_age_is_said(office: Office) -> None:
    office.index.add("dated", aged(wheel("dated", "1.0"), 30))
    alice = await office.member()
    await alice.versions("dated")
    office.index.switches.upload_times = False
    assert await alice.versions("demo") == []
    assert await alice.download(GOOD) == (200, GOOD.content)
    guarding = alice.node.features.guard
    assert [notice.kind for _, _, notice in guarding.guard.warnings] == ["cooldown"]
    explain = operation(guarding.admin_handlers, "explain")
    for name, reason in {"demo": "no upload time", "dated": "older than the cooldown"}.items():
        assert reason in (await explain(name))["files"][0]["reason"]


@in_office(cooldown="7 days", cooldown_exceptions=("exempt",))
async def test_the_cooldown_of_the_team_holds_with_its_exceptions(office: Office) -> None:
    for name in ("young", "exempt", "allowed"):
        office.index.add(name, aged(wheel(name, "1.0"), 30), aged(wheel(name, "2.0"), 3))
    await office.rule(Action.ALLOW, "allowed==2.0")
    alice = await office.member(cooldown="1 day", cooldown_exceptions=("young",))
    assert await alice.versions("young") == ["1.0"]
    assert await alice.versions("exempt") == ["1.0", "2.0"]
    assert await alice.versions("allowed") == ["1.0", "2.0"]


@in_office(osv_feeds=("feed.json",))
async def test_a_member_is_told_while_the_server_lacks_its_feed(office: Office) -> None:
    async def lines() -> str:
        await office.server.core.rules.reload()
        status = await alice.node.features.team.status()
        assert status is not None
        return "\n".join(lines_of([team_field(status)]))

    office.server.features.guard.policy.feeds_tried.set()
    alice, home = await office.member(), office.server.settings.home
    assert "has not loaded its malware feed" in await lines()
    (home / "feed.json").write_text(json.dumps(record("MAL-2026-1", "demo", "1.1")))
    (home / "config.toml").write_text('osv_feeds = ["feed.json"]')
    await asyncio.to_thread(command, home, "rules", "osv", "update")
    assert "malware feed" not in await lines()


@in_office(osv_feeds=("feed.json",))
async def test_new_malware_raises_an_alarm_and_is_blocked_away_too(office: Office) -> None:
    office.server.features.guard.policy.feeds_tried.set()
    alice, home = await office.member(), office.server.settings.home
    await alice.versions("demo")
    for archive in (GOOD, BAD):
        await alice.download(archive)
    for node in (office.server, alice.node):
        assert (await node.features.guard.status())["alarms"] == []

    (home / "feed.json").write_text(json.dumps(record("MAL-2026-1", "demo", "1.1")))
    (home / "config.toml").write_text('osv_feeds = ["feed.json"]')
    await asyncio.to_thread(command, home, "rules", "osv", "update")
    await office.server.core.rules.reload()
    assert await alice.problem() is None
    guard = alice.node.features.guard
    # The first review after the news fails, so the next one has to make up for it.
    with (
        patch.object(guard.inventory.history, "set_alarms", raising(DiskFull("no room"))),
        pytest.raises(DiskFull),
    ):
        await guard.review()
    for node in (office.server, alice.node):
        [alarm] = (await node.features.guard.status())["alarms"]
        assert (alarm["kind"], alarm["version"]) == ("malware-served", "1.1")
        assert re.search(
            r"downloaded by (alice at 127.0.0.1|127.0.0.1 \(this machine\))$", alarm["message"]
        )
    assert b'dpip_guard_alarms{kind="malware-served"} 1.0' in (await alice.get("/metrics"))[1]
    assert b"already downloaded by 127.0.0.1" in (await alice.get("/"))[1]
    office.go_away()
    assert await alice.versions("demo") == ["1.0"]
    assert b"blocked by MAL-2026-1" in (await alice.download(BAD))[1]


@in_office()
async def test_a_revoked_invitation_has_a_status_that_uv_neither_retries_nor_hides(
    office: Office,
) -> None:
    company_index(office).add("acme-lib", wheel("acme-lib", "1.0"))
    alice, without_rules = await office.member(), await office.member("bob")
    assert await alice.versions("acme-tool") == ["1.0"]
    home = office.server.settings.home
    for token in await asyncio.to_thread(command, home, "private", "token", "list", "--json"):
        PrivatePackages(office.server.stored.state).drop_token(token["id"])
    assert await alice.problem() == "invitation-refused"
    async with office.session.get(f"{alice.url}/readyz/team") as response:
        assert [each["part"] for each in (await response.json())["problems"]] == ["team"]
    for url in (
        f"{alice.url}/simple/acme-lib/",
        f"{alice.url}/files/{TOOL.sha256}/{TOOL.filename}",
        f"{without_rules.url}/simple/demo/",
    ):
        async with office.session.get(url) as response:
            assert response.status == 424, url
            assert "refuses the invitation" in str(response.reason)


@in_office()
async def test_no_file_vanishes_because_a_member_leaves(office: Office) -> None:
    company_index(office).add("acme-lib", lib := wheel("acme-lib", "1.0"))
    alice = await office.member()
    for name, archive in (("acme-tool", TOOL), ("acme-lib", lib)):
        await alice.versions(name)
        assert (await alice.download(archive))[0] == 200
    office.go_away()
    await alice.problem()
    Teams(alice.node.stored.state).forget()
    alice.node.index.routes.reload()

    assert await alice.versions("acme-tool") == ["99.0"]
    assert (await alice.get("/simple/acme-lib/"))[0] == 404
    guard = alice.node.features.guard.guard
    assert guard.notices("acme-tool") == guard.notices("acme-lib") == []
    assert guard.about_file(TOOL.sha256, TOOL.filename) is None

    office.index.projects["acme-tool"].clear()
    alice.node.pages.upstream.expire_all()
    assert await alice.versions("acme-tool") == []
    assert [(each.kind, each.version) for each in guard.notices("acme-tool")] == [
        ("vanished", "99.0")
    ]


@in_office(osv_feeds=("feed.json",), cooldown="7d", cooldown_exceptions=("acme-*",))
async def test_the_server_of_another_office_passes_on_the_rules_of_the_team(office: Office) -> None:
    office.server.features.guard.policy.feeds_tried.set()
    home = office.server.settings.home
    (home / "feed.json").write_text(json.dumps(record("MAL-2026-1", "demo", "1.1")))
    (home / "config.toml").write_text('osv_feeds = ["feed.json"]')
    await asyncio.to_thread(command, home, "rules", "osv", "update")
    await office.server.core.rules.reload()
    other = await office.member()
    assert await other.problem() is None
    issue = RulesIssuer(other.node.core, other.node.features.guard, frozenset)._build((), None)
    assert issue is not None
    assert (issue.rules.cooldown, issue.rules.cooldown_exceptions) == (7 * 86400, ("acme-*",))
    assert list(issue.rules.malicious) == ["demo"]


@in_office()
async def test_a_node_that_stays_a_member_after_leave_asks_for_the_rules_again(
    office: Office,
) -> None:
    await office.rule(Action.BLOCK, "demo==1.1")
    alice = await office.member()
    assert await alice.versions("demo") == ["1.0"]
    await operation(alice.node.features.team.admin_handlers, "leave_team")(user="alice")
    assert await alice.versions("demo") == ["1.0"]


@pytest.mark.promise(name="private-names")
@in_office()
async def test_without_any_rules_a_member_serves_nothing(office: Office) -> None:
    office.go_away()
    alice = await office.member()
    status, body = await alice.get("/simple/demo/")
    assert (status, b"rules of the team are not known yet" in body) == (504, True)
    with pytest.raises(TeamError, match="not known yet"):
        await explain_page(alice.node.core, "demo", OWN_INDEX, asks_upstream=True)
    assert office.index.requests == []


@pytest.mark.parametrize(
    ("own", "name", "source"),
    [
        ({"acme-tool": "upstream"}, "acme-tool", TEAM),
        ({"acme-tool-*": "https://other/"}, "acme-tool-x", TEAM),
        ({"acme-*": "upstream"}, "acme-x", TEAM),
        ({"lib": "upstream"}, "lib", TEAM),
        ({"*": "https://other/"}, "acme-x", TEAM),
        ({"*": "https://other/"}, "flask", "https://other/"),
        ({"lib-*": "https://other/"}, "lib", TEAM),
        ({"lib-*": "https://other/"}, "lib-x", "https://other/"),
        ({}, "acme-public", "upstream"),
        ({"acme-public": "https://other/"}, "acme-public", "https://other/"),
    ],
)
def test_own_routes_do_not_take_names_from_the_team(
    own: dict[str, str], name: str, source: str
) -> None:
    team = {"acme-*": TEAM, "lib": TEAM, "acme-public": "upstream"}
    assert Routes.from_patterns(add_team_routes(own, team)).source_of(name) == source


@in_office()
async def test_a_dead_proxy_is_not_blamed_on_the_team_server(office: Office) -> None:
    invitation = await office.invite()
    elsewhere = Invitation.parse(invitation.text.replace("127.0.0.1", "packages.example"))
    proxy = ConnectionSettings(http_proxy="http://me:secret@127.0.0.1:9")
    async with aclosing(TeamClient(elsewhere, Settings(home=office.folder), proxy)) as client:
        with pytest.raises(TeamError) as refused:
            await client.ask(AskKey())
    assert refused.value.hint.startswith("check the proxy http://127.0.0.1:9")


@in_office()
async def test_a_stored_private_page_names_the_team_as_its_source(office: Office) -> None:
    company_index(office)
    alice = await office.member()
    assert await alice.versions("acme-tool") == ["1.0"]
    pages = f"{alice.url}/upstream/{location_of(office.index.url)}"
    as_proxy = {
        "authorization": f"Bearer {alice.node.core.owner.token()}",
        RELAY: json.dumps(RelayContext("http")),
        "user-agent": "pip/26.0",
    }
    for name, source in (("acme-tool", TEAM), ("demo", None)):
        async with office.session.get(f"{pages}{name}/", headers=as_proxy) as response:
            assert (response.status, response.headers.get(OWN_SOURCE)) == (200, source)
