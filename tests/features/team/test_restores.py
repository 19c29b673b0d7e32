"""A team's server that goes back in time, and members that lose files."""

from __future__ import annotations

import secrets
import shutil
import sys
import time
from contextlib import ExitStack, aclosing
from typing import TYPE_CHECKING, Any

import msgspec
import pytest
from tests.features.guard.records import command
from tests.features.private.in_office import upload
from tests.features.team.office import BAD, Member, Office, dpip, in_office
from tests.lib import nodes, uploading
from tests.lib.fixture_index import FixtureIndex
from tests.lib.timeouts import patient
from tests.lib.wheels import wheel
from tests.node.operations import operation
from tests.store.state.secondaries import secondary_of

from dpip.base.http.invitation import Invitation
from dpip.features.guard.policy.store import team_rules
from dpip.features.guard.rules import Action, RuleEntry, Subject
from dpip.features.guard.team_rules import SignedReceipt, encode_rules
from dpip.features.team import receipts, recovery
from dpip.features.team.client import TeamClient, TeamError
from dpip.features.team.protocol import (
    Answer,
    AskRules,
    Query,
    ReceiptWanted,
    ReturnReceipt,
)
from dpip.features.team.receipts import Receipt
from dpip.home import Home
from dpip.settings import Settings
from dpip.store.databases import Databases
from dpip.store.quarantine import Quarantine, QuarantinedFile
from dpip.store.state.restores import is_waiting, note_restore
from koinode.signing import PrivateKey

if TYPE_CHECKING:
    from pathlib import Path


def save(office: Office) -> bytes:
    return office.server.stored.home.state.read_bytes()


async def go_back(office: Office, saved: bytes, *, is_noted: bool = True) -> None:
    """Put a server with the same key and an earlier state at the team's address."""
    old = office.server.stored.home
    new = Home(old.root.with_name(f"{old.root.name}-again"))
    shutil.copytree(old.koi, new.koi, ignore=shutil.ignore_patterns("*sqlite*"))
    new.state.write_bytes(saved)
    if is_noted:
        with Databases(new.root) as databases:
            note_restore(databases.state, None)
    office.server = await office.node_with_key(new.root.name)
    office.front = office.server.application


def pending(office: Office) -> recovery.Recovery:
    result = recovery.pending(office.server.stored.state)
    assert result is not None
    return result


async def resume(office: Office) -> None:
    seen = msgspec.to_builtins(pending(office))
    await operation(office.server.features.team.admin_handlers, "resume_team")(
        seen=seen, user="root"
    )


async def ask(office: Office, member: Member, query: Query) -> Answer:
    settings = Settings(home=office.folder, timeouts=patient())
    invitation = Invitation.parse(member.node.settings.team)
    async with aclosing(TeamClient(invitation, settings)) as client:
        return await client.ask(query)


def receipt_of(member: Member) -> SignedReceipt:
    receipt = team_rules(member.node.stored.state).receipt
    assert receipt is not None
    return receipt


def blocks(node: Any) -> set[str]:
    return {str(entry.subject) for entry in node.features.guard.policy.blocks}


async def make_changes(office: Office, member: Member) -> None:
    """Upload a name that a stranger then registers, and block a release; the member gets both."""
    await upload(office, wheel("acme", "1.0"))
    office.index.add("acme", wheel("acme", "99.0"))
    await office.rule(Action.BLOCK, "demo==1.1")
    assert await member.problem() is None


async def assert_protected(office: Office, *members: Member) -> None:
    server = Member(office, office.server, office.url)
    if is_waiting(office.server.stored.state):
        assert (await server.get("/simple/demo/"))[0] == 503
    else:
        members = (server, *members)
    for member in members:
        assert await member.versions("demo") == ["1.0"]
        assert b"99.0" not in (await member.get("/simple/acme/"))[1]
    assert office.index.count("/simple/acme") == 0


@pytest.mark.promise(name="restores")
@in_office()
async def test_a_restored_server_issues_no_rules_and_takes_back_what_it_has_lost(
    office: Office,
) -> None:
    alice = await office.member()
    runner = await office.member("runner")
    saved = save(office)
    await make_changes(office, alice)
    await go_back(office, saved)
    await office.rule(Action.BLOCK, "later")

    assert await runner.problem() == "team-restored"
    assert b"not known yet" in (await runner.get("/simple/acme/"))[1]
    assert await alice.problem() == "team-restored"
    await assert_protected(office, alice)
    assert blocks(office.server) == {"demo==1.1", "later"}
    assert blocks(alice.node) == {"demo==1.1"}
    credentials = {"authorization": f"Bearer {(await office.invite()).token}"}
    async with office.session.get(f"{office.url}/members", headers=credentials) as response:
        assert "dpip team resume" in await response.text()

    await resume(office)
    for member in (alice, runner):
        assert await member.problem() is None
        assert blocks(member.node) == {"demo==1.1", "later"}
    await assert_protected(office, alice, runner)


@in_office()
async def test_a_waiting_server_serves_only_those_who_have_its_lost_rules(office: Office) -> None:
    tool = wheel("acme", "1.0")
    alice, token = await office.member(), (await office.invite()).token
    await upload(office, tool)
    assert (await Member(office, office.server, office.url).download(BAD))[0] == 200
    assert await alice.problem() is None
    # Nobody has returned what it has lost, so it does not know what to refuse.
    note_restore(office.server.stored.state, None)
    await office.server.core.changes.reload_rules()

    async def status_of(path: str) -> int:
        headers = {"authorization": f"Bearer {token}"}
        async with office.session.get(office.url + path, headers=headers) as response:
            assert (response.status == 503) == ("dpip team resume" in await response.text("latin1"))
            return response.status

    paths = [
        "/simple/demo/",
        "/private/acme/",
        "/pypi/demo/json",
        f"/files/{BAD.sha256}/{BAD.filename}",
        "/ipfs/bafkqaaa",
        "/peer/hello",
    ]
    assert [await status_of(path) for path in paths] == [503] * len(paths)
    assert await alice.versions("acme") == ["1.0"]
    assert (await alice.download(tool))[0] == 200
    await resume(office)
    assert 503 not in [await status_of(path) for path in paths]


@pytest.mark.promise(name="restores")
@in_office()
async def test_a_member_that_was_away_during_two_restores_loses_nothing(office: Office) -> None:
    alice = await office.member()
    saved = save(office)
    await make_changes(office, alice)
    for _ in range(2):
        await go_back(office, saved)
        await resume(office)
        await office.rule(Action.BLOCK, "later")
    assert await alice.problem() is None
    assert blocks(alice.node) == {"demo==1.1", "later"}
    await assert_protected(office, alice)
    assert "the private name acme" in pending(office).taken_back


@pytest.mark.promise(name="restores")
@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has secondaries")
@in_office()
async def test_a_secondary_takes_the_rules_of_the_primary_only_if_they_lack_nothing(
    office: Office,
) -> None:
    primary = await office.member()
    assert await primary.problem() is None
    secondary_of(primary.node.stored.home.root, "secondary")
    secondary = await office.member("secondary")

    async def block_for_primary(subject: str) -> None:
        await office.rule(Action.BLOCK, subject)
        assert await primary.problem() is None
        secondary.node.stored.state.catch_up()
        await secondary.node.features.team.reload()

    saved = save(office)
    await make_changes(office, secondary)
    await go_back(office, saved)
    await resume(office)
    await block_for_primary("later")
    assert (secondary.node.index.is_private("acme"), blocks(secondary.node)) == (
        True,
        {"demo==1.1"},
    )

    assert await secondary.problem() is None
    await block_for_primary("last")
    assert blocks(secondary.node) == blocks(primary.node) == {"demo==1.1", "later", "last"}


@pytest.mark.full
@in_office()
async def test_the_quarantines_of_a_large_mirror_do_not_crowd_out_a_receipt(office: Office) -> None:
    def files() -> tuple[QuarantinedFile, ...]:
        return tuple(
            QuarantinedFile("", secrets.token_hex(), secrets.token_hex()) for _ in range(20)
        )

    alice = await office.member()
    saved = save(office)
    office.server.features.guard.policy.add_quarantines_of_team(
        [Quarantine("upstream", f"bad{day}", "", day, files=files()) for day in range(1000)]
    )
    await make_changes(office, alice)
    await go_back(office, saved)
    assert await alice.problem() == "team-restored"
    assert {"the private name acme", "the quarantine of bad999"} <= set(pending(office).taken_back)


@in_office()
async def test_a_restored_server_takes_back_a_quarantine(office: Office) -> None:
    alice = await office.member()
    saved = save(office)
    office.index.status["demo"] = ("quarantined", "steals keys")
    assert await alice.versions("demo") == []
    assert await alice.problem() is None
    del office.index.projects["demo"]
    await go_back(office, saved)
    assert not office.server.stored.quarantines.in_force
    assert await alice.problem() == "team-restored"
    for node in (office.server, alice.node):
        assert [each.reason for each in node.stored.quarantines.in_force] == ["steals keys"]


@pytest.mark.promise(name="restores")
@in_office()
async def test_a_rollback_is_noticed_even_after_new_rules_and_without_a_token(
    office: Office,
) -> None:
    bob = await office.member("bob")
    saved = save(office)
    alice = await office.member()
    await make_changes(office, alice)
    await go_back(office, saved, is_noted=False)
    await office.rule(Action.BLOCK, "later")
    assert await bob.problem() is None

    assert await alice.problem() == "team-restored"
    assert await bob.problem() == "team-restored"
    await assert_protected(office, alice)
    invitation = await office.invite()
    code, output = await dpip(office, "alice", "join", "--no-setup", invitation.text)
    assert (code, "still apply" in output) == (0, True), output


@pytest.mark.promise(name="restores")
@in_office()
async def test_unsigned_claims_neither_change_nor_stop_a_server(office: Office) -> None:
    alice = await office.member()
    assert await alice.problem() is None
    before = save(office)
    for serial in (2**62, 2**64 - 1, -1):
        claim = AskRules(serial, stored=serial, offers_receipt=True)
        assert await ask(office, alice, claim) == ReceiptWanted()
    block = RuleEntry(Action.BLOCK, Subject("demo"), "", "", time.time())
    forged = receipts.sign(Receipt(2**62, time.time(), rule_entries=[block]), PrivateKey.generate())
    for signature in (forged.signature, receipt_of(alice).signature, ""):
        with pytest.raises(TeamError, match="not signed"):
            await ask(office, alice, ReturnReceipt(SignedReceipt(forged.packed, signature)))
    assert await alice.problem() is None
    assert save(office) == before


@pytest.mark.promise(name="restores")
@in_office()
async def test_old_receipts_bring_back_nothing_that_was_lifted(office: Office) -> None:
    alice = await office.member()
    await office.rule(Action.BLOCK, "early")
    saved = save(office)
    office.route("shared-*", "private")
    await make_changes(office, alice)
    old = receipt_of(alice)
    office.server.stored.state.remove_route("shared-*")
    await office.rule(Action.UNBLOCK, "early")
    assert await alice.problem() is None
    last = receipt_of(alice)

    await go_back(office, saved)
    assert await alice.problem() == "team-restored"
    await resume(office)
    await office.rule(Action.UNBLOCK, "demo==1.1")
    give_back = operation(office.server.features.private.admin_handlers, "give_back_project")
    await give_back(project="acme", user="root", delete=True)
    for receipt in (old, last):
        await ask(office, alice, ReturnReceipt(receipt))
    assert await alice.problem() is None
    assert blocks(alice.node) == set()
    assert not alice.node.index.is_private("shared-tool")
    assert await alice.versions("acme") == ["99.0"]


@pytest.mark.promise(name="restores")
@in_office()
async def test_a_receipt_makes_no_name_public(office: Office) -> None:
    alice = await office.member()
    office.route("demo", "private")
    saved = save(office)
    office.route("demo", "upstream")
    assert await alice.problem() is None
    await go_back(office, saved)
    assert await alice.problem() == "team-restored"
    assert office.server.index.is_private("demo")
    [line] = pending(office).to_repeat
    assert line.startswith("demo was made public")


@in_office()
async def test_a_member_without_a_receipt_refuses_rules_that_lack_something(office: Office) -> None:
    alice = await office.member()
    saved = save(office)
    await make_changes(office, alice)
    state = alice.node.stored.state
    of_earlier_dpip = msgspec.structs.replace(team_rules(state), receipt=None)
    state.write("UPDATE teams SET rules=?", encode_rules(of_earlier_dpip))
    await go_back(office, saved)
    await resume(office)

    with pytest.raises(TeamError, match="update dpip"):
        await ask(office, alice, AskRules(alice.node.features.guard.policy.team_serial))
    await office.rule(Action.BLOCK, "demo==1.1")
    assert await alice.problem() == "older-team-rules"
    office.route("acme", "private")
    assert await alice.problem() is None


@pytest.mark.promise(name="private-names")
@in_office()
async def test_a_member_that_has_lost_its_settings_keeps_the_rules_until_it_leaves(
    office: Office,
) -> None:
    await make_changes(office, await office.member())
    node = office.node("alice")
    alice = Member(office, node, await office.listen(node.application))
    for name in ("demo", "acme"):
        assert b"the setting team is missing" in (await alice.get(f"/simple/{name}/"))[1]
    assert office.index.count("/simple/acme") == 0

    assert (await dpip(office, "alice", "leave"))[0] == 0
    assert "leave  team" in (await dpip(office, "alice", "private", "log"))[1]
    await node.core.changes.reload_rules()
    assert await alice.versions("acme") == ["99.0"]

    # The home joins again by the setting alone, and loses that too.
    assert await (await office.member()).problem() is None
    assert office.node("alice").index.is_private("acme")


@pytest.mark.parametrize(
    ("rights", "options", "waits"),
    [(["--read-only"], [], True), (["--read-only"], ["--packages-only"], False), ([], [], False)],
)
def test_only_a_server_waits_and_it_needs_no_node_to_resume(
    tmp_path: Path, rights: list[str], options: list[str], waits: bool
) -> None:
    home = tmp_path / "again"
    command(tmp_path / "home", "private", "token", "add", "alice", *rights)
    command(tmp_path / "home", "node", "backup", str(tmp_path / "b.tar"), *options)
    restored = nodes.dpip("node", "restore", str(tmp_path / "b.tar"), "--home", str(home))
    assert restored.returncode == 0
    assert ("`dpip team resume`, both with `--home " in restored.stderr) == waits
    assert ("Resumed" in command(home, "team", "resume")) == waits
    with Databases(home) as databases:
        assert not is_waiting(databases.state)


@pytest.mark.promise(name="restores")
@pytest.mark.process
def test_the_owner_sees_what_was_lost_and_a_revoked_token_stays_revoked(tmp_path: Path) -> None:
    home = tmp_path / "server"
    laptop = tmp_path / "laptop"
    backup = str(tmp_path / "nightly.tar")
    with FixtureIndex() as index, ExitStack() as stack:
        flags = "--index-url", index.url
        with nodes.node(home, *flags, DPIP_COOLDOWN="3d") as server:
            invitation = command(home, "invite", "alice", "--json")["invitation"]
            bob = command(home, "private", "token", "add", "bob").strip()
            carol = command(home, "private", "token", "add", "carol").strip()
            command(home, "node", "backup", backup)
            command(home, "block", "six==1.16.0", "--why", "incident")
            stack.enter_context(nodes.node(laptop, *flags, DPIP_TEAM=invitation))
            command(laptop, "status")
            command(home, "private", "token", "remove", "bob")
            assert "  revoke  " in command(home, "private", "log")
            command(laptop, "status")
            port = int(server.url.rpartition(":")[2])
        shutil.rmtree(home)
        command(home, "node", "restore", backup)
        with nodes.node(home, *flags, port=port) as server:
            assert "waits for its owner" in command(laptop, "status")
            assert uploading.upload(server, carol, wheel("acme", "1.0"))[0] == 200
            command(home, "private", "token", "remove", "carol")
            for secret in (bob, carol):
                assert uploading.upload(server, secret, wheel("acme", "2.0"))[0] in {401, 403}
            assert "status: waiting" in command(home, "status")
            doctor = nodes.dpip("doctor", DPIP_HOME=str(home))
            assert (doctor.returncode, "dpip team resume" in doctor.stdout) == (1, True)
            assert "dpip team resume" in command(home, "block", "idna", "--why", "later")
            overview = command(home, "team")
            assert "using its last rules" in overview
        for shown in (overview, command(home, "team", "resume")):
            assert "recovered: block six==1.16.0 (incident)" in shown
            assert "recovered: the revocation of the token bob" in shown
        with nodes.node(home, *flags, port=port):
            assert "its rules are current" in command(laptop, "status")
            assert "status: ok" in command(home, "status")
    with Databases(laptop) as databases:
        rules = team_rules(databases.state)
    assert rules.cooldown == 3 * 86400
    assert {str(entry.subject) for entry in rules.rule_entries} == {"six==1.16.0", "idna"}
