"""Short-lived tokens on two servers."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Iterator

import psycopg
import pytest
from tests.features.identity.company import ALICE, TOOL, Company, may_read, post
from tests.lib.stand_ins import recorded_calls
from tests.servers.postgres import Postgres, dump, restore
from tests.servers.teams import PostgresTeam, download, get, versions

from dpip.features.identity.server.tokens import IdentityTokens
from dpip.simple.upload import token_digest

pytestmark = pytest.mark.process


def count_changes(team: PostgresTeam) -> int:
    with psycopg.connect(team.database_url) as database:
        return len(database.execute("SELECT 1 FROM dpip_changes").fetchall())


@pytest.fixture
def company(team: PostgresTeam) -> Iterator[Company]:
    with Company(team.folder, **team.variables("server")) as running:
        running.trust_jobs()
        running.trust_people()
        yield running


@pytest.mark.promise(name="removals")
def test_a_token_begins_and_ends_at_once_on_every_server(
    team: PostgresTeam, company: Company
) -> None:
    other = team.start("other")
    publish = f"uv publish --publish-url {company.url}/legacy/"
    assert (done := company.shell(publish, **company.on_ci("gitlab"))).returncode == 0, done.stderr
    changes = count_changes(team)
    burnt, of_job = company.mint(), company.mint(environment=None)
    assert download(other, TOOL, burnt) == (200, TOOL.content)
    assert post(company.server, "/_/oidc/burn-token", {"token": burnt})[0] == 202
    assert not may_read(other, burnt)
    assert count_changes(team) == changes

    of_person = company.join()
    company.run("laptop", "private", "yank", "acme-tool==1.0", "--reason", "broken")
    assert b"broken" in get(other, "/simple/acme-tool/", of_person)[1]
    assert may_read(other, of_job)
    company.run("server", "private", "trust", "remove", "ci")
    assert not may_read(other, of_job)
    team.run("other", "team", "remove", ALICE)
    assert not may_read(company.server, of_person)


def test_hundreds_of_made_up_tokens_take_one_query(company: Company) -> None:
    tokens, real = IdentityTokens(company.server.node.stored.state), token_digest(company.mint())
    digests = [*(token_digest(f"made-up-{number}") for number in range(600)), real]

    async def check_all() -> None:
        await asyncio.gather(*map(tokens.refresh, digests))

    with recorded_calls(tokens, "_read") as queries:
        asyncio.run(check_all())
    assert len(queries) == 2
    assert list(filter(tokens.permissions, digests)) == [real]


def test_a_renewal_reaches_every_server(team: PostgresTeam, company: Company) -> None:
    other, secret = team.start("other"), company.join()
    company.let_tokens_expire()
    assert not may_read(other, secret)
    company.server.run_tasks("short-lived tokens")
    assert versions(company.start("laptop"), "lamp")
    assert may_read(other, secret)


@pytest.mark.full
def test_tokens_outlast_an_outage_but_none_is_issued(
    team: PostgresTeam, company: Company, postgres: Postgres
) -> None:
    other, copied = team.start("other"), company.mint()
    other.run_tasks("changes of other servers", "short-lived tokens")
    too_new = company.mint()
    with postgres.stopped():
        assert may_read(other, copied)
        assert not may_read(other, "dpip-revoked")
        assert may_read(company.server, too_new)
        assert get(other, "/private/", too_new)[0] == 503
        assert post(company.server, "/_/oidc/mint-token", {"token": company.job_token()})[0] == 503
    assert may_read(other, too_new)


@pytest.mark.full
def test_an_earlier_dump_lists_the_lost_removals(team: PostgresTeam, company: Company) -> None:
    company.join()
    earlier = dump(team.database_url, team.folder / "team.dump")
    company.run("server", "team", "remove", ALICE)
    company.run("server", "private", "trust", "remove", "ci")
    company.server.stop()
    restore(team.database_url, earlier, "--clean")
    team.start("new")
    lost = team.run("new", "team")
    assert "still missing: revoking the trust rule ci" in lost
    assert f"still missing: revoking the access of {ALICE}" in lost


@pytest.mark.full
def test_a_callback_port_reaches_every_server(team: PostgresTeam) -> None:
    other = team.start("two")
    add = ("private", "trust", "add", "--issuer=http://127.0.0.1:9", "--client-id=dpip")
    team.run("one", *add, "earlier", "--claim=roles=a")
    assert get(other, "/_/oidc/providers")[0] == 200
    team.run("one", *add, "later", "--claim=roles=b", "--callback-port=4750")
    [provider] = json.loads(get(other, "/_/oidc/providers")[1])["providers"]
    assert provider["callback_port"] == 4750
