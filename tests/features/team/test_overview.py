"""What `dpip team` and the web page show about a team."""

from __future__ import annotations

import time
from contextlib import aclosing
from pathlib import Path

import msgspec
import pytest
from tests.features.guard.records import command
from tests.features.team.office import GOOD, Office, in_office
from tests.lib.nodes import dpip, node
from tests.lib.team import Team
from tests.lib.waiting import until

from dpip import __version__
from dpip.compose import build
from dpip.features.guard.rules import Action
from dpip.features.private.packages import PrivatePackages
from dpip.features.team.members import Contact
from dpip.features.team.overview import members_of
from dpip.features.team.protocol import MemberReport
from dpip.settings import Settings


@in_office()
async def test_the_server_knows_who_has_the_current_rules(office: Office) -> None:
    async def states() -> list[str]:
        return [each.state for each in await office.server.features.team.as_server.listed_members()]

    alice, bob = await office.member(), await office.member("bob")
    # A member says which rules it has when it next asks.
    for member in (alice, bob, alice, bob):
        await member.problem()
    assert await states() == ["current", "current"]
    await office.rule(Action.BLOCK, "demo==1.1")
    assert await states() == ["outdated", "outdated"]
    for member in (alice, alice):
        await member.problem()
    assert await states() == ["outdated", "current"]
    tokens = PrivatePackages(office.server.stored.state)
    for token in tokens.tokens():
        tokens.drop_token(token.id)
    assert await states() == ["access ended"] * 2
    # A new invitation under the same name does not reach a machine by itself.
    later = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + 2))
    tokens.add_token(token.name, [], later, None)
    assert await states() == ["access ended"] * 2


@in_office()
async def test_each_download_of_the_team_counts_once(office: Office) -> None:
    alice, bob = await office.member(), await office.member("bob")
    for member in (alice, bob, bob):
        await member.versions("demo")
        assert await member.download(GOOD) == (200, GOOD.content)
    for member in (alice, bob):
        await member.problem()
    savings = (await office.server.features.team.overview()).savings
    size = len(GOOD.content)
    assert (savings.upstream_bytes, savings.saved_bytes, savings.percent) == (size, 2 * size, 66)


@in_office()
async def test_what_members_have_said_outlasts_a_restart(office: Office) -> None:
    (office.folder / "other").mkdir()
    report = MemberReport("1.2", 5, 7)
    async with aclosing(build(Settings(home=office.folder / "other", offline=True))) as first:
        first.features.team.as_server.members.wanted_from("alice, laptop")
        first.features.team.as_server.members.note("alice, laptop", 3, report)
        first.features.team.as_server.members.note("alice, laptop", 4, None)
    [contact] = office.node("other").features.team.as_server.members.contacts().values()
    assert (contact.serial, contact.report) == (4, report)


def test_the_savings_of_an_earlier_month_do_not_count() -> None:
    now = time.time()
    contacts = {"a, old": Contact(now - 32 * 86400, 1, MemberReport("1", 5, 7))}
    [member] = members_of(contacts, 1, {"a": 0.0}, now)
    assert (member.saved_bytes, member.upstream_bytes) == (0, 0)


@pytest.mark.parametrize("field", [{"version": "1\n"}, {"version": "1" * 99}, {"saved_bytes": -1}])
def test_a_report_has_limits(field: dict[str, object]) -> None:
    with pytest.raises(msgspec.ValidationError):
        msgspec.convert(field, MemberReport)


@in_office(cooldown="3d")
async def test_the_pages_of_server_and_member_show_the_team_to_readers(office: Office) -> None:
    office.route("lamp", "https://me:password@index.example/secret-path/")
    await office.rule(Action.BLOCK, "demo==1.1")
    alice = await office.member()
    await alice.problem()
    credentials = {"Authorization": f"Bearer {(await office.invite()).token}"}
    async with office.session.get(f"{office.url}/members", headers=credentials) as response:
        page = await response.text()
    for part in (">alice<", "just now", __version__, "steals tokens", "3 days", "another index"):
        assert part in page
    assert not any(secret in page for secret in ("password", "secret-path", "by root"))
    async with office.session.get(f"{office.url}/members") as response:
        assert response.status == 403
        assert "alice" not in await response.text()
    page = (await alice.get("/members"))[1].decode()
    for part in ("Member of dpip", "its rules are current", "steals tokens", "3 days", "lamp"):
        assert part in page


def test_rules_lists_the_cooldown_and_routes(tmp_path: Path) -> None:
    command(tmp_path, "config", "set", "cooldown", "3d")
    command(tmp_path, "rules", "route", "set", "acme-*", "private")
    assert command(tmp_path, "rules").endswith("cooldown: 3 days\nprivate: acme-*\n")


@pytest.mark.process
def test_the_command_on_a_server_and_on_a_member(tmp_path: Path) -> None:
    server, laptop = tmp_path / "server", tmp_path / "laptop"
    with node(server, "--offline", "--name", "acme") as running:
        assert "members: none" in command(server, "team")
        command(server, "rules", "route", "set", "acme-*", "private")
        invitation = dpip("invite", "alice", "--home", str(server)).stdout.strip()
        with node(laptop, "--index-url", "http://127.0.0.1:9/simple/", DPIP_TEAM=invitation):
            until(lambda: "1 machine, with the current rules" in command(server, "status"))
            found = command(server, "team", "--json")
            [member] = found["members"]
            assert (member["invitation"], member["version"]) == ("alice", __version__)
            assert member["has_current_rules"]
            assert found["rules"]["routes"] == {"acme-*": "private"}
            assert f"  just now  {__version__}  current\n" in command(server, "team")
            said = command(laptop, "team")
    assert f"team: {running.url} (its rules are current)" in said
    assert "from the team server: acme-*" in said


@pytest.mark.process
def test_the_list_explains_a_machine_that_has_left(team: Team) -> None:
    until(lambda: "  current\n" in team.run("server", "team"))
    assert "outdated" not in team.run("server", "team")
    team.nodes["alice"].stop()
    team.run("alice", "leave")
    team.run("server", "block", "lamp", "--why", "steals")
    until(lambda: "  outdated\n" in team.run("server", "team"))
    assert "have left the team" in team.run("server", "team")
    team.run("server", "team", "remove", "alice")
    assert "outdated" not in team.run("server", "team")
