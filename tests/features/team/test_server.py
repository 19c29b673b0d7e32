"""The team server: the rights of tokens, blocks of several releases, and a proxy in front of it."""

from __future__ import annotations

import asyncio
from contextlib import aclosing
from pathlib import Path
from unittest.mock import patch

import pytest
from tests.features.guard.records import command
from tests.features.team.office import BAD, GOOD, Office, in_office
from tests.lib.timeouts import patient
from tests.lib.waiting import until_async

from dpip.__main__ import main
from dpip.base.errors import UsageError
from dpip.features.guard.rules import Action, Subject
from dpip.features.private.packages import PrivatePackages
from dpip.features.team.client import TeamClient
from dpip.features.team.protocol import AskRules, AwaitEvents, RulesAnswer, TokenRefused, index_id
from dpip.features.team.stored_rules import Teams
from dpip.node.http.limits import Limits
from dpip.settings import Settings
from dpip.simple.page import PageRequest
from dpip.simple.routing import DEFAULT_SOURCE, TEAM, Routes, add_team_routes
from dpip.simple.upload import token_digest
from dpip.store.databases import Databases


def test_a_token_may_upload_a_prefix_or_nothing(tmp_path: Path) -> None:
    prefix = command(tmp_path, "private", "token", "add", "ci", "--project", "Corp_*").strip()
    command(tmp_path, "private", "token", "add", "reader", "--read-only")
    assert "reader  read-only  last used never\n" in command(tmp_path, "private", "token", "list")
    with Databases(tmp_path) as databases:
        grant = PrivatePackages(databases.state).permissions(token_digest(prefix))
    assert grant is not None
    assert list(map(grant.covers, ["Corp.A", "corporate", "tomli"])) == [True, False, False]
    assert main(["private", "token", "add", "x", "--project", "a*b", "--home", str(tmp_path)]) == 2


def test_block_takes_several_names_and_warns_of_unknown_ones(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["block", "flask", "a/b", "--why", "x", "--home", str(tmp_path)]) == 2
    assert command(tmp_path, "rules", "--json") == []
    capsys.readouterr()
    command(tmp_path, "block", "requests >= 1.1, <1.3", "dmeo==1.1", "--why", "malware")
    assert capsys.readouterr().err == "warning: this node does not know dmeo; is it misspelt?\n"
    assert main(["block", "--undo", "requests", "--home", str(tmp_path)]) == 2
    assert "as it was made: 'requests<1.3,>=1.1'" in capsys.readouterr().err
    command(tmp_path, "block", "--undo", "requests<1.3,>=1.1")
    assert [each["subject"]["name"] for each in command(tmp_path, "rules", "--json")] == ["dmeo"]


@pytest.mark.parametrize(
    ("text", "inside", "outside"),
    [
        ("a>=1.1,<1.3", ["1.1", "1.2rc1", "1.2+cpu"], ["1.0", "1.3", "", "nonsense"]),
        ("a==1.*", ["1", "1.9"], ["2.0", ""]),
        ("a!=1.0", ["0.9"], ["1.0.0", ""]),
    ],
)
def test_a_range_covers_its_versions(text: str, inside: list[str], outside: list[str]) -> None:
    subject = Subject.parse(text)
    assert Subject.parse(str(subject)) == subject
    assert [version for version in inside + outside if subject.covers(version)] == inside


@pytest.mark.parametrize("text", ["a>", "a>=x", "a===1", ">=1", "a>=1/2", "a=1", "a==,", "a==1,"])
def test_an_invalid_range_is_refused(text: str) -> None:
    with pytest.raises(UsageError):
        Subject.parse(text)


@in_office()
async def test_a_blocked_range_reaches_members(office: Office) -> None:
    await office.rule(Action.BLOCK, "demo>1.0")
    assert await (await office.member()).versions("demo") == ["1.0"]


@in_office(trusted_proxies=("127.0.0.1",))
async def test_a_trusted_proxy_names_the_client(office: Office) -> None:
    await office.server.pages.get(PageRequest("demo"))
    for archive, forwarded in ((GOOD, "192.0.2.1, 192.0.2.9"), (BAD, "nonsense")):
        url = f"{office.url}/files/{archive.sha256}/{archive.filename}"
        async with office.session.get(url, headers={"x-forwarded-for": forwarded}) as response:
            assert await response.read() == archive.content
    copies = await office.server.features.guard.holdings(Subject("demo"))
    clients = {copy.release: copy.where for copy in copies if copy.kind == "downloaded"}
    assert clients == {"demo==1.0": "192.0.2.9", "demo==1.1": "127.0.0.1"}


def test_the_serial_of_the_rules_grows_even_if_the_clock_is_set_back(tmp_path: Path) -> None:
    with Databases(tmp_path) as databases:
        serial = Teams(databases.state).own_serial
        assert serial("a", 100) == serial("a", 200) < serial("b", 50) < serial("a", 50)


@pytest.mark.promise(name="secrets-in-urls")
@in_office()
async def test_members_are_not_told_the_url_of_upstream(office: Office) -> None:
    """It may have a token in its path."""
    client = TeamClient(await office.invite(), Settings(home=office.folder, timeouts=patient()))
    async with aclosing(client):
        answer = await client.ask(AskRules())
    assert isinstance(answer, RulesAnswer)
    assert office.index.url not in repr(answer)
    assert answer.index == index_id(office.index.url)


def test_an_exception_of_the_team_makes_no_own_name_public() -> None:
    team = dict.fromkeys(("mine-tool", "mine-lib-*", "acme-open"), DEFAULT_SOURCE)
    own = {"mine-*": "private", "acme-*": "private"}
    routes = Routes.from_patterns(add_team_routes(own, team | {"acme-*": TEAM}))
    names = ("mine-tool", "mine-lib-a", "acme-open", "acme-tool")
    assert list(map(routes.source_of, names)) == ["private", "private", DEFAULT_SOURCE, TEAM]


@in_office()
async def test_an_idle_member_hears_of_changes_without_waiting_for_an_interval(
    office: Office,
) -> None:
    alice, members = (await office.member()).node, office.server.features.team.as_server.members
    assert alice.features.team.as_member is not None
    with (
        patch("dpip.features.team.membership.INTERVAL", 3600),
        patch("dpip.features.team.members.HOLD", 3600),
    ):
        alice.supervisor.start("rules", alice.features.team.as_member.membership.follow)
        await until_async(lambda: members.waiting)
        await office.rule(Action.BLOCK, "demo==1.1")
        await until_async(lambda: alice.features.guard.policy.rule_entries and members.waiting)
        office.route("acme-*", "private")
        await until_async(lambda: alice.index.is_private("acme-tool") and members.waiting)
        assert list((await members.who_has("demo")).values()) == [[]]
        await until_async(lambda: members.waiting)
        office.server.stop.set()
        await until_async(lambda: not members.waiting)


@in_office()
async def test_a_token_that_is_revoked_while_it_waits_gets_no_rules(office: Office) -> None:
    invitation, members = await office.invite(), office.server.features.team.as_server.members
    async with aclosing(
        TeamClient(invitation, Settings(home=office.folder, timeouts=patient()))
    ) as client:
        rules = await client.ask(AskRules())
        assert isinstance(rules, RulesAnswer)
        waiting = asyncio.create_task(client.await_events(AwaitEvents(rules.serial, "")))
        await until_async(lambda: members.waiting)
        home = office.server.settings.home
        [token] = command(home, "private", "token", "list", "--json")
        command(home, "private", "token", "remove", token["id"])
        await office.rule(Action.BLOCK, "demo")
        assert await waiting == TokenRefused()


@in_office()
async def test_only_so_many_members_may_wait(office: Office) -> None:
    invitation, members = await office.invite(), office.server.features.team.as_server.members
    async with aclosing(
        TeamClient(invitation, Settings(home=office.folder, timeouts=patient()))
    ) as client:
        rules = await client.ask(AskRules())
        assert isinstance(rules, RulesAnswer)
        assert await client.await_events(AwaitEvents(rules.serial - 1, "")) == rules
        members.waiting = Limits().connections // 2
        assert await client.await_events(AwaitEvents(rules.serial, "")) is None
        assert client.is_connected
