"""While its server answers, a member asks upstream for nothing. If not, errors name the server."""

from __future__ import annotations

import json

from tests.features.team.office import BAD, GOOD, JSON, Member, Office, in_office
from tests.lib.wheels import Archive, wheel

from dpip.simple.routing import PRIVATE

PIP = {"user-agent": 'pip/25.3 {"installer":{"name":"pip"}}', **JSON}
PROVENANCE = b'{"version": 1, "attestation_bundles": []}'


def link(archive: Archive, folder: str = "files") -> str:
    return f"/{folder}/{archive.sha256}/{archive.filename}"


async def with_full_server(office: Office) -> Member:
    """Return a member whose server has all of demo, so that any request to the index is hers."""
    office.index.provenance[GOOD.filename] = PROVENANCE
    bob = await office.member("bob")
    await bob.versions("demo")
    for path in (link(GOOD), link(BAD), link(GOOD, "integrity")):
        assert (await bob.get(path))[0] == 200
    alice = await office.member()
    assert await alice.versions("demo") == ["1.0", "1.1"]
    office.index.requests.clear()
    return alice


@in_office()
async def test_metadata_and_provenance_come_from_the_server(office: Office) -> None:
    alice = await with_full_server(office)
    assert await alice.get(f"{link(GOOD)}.metadata") == (200, GOOD.metadata)
    assert await alice.get(link(GOOD, "integrity")) == (200, PROVENANCE)
    assert not alice.node.stored.catalog.is_stored(GOOD.sha256)
    assert office.index.requests == []


@in_office()
async def test_metadata_comes_from_the_server_before_any_page_after_a_restart(
    office: Office,
) -> None:
    await with_full_server(office)
    restarted = await office.member()
    assert await restarted.get(f"{link(GOOD)}.metadata") == (200, GOOD.metadata)
    assert office.index.requests == []


@in_office()
async def test_without_a_hash_or_https_the_wheel_gives_the_metadata(office: Office) -> None:
    office.index.switches.metadata = False
    alice = await with_full_server(office)
    assert await alice.get(f"{link(GOOD)}.metadata") == (200, GOOD.metadata)
    async with office.session.get(alice.url + link(BAD), headers={"range": "bytes=0-9"}) as part:
        assert await part.read() == BAD.content[:10]
    assert not [scope for scope in office.seen if b"range" in dict(scope["headers"])]
    assert office.index.requests == []


@in_office()
async def test_altered_metadata_and_an_outage_lead_to_upstream(office: Office) -> None:
    alice = await with_full_server(office)

    async def altering(scope, receive, send):
        if not scope["path"].endswith(".metadata"):
            return await office.server.application(scope, receive, send)
        await send({"type": "http.response.start", "status": 200, "headers": []})
        return await send({"type": "http.response.body", "body": b"Name: demo\n"})

    office.front = altering
    assert await alice.get(f"{link(GOOD)}.metadata") == (200, GOOD.metadata)
    office.go_away()
    assert await alice.get(f"{link(BAD)}.metadata") == (200, BAD.metadata)
    assert office.index.count("/packages/") == 2


@in_office()
async def test_only_the_server_asks_for_a_name_that_upstream_lacks(office: Office) -> None:
    for number, name in enumerate(("alice", "bob"), 1):
        member = await office.member(name)
        assert (await member.get("/simple/typo/"))[0] == 404
        assert office.index.count("/simple/typo/") == number


@in_office()
async def test_an_outage_at_the_server_is_not_taken_for_a_missing_project(office: Office) -> None:
    alice = await office.member()
    assert (await alice.get("/simple/typo/"))[0] == 404
    office.index.switches.status = 503
    bob = await office.member("bob")
    for name in ("typo", "demo"):
        assert (await bob.get(f"/simple/{name}/"))[0] >= 500


@in_office()
async def test_errors_name_a_server_that_is_down(office: Office) -> None:
    office.route("acme-*", PRIVATE)
    alice = await office.member()
    assert await alice.problem() is None
    office.go_away()
    office.index.stop()
    assert await alice.problem() == "team-unreachable"
    for path in (
        link(wheel("acme-tool", "1.0")),
        "/simple/acme-tool/",
        "/simple/demo/",
        link(GOOD),
    ):
        status, body = await alice.get(path)
        assert status in {503, 504}
        assert "team server" in json.loads(body)["message"]
        assert "disk" not in json.loads(body)["hint"]
        async with office.session.get(alice.url + path, headers=PIP) as response:
            is_page = path.endswith("/")
            assert ("team server" in response.headers["content-type"]) == is_page
            assert (response.status == 200) == is_page
