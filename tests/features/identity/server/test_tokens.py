"""The life of a token that was exchanged for an identity, and removals of people."""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import Iterator
from pathlib import Path

import msgspec
import pytest
from tests.lib.stand_ins import async_returning, raising, recorded_calls
from tests.node.access.asking import request
from tests.node.built import built_node

from dpip.base.errors import DpipError, UsageError
from dpip.features.identity.protocol import IdentityRefused
from dpip.features.identity.rules import VerifiedIdentity
from dpip.features.identity.server.tokens import LIFETIME, IdentityTokens
from dpip.features.identity.server.trust import (
    NoSuchTrustRule,
    People,
    add_trust_rule,
    remove_trust_rule,
    trust_rules,
)
from dpip.features.identity.server.verifier import IdTokenVerifier
from dpip.features.private.packages import PrivatePackages
from dpip.features.servers.postgres.database import TeamDatabase
from dpip.features.team.removals import readmit_person, remove_person
from dpip.settings import Settings
from dpip.simple.upload import token_digest
from dpip.store.databases import Databases
from dpip.store.state.owner_log import Step
from dpip.store.state.shared_database import LEASE, DatabaseUnavailable
from dpip.store.state.sql import SqlConnection
from dpip.store.state.state import State

ISSUER = "https://login.example"
ALICE = VerifiedIdentity(ISSUER, "1", "Alice@acme.example")
BOB = VerifiedIdentity(ISSUER, "2", "bob@acme.example")
JOB = VerifiedIdentity(ISSUER, "3", "release", is_person=False)


class Server(Databases):
    def trust(self, name: str, project: str, group: str = "staff") -> None:
        fields = {"name": name, "issuer": ISSUER, "client_id": "dpip", "projects": [project]}
        add_trust_rule(self, fields | {"claims": {"groups": group}}, "owner")

    def issue(
        self, holder: VerifiedIdentity, may_upload: bool = False, renew: str | None = None
    ) -> str:
        tokens, rules = IdentityTokens(self.state), trust_rules(self.state)
        return asyncio.run(tokens.issue(holder, rules, may_upload=may_upload, secret=renew)).token

    def projects(self, secret: str) -> set[str] | None:
        """Return what a token may upload, or None if it is not valid."""
        permissions = IdentityTokens(self.state).permissions(token_digest(secret))
        if permissions is None:
            return None
        assert permissions.projects is not None, "no such token may upload everything"
        return set(permissions.projects)


@pytest.fixture
def server(tmp_path: Path) -> Iterator[Server]:
    with Server(tmp_path) as server:
        server.trust("staff", "acme")
        yield server


def test_a_token_has_the_rights_of_those_of_its_rules_that_are_left(server: Server) -> None:
    earlier = server.issue(ALICE, may_upload=True)
    server.trust("payments", "pay")
    later = server.issue(ALICE, may_upload=True)
    assert (server.projects(earlier), server.projects(later)) == ({"acme"}, {"acme", "pay"})
    assert server.projects(server.issue(ALICE)) == set()
    remove_trust_rule(server, "staff", "owner")
    server.trust("staff", "acme")
    assert (server.projects(earlier), server.projects(later)) == (None, {"pay"})
    assert [each.detail for each in server.state.logged(Step.REVOKE)] == ["staff"]


def test_two_rules_cannot_have_one_name(server: Server) -> None:
    with pytest.raises(UsageError, match="already"):
        server.trust("staff", "other")


@pytest.mark.promise(name="trust-rules")
def test_a_rule_that_matches_strangers_is_not_stored(server: Server) -> None:
    with pytest.raises(UsageError):
        server.trust("all", "other", "*")


@pytest.mark.parametrize(
    ("holder", "may_upload", "hours"), [(ALICE, False, 24), (ALICE, True, 1), (JOB, False, 1)]
)
def test_when_a_token_expires(
    server: Server,
    monkeypatch: pytest.MonkeyPatch,
    holder: VerifiedIdentity,
    may_upload: bool,
    hours: int,
) -> None:
    now = int(time.time())
    monkeypatch.setattr(time, "time", lambda: now)
    secret = server.issue(holder, may_upload)
    now += hours * 3600 - 1
    asyncio.run(IdentityTokens(server.state).maintain())
    assert server.projects(secret) is not None
    now += 1
    assert server.projects(secret) is None


@pytest.mark.parametrize(
    ("first", "second", "may_upload"),
    [(ALICE, BOB, False), (ALICE, ALICE, True), (JOB, JOB, False)],
)
@pytest.mark.promise(name="sign-in")
def test_only_a_persons_own_token_is_renewed_and_only_for_reading(
    server: Server, first: VerifiedIdentity, second: VerifiedIdentity, may_upload: bool
) -> None:
    with pytest.raises(IdentityRefused):
        server.issue(second, may_upload, renew=server.issue(first))


def test_burning_ends_one_token(server: Server) -> None:
    burnt, other = server.issue(JOB), server.issue(JOB)
    asyncio.run(IdentityTokens(server.state).burn(burnt))
    assert (server.projects(burnt), server.projects(other)) == (None, set())


def test_each_holder_has_a_limit_of_valid_tokens(
    server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("dpip.features.identity.server.tokens.MAX_TOKENS", 1)
    server.issue(JOB)
    server.issue(BOB)
    with pytest.raises(IdentityRefused):
        server.issue(JOB)
    later = time.time() + LIFETIME
    monkeypatch.setattr(time, "time", lambda: later)
    server.issue(JOB)


@pytest.mark.promise(name="removals")
def test_each_removal_ends_a_persons_tokens_for_good(server: Server) -> None:
    of_bob = server.issue(BOB)
    for _ in range(2):
        secret = server.issue(ALICE, renew=server.issue(ALICE))
        assert server.projects(secret) is not None
        remove_person(server, "alice@ACME.example", "owner")
        assert server.projects(secret) is None
        assert asyncio.run(IdentityTokens(server.state).names_with_access()) == {BOB.name}
        with pytest.raises(IdentityRefused, match="was removed from"):
            server.issue(ALICE)
        readmit_person(server, ALICE.name, "owner")
        assert server.projects(secret) is None
        with pytest.raises(IdentityRefused, match="has ended"):
            server.issue(ALICE, renew=secret)
    assert server.projects(of_bob) is not None


@pytest.mark.parametrize("new_name", ["other@acme.example", f"chosen{ALICE.suffix}"])
@pytest.mark.promise(name="removals")
def test_a_new_name_does_not_escape_a_removal(server: Server, new_name: str) -> None:
    server.issue(ALICE)
    server.issue(msgspec.structs.replace(ALICE, name=f"first.{new_name}"))
    secret = server.issue(msgspec.structs.replace(ALICE, name=new_name))
    remove_person(server, ALICE.name, "owner")
    assert server.projects(secret) is None


@pytest.mark.promise(name="removals")
def test_the_removal_of_an_address_concerns_its_present_owner(server: Server) -> None:
    server.issue(msgspec.structs.replace(BOB, name=ALICE.name))
    of_bob, of_alice = server.issue(BOB), server.issue(ALICE)
    remove_person(server, ALICE.name.upper(), "owner")
    assert (server.projects(of_alice), server.projects(of_bob)) == (None, set())


def test_a_user_name_is_only_suggested(server: Server) -> None:
    server.issue(msgspec.structs.replace(ALICE, name=f"sam{ALICE.suffix}"))
    with pytest.raises(DpipError) as raised:
        remove_person(server, "sam", "owner")
    assert raised.value.hint == f"did you mean sam{ALICE.suffix}?"


def test_a_subject_means_neither_an_invitation_nor_somebody_who_was_not_removed(
    server: Server,
) -> None:
    server.issue(ALICE)
    PrivatePackages(server.state).add_token(ALICE.subject, [], "")
    assert remove_person(server, ALICE.subject, "owner")["removed"] == []
    namesake = VerifiedIdentity("https://b.example", ALICE.subject, "al@b.example")
    People(server.state).remove(namesake, "owner")
    [readmitted] = readmit_person(server, ALICE.subject, "owner")["readmitted"]
    assert readmitted["name"] == namesake.name


def test_an_ambiguous_name_removes_and_readmits_nobody(server: Server) -> None:
    for person in (ALICE, BOB):
        server.issue(msgspec.structs.replace(person, name="sam@acme.example"))
        server.issue(person)
    with pytest.raises(UsageError, match="several people"):
        remove_person(server, "sam@acme.example", "owner")
    for person in (ALICE, BOB):
        assert not remove_person(server, person.subject, "owner", ISSUER)["is_unknown_subject"]
    with pytest.raises(UsageError, match="several people"):
        readmit_person(server, "sam@acme.example", "owner")


def test_one_address_at_two_providers_is_removed_and_readmitted_together(server: Server) -> None:
    server.issue(ALICE)
    People(server.state).remove(msgspec.structs.replace(ALICE, issuer="https://b.example"), "owner")
    assert len(remove_person(server, ALICE.name, "owner")["removed"]) == 2
    assert len(readmit_person(server, ALICE.name, "owner")["readmitted"]) == 2


@pytest.mark.parametrize(
    ("name", "issuer"), [("nobody", ""), (ALICE.name, ISSUER), ("1", "https://typo.example")]
)
def test_a_removal_that_would_have_no_effect_fails(server: Server, name: str, issuer: str) -> None:
    server.issue(ALICE)
    with pytest.raises(DpipError):
        remove_person(server, name, "owner", issuer)


def test_a_removal_revokes_the_invitations_of_that_name_only(server: Server) -> None:
    packages = PrivatePackages(server.state)
    for name in ("Al", "al/laptop", "alan", "ci/al"):
        packages.add_token(name, [], "")
    remove_person(server, "al", "owner", ISSUER)
    assert len(packages.tokens()) == 4
    remove_person(server, "AL", "owner")
    assert {token.name for token in packages.tokens()} == {"alan", "ci/al"}


def test_only_a_valid_token_of_a_job_has_a_rule(server: Server) -> None:
    tokens, secret = IdentityTokens(server.state), server.issue(JOB)
    assert (tokens.rule_of_job(secret), tokens.rule_of_job(server.issue(BOB))) == ("staff", None)
    remove_trust_rule(server, "staff", "owner")
    assert tokens.rule_of_job(secret) is None


def test_a_rule_is_removed_by_its_own_name(server: Server) -> None:
    with pytest.raises(NoSuchTrustRule):
        remove_trust_rule(server, "other", "owner")


@pytest.mark.parametrize("issuer", [ISSUER, "https://also-trusted.example"])
@pytest.mark.promise(name="trust-rules")
def test_a_rule_holds_for_its_own_issuer_only(
    server: Server, monkeypatch: pytest.MonkeyPatch, issuer: str
) -> None:
    claims = {"iss": issuer, "sub": "1", "aud": "dpip", "groups": "staff"}
    monkeypatch.setattr(IdTokenVerifier, "verify", async_returning(claims))
    with built_node(server.home.root) as node, contextlib.suppress(IdentityRefused):
        asked = request(body=b'{"token": "signed"}')
        asyncio.run(node.features.identity._exchange(asked, may_upload=True))
    assert bool(People(server.state).known()) == (issuer == ISSUER)


@pytest.fixture
def shared(server: Server) -> State:
    """Return the server's state as if it were in PostgreSQL. Its notes stay in SQLite."""

    class SharedState(State):
        def transaction_for_notes(self) -> contextlib.AbstractContextManager[SqlConnection]:
            return self.local_transaction()

    state = server.enter_context(contextlib.closing(SharedState(server.home.root)))
    settings = Settings(home=server.home.root, database_url="postgresql://never-asked")
    state.database = TeamDatabase(settings, server.home, state.local_transaction, for_node=False)
    state.is_in_postgres = True
    return state


def test_a_token_that_is_burnt_on_one_server_ends_on_all(
    server: Server, shared: State, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("dpip.features.identity.server.tokens.LEASE", 0)
    burning, asked, idle = (IdentityTokens(shared) for _ in range(3))
    secret = server.issue(JOB)
    digest = token_digest(secret)

    def accepting() -> list[IdentityTokens]:
        asyncio.run(asked.refresh(digest))
        asyncio.run(idle.maintain())
        return [each for each in (burning, asked, idle) if each.permissions(digest)]

    assert accepting() == [asked, idle]
    with monkeypatch.context() as outage:
        outage.setattr(shared, "transaction_for_notes", raising(DatabaseUnavailable("down")))
        assert accepting() == [asked, idle]
        with pytest.raises(DatabaseUnavailable):
            asyncio.run(burning.refresh(digest))
    asyncio.run(burning.burn(secret))
    assert accepting() == []


def test_burning_returns_only_when_no_server_trusts_its_copy_any_more(
    server: Server, shared: State, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(asyncio, "sleep", async_returning(None))
    with recorded_calls(asyncio, "sleep") as pauses:
        asyncio.run(IdentityTokens(shared).burn("a stranger's guess"))
        assert not pauses
        asyncio.run(IdentityTokens(shared).burn(server.issue(JOB)))
    assert pauses == [(LEASE,)]
