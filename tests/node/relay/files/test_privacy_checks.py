"""Each check of privacy around the decision about a file, on its own.

Most of them stand behind another check, so a whole install would not show that one is gone.
`test_file_decision.py` does the same for the decision itself.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Any
from unittest import mock

import pytest
from tests.features.private.in_office import PATCH, change, upload
from tests.features.team.listed_hosts import CPU, ask, file_at, listed_index, pin
from tests.features.team.office import BAD, GOOD, Office, in_office
from tests.lib.stand_ins import async_returning, raising, recorded_calls, returning
from tests.lib.wheels import wheel
from tests.node.relay.as_proxy import relay, request_for

from dpip.base.http.connection_settings import ConnectionSettings
from dpip.base.http.credentials import basic
from dpip.base.http.public_hosts import PublicHosts
from dpip.base.http.urls import location_of
from dpip.cache.files.sources import BucketSource, FileRequest
from dpip.cache.pages.clients import IndexRefusal
from dpip.features.guard.rules import Action
from dpip.features.peers.transfer.follow import Follower
from dpip.ipfs.blockstore import MemoryBlockstore
from dpip.node.access.policy import View
from dpip.node.relay import public_indexes
from dpip.node.relay.assembly import build_own_index
from dpip.node.relay.files.file_claims import ClaimDecision
from dpip.node.relay.files.lookups import FileLookups
from dpip.node.relay.files.model import (
    FileQuery,
    FileState,
    LastDownload,
    Listing,
    Lookup,
    RequestKind,
)
from dpip.node.relay.relay import Relay
from dpip.simple.page import PageResponse
from dpip.simple.repository import FileNotFound
from dpip.store.bucket import BucketArchives
from dpip.store.catalog.file_records import OWN_INDEX, UNVERIFIED
from dpip.store.catalog.url_contents import record_at

COMPANY = "https://company.example/simple/"
DIGEST_PATH = f"packages/00/00/{'0' * 60}/{GOOD.filename}"
AT_COMPANY = f"https://company.example/{DIGEST_PATH}"
PASSWORD = basic("me", "secret")


def relay_of(office: Office) -> Relay:
    return office.server._http.relay


def lookups_of(office: Office) -> FileLookups:
    return relay_of(office).files.lookups


async def look_up(
    office: Office, lookup: Lookup, way: RequestKind, url: str, **known: Any
) -> FileState:
    await office.server.core.defaults.load()
    lookups = lookups_of(office)
    request = request_for(url)
    return await lookups.look_up(lookup, request, lookups.query(request, way), FileState(**known))


async def store_upstreams_file(office: Office) -> str:
    """Have the node store a file of upstream with its page, and return the file's URL."""
    url = file_at(office.index, GOOD)
    assert await ask(office, url) == GOOD.content
    await office.server.core.pages.writes.finish_all()
    return url


@in_office()
async def test_the_decision_is_told_the_facts_of_a_request(office: Office) -> None:
    def query(url: str, credentials: str = "", **context: Any) -> FileQuery:
        return lookups_of(office).query(request_for(url, credentials, **context), RequestKind.INDEX)

    defaults = office.server.core.defaults
    await defaults.load()
    assert defaults.public
    at_pypi = query(f"https://{defaults.public.files}/{DIGEST_PATH}")
    assert at_pypi.is_at_pypi
    assert at_pypi.is_at_default_host
    assert at_pypi.is_replaced
    assert not at_pypi.has_pypi_upstream
    assert at_pypi.digest_key
    assert not query(AT_COMPANY).digest_key

    at_upstream = file_at(office.index)
    assert query(at_upstream).has_nodes_credentials
    assert not query(at_upstream, PASSWORD).has_nodes_credentials
    assert not query(AT_COMPANY).has_nodes_credentials

    upstream = (office.index.url,)
    assert query(AT_COMPANY, indexes=(COMPANY,), explicit=(COMPANY,)).has_explicit_index
    assert not query(at_upstream, indexes=upstream, explicit=upstream).has_explicit_index
    pypi = (defaults.roots[-1],)
    assert not query(at_pypi.url, indexes=pypi, explicit=pypi).has_explicit_index
    assert query(AT_COMPANY, is_direct=True).is_requirement
    assert query(AT_COMPANY, is_own_command=True).is_own_command
    office.route("demo", COMPANY)
    assert query(AT_COMPANY).route == COMPANY
    office.server.index.upstream.sharing.note_credentials()
    assert query(AT_COMPANY).is_restricted


@in_office()
async def test_a_closed_index_is_asked_about_public_names_only(office: Office) -> None:
    index = office.server.index
    with (
        mock.patch.object(index, "may_ask", async_returning(False)),
        recorded_calls(index, "may_ask") as asked,
    ):
        assert (await look_up(office, Lookup.NAME, RequestKind.MEMBER, AT_COMPANY)).is_closed
        office.route("demo", "private")
        await look_up(office, Lookup.NAME, RequestKind.MEMBER, AT_COMPANY)
    assert len(asked) == 1


@in_office()
async def test_a_private_copy_is_recognized_wherever_its_hash_is_from(office: Office) -> None:
    async def is_private(**known: Any) -> bool:
        state = await look_up(office, Lookup.BLOCK, RequestKind.LISTED_HOST, AT_COMPANY, **known)
        return state.is_stored_file_private

    await store_upstreams_file(office)
    last = LastDownload(sha256=GOOD.sha256)
    assert not await is_private(last_download=last)
    office.server.index.upstream.sharing.note_credentials()
    assert await is_private(last_download=last)

    await office.server.index.private_files.mark([CPU.sha256])
    file = record_at(AT_COMPANY, "lamp", CPU.filename, CPU.sha256)
    assert await is_private(listing=Listing(file=file, trust=ClaimDecision.USE))
    assert await is_private(stored_sha256=CPU.sha256)


@in_office()
async def test_upstreams_page_is_neither_used_nor_fetched_for_a_private_name(
    office: Office,
) -> None:
    url = await store_upstreams_file(office)
    assert (await look_up(office, Lookup.PAGE, RequestKind.INDEX, url)).listing
    office.route("demo", "private")
    assert not (await look_up(office, Lookup.PAGE, RequestKind.INDEX, url)).listing
    assert not await lookups_of(office).tool_listings.addresses(request_for(url))


@in_office()
async def test_only_the_nearest_index_on_a_host_hears_of_a_file(office: Office) -> None:
    await office.server.core.defaults.load()
    indexes = (f"{COMPANY}ours/", f"{COMPANY}theirs/")
    request = request_for(indexes[0] + GOOD.filename, indexes=indexes)
    [page] = await lookups_of(office).tool_listings.addresses(request)
    assert page.root == indexes[0]


@in_office()
async def test_a_secret_url_is_not_noted_as_a_deleted_public_file(office: Office) -> None:
    await office.server.core.defaults.load()
    lookups = lookups_of(office)
    noted: list[bool] = []

    async def note(*_: object, may_share: bool) -> None:
        noted.append(may_share)

    with mock.patch.object(lookups.tool_listings.pages, "note_unlisted", note):
        for suffix in ("", "?token=secret"):
            request = request_for(file_at(office.index) + suffix, PASSWORD, sha256=CPU.sha256)
            await lookups.tool_listings.note_unlisted(
                request, lookups.query(request, RequestKind.INDEX)
            )
    assert noted == [False]


@in_office()
async def test_what_the_owner_got_with_credentials_is_not_searched_for_others(
    office: Office,
) -> None:
    index = listed_index(office)
    url = file_at(index)
    for each in (f"{index.url}lamp/", url):
        assert await relay(office.server, office.url, each, index=index.url, credentials=PASSWORD)
    index.switches.credentials = ("me", "secret")
    assert not (await look_up(office, Lookup.PAGE, RequestKind.LISTED_HOST, url)).listing
    with recorded_calls(lookups_of(office).direct_urls, "usable_copy") as searches:
        await look_up(office, Lookup.LAST_DOWNLOAD, RequestKind.LISTED_HOST, url)
    assert not searches


@in_office()
async def test_a_page_counts_for_others_as_far_as_its_index_is_listed(office: Office) -> None:
    index = listed_index(office)
    url = file_at(index)

    async def trust(listed_path: str) -> ClaimDecision | None:
        office.server.core.defaults.public_hosts = PublicHosts([index.origin + listed_path])
        listing = (await look_up(office, Lookup.PAGE, RequestKind.LISTED_HOST, url)).listing
        return listing.trust if listing else None

    assert await trust("") is ClaimDecision.USE
    assert await trust("/*") is ClaimDecision.CONFIRM
    assert await trust("/packages/*") is None

    assert await trust("")
    assert await ask(office, url) == CPU.content
    index.projects["lamp"] = [wheel("lamp", "0.9")]
    assert isinstance(await ask(office, f"{index.url}lamp/"), bytes)
    assert not await trust("")
    pin(office, CPU)
    assert await trust("")
    assert not await trust("/packages/*")


@in_office()
async def test_others_do_not_connect_with_the_owners_certificate(office: Office) -> None:
    owners = ConnectionSettings(client_certificate="owner.pem", trusted_hosts=("127.0.0.1",))
    connections = relay_of(office).connections
    with (
        mock.patch.object(public_indexes, "connection_settings", returning(owners)),
        recorded_calls(connections, "client") as calls,
    ):
        assert await ask(office, file_at(listed_index(office))) == CPU.content
    assert calls[-1][0].context.connection == ConnectionSettings()


@in_office()
async def test_a_web_page_gets_nothing_in_the_place_of_a_host(office: Office) -> None:
    for url in (file_at(listed_index(office)), await store_upstreams_file(office)):
        assert await ask(office, url, origin="https://site.example") == 404


@in_office()
async def test_upstreams_file_is_not_found_once_its_name_is_private(office: Office) -> None:
    url = await store_upstreams_file(office)
    office.route("demo", "private")
    token = f"Bearer {(await office.invite()).token}"
    assert await ask(office, url) == await ask(office, url, authorization=token) == 404
    await upload(office, PATCH)
    own = relay_of(office).own_index
    with pytest.raises(FileNotFound):
        await own.key_of(own.request(request_for(url).http, location_of(url)))


@in_office()
async def test_each_source_refuses_a_file_that_is_not_public(office: Office) -> None:
    member = await office.member()
    assert await member.problem() is None
    node = member.node

    def who_is_asked(request: FileRequest) -> list[str]:
        assert node.features.team.index
        bucket = BucketArchives(office.folder, "s3://never-asked")
        readers = {
            "bucket": BucketSource(bucket, node.index.is_private).open(request),
            "peers": isinstance(node.features.peers.sources.exchange.open(request), Follower),
            "team": node.features.team.index.open(request),
        }
        return [name for name, reader in readers.items() if reader]

    record = record_at(AT_COMPANY, "lamp", CPU.filename, CPU.sha256)
    request = FileRequest(record=record, path=office.folder / "part", max_size=2**20)
    assert who_is_asked(request) == ["bucket", "peers", "team"]
    assert not who_is_asked(replace(request, shareable=False))
    office.route("lamp", "private", node)
    assert not who_is_asked(request)


@in_office()
async def test_peers_learn_nothing_of_a_host_that_is_no_longer_listed(office: Office) -> None:
    index = listed_index(office)
    access = office.server.features.peers.sources.access
    assert await ask(office, file_at(index)) == CPU.content
    assert await access.shares_file(CPU.sha256, CPU.filename)
    assert await access.name_on(index.url, CPU.sha256) == CPU.filename
    office.server.core.defaults.public_hosts = PublicHosts([])
    assert not await access.shares_file(CPU.sha256, CPU.filename)
    assert not await access.name_on(index.url, CPU.sha256)


@in_office()
async def test_the_hash_of_a_private_file_tells_peers_nothing(office: Office) -> None:
    await store_upstreams_file(office)
    assert await ask(office, file_at(office.index, BAD)) == BAD.content
    access = office.server.features.peers.sources.access
    assert await access.name_on(OWN_INDEX, GOOD.sha256) == GOOD.filename
    assert BAD.sha256 in await access.siblings(GOOD.sha256[:16], lambda _: True)
    office.server.index.private_files.owner_files.add(GOOD.sha256)
    assert not await access.name_on(OWN_INDEX, GOOD.sha256)
    assert not await access.siblings(GOOD.sha256[:16], lambda _: True)
    office.route("lamp", "private")
    assert not access.is_public(record_at(AT_COMPANY, "lamp", CPU.filename, CPU.sha256))


@in_office()
async def test_the_team_does_not_hear_of_a_file_that_has_credentials(office: Office) -> None:
    url = file_at(listed_index(office))
    member = await office.member()
    assert await member.problem() is None
    assert await relay(member.node, member.url, url, sha256=CPU.sha256, credentials=PASSWORD)
    assert not any("lamp" in scope["path"] for scope in office.seen)


@in_office()
async def test_a_stored_copy_does_not_hide_that_credentials_are_refused(office: Office) -> None:
    index = listed_index(office)
    index.switches.hashes = False
    for url in (f"{index.url}lamp/", file_at(index)):
        assert await relay(office.server, office.url, url, index=index.url, credentials=PASSWORD)
    index.switches.credentials = ("me", "secret")
    assert not await relay(office.server, office.url, file_at(index), index=index.url)


@in_office()
async def test_the_own_index_finds_no_upload_for_a_stranger(office: Office) -> None:
    await change(office, "extend_project")
    await upload(office, PATCH)
    view = View(is_reader=False, pages=office.server.core.pages, blocks=MemoryBlockstore())
    for_readers = relay_of(office).own_index
    for_strangers = build_own_index(office.server.core, view, for_readers.serve_file)
    asked = request_for(f"{office.index.origin}/files/{PATCH.sha256}/{PATCH.filename}")
    assert await for_readers.key_of(for_readers.request(asked.http, asked.location)) == PATCH.sha256
    with pytest.raises(FileNotFound):
        await for_strangers.key_of(for_strangers.request(asked.http, asked.location))
    assert await for_readers._metadata(PATCH.sha256, PATCH.filename)
    with pytest.raises(FileNotFound):
        await for_strangers._metadata(PATCH.sha256, PATCH.filename)

    await office.rule(Action.BLOCK, "demo==1.0+acme1")
    asked = request_for(f"{office.index.origin}/demo-1.0+acme1-0withheld-py3-none-any.whl.metadata")
    assert (await for_readers.answer(asked.http, asked.location)).status_code == 200
    with pytest.raises(FileNotFound):
        await for_strangers.answer(asked.http, asked.location)

    office.route("lamp", "private")
    await upload(office, CPU)
    asked = request_for(file_at(office.index))
    assert await for_readers.key_of(for_readers.request(asked.http, asked.location)) == CPU.sha256
    with pytest.raises(FileNotFound):
        await for_strangers.key_of(for_strangers.request(asked.http, asked.location))


@in_office()
async def test_a_private_page_is_kept_out_of_caches(office: Office) -> None:
    office.route("lamp", "private")
    await upload(office, CPU)
    headers = {"authorization": f"Bearer {(await office.invite()).token}"}
    headers["user-agent"] = 'uv/0.13.15 {"subcommand":["pip","install"]}'
    url = f"{office.url}/upstream/{location_of(office.index.url)}lamp/"
    async with office.session.get(url, headers=headers) as response:
        assert response.status == 200
        assert "no-store" in response.headers["cache-control"]


@in_office()
async def test_a_claim_is_judged_with_its_certificate_and_the_credentials(office: Office) -> None:
    await office.server.core.defaults.load()
    lookups = lookups_of(office)
    request = request_for(AT_COMPANY, PASSWORD)
    file = record_at(AT_COMPANY, "demo", GOOD.filename, GOOD.sha256, COMPANY + UNVERIFIED)
    assert not lookups.tool_listings._claim(file).was_tls_verified
    query = lookups.query(request, RequestKind.INDEX)
    assert lookups.tool_listings._wanted(request, query).has_credentials


@in_office()
async def test_a_redirect_that_came_with_credentials_is_not_relayed(office: Office) -> None:
    url = f"{listed_index(office).url}lamp/"
    target = {"location": f"{office.index.url}demo/"}
    stored = PageResponse(url, 302, target, b"", has_credentials=True)
    refusal = IndexRefusal("lamp", stored)
    with mock.patch.object(relay_of(office).pages, "filtered", raising(refusal)):
        assert await ask(office, url) == 504
