"""A server downloads the files of listed hosts once: for members, and for tools without dpip."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import subprocess
import sys
import threading
import tomllib
from pathlib import Path
from unittest import mock
from urllib.parse import urljoin

import aiohttp
import pytest
from tests.features.team.listed_hosts import CPU, CUDA, ask, file_at, listed_index, pin
from tests.features.team.office import GOOD, Office, dpip, in_office
from tests.lib import programs
from tests.lib.fixture_index import FixtureIndex, IndexHandler
from tests.lib.waiting import until_async
from tests.lib.wheels import Archive, wheel
from tests.node.relay.as_proxy import relay

from dpip.base.http.credentials import basic
from dpip.base.http.public_hosts import PublicHosts
from dpip.base.http.urls import location_of
from dpip.cache.files.downloads import MAX_ATTEMPTS
from dpip.client.setup.setup import uv_values
from dpip.features.guard.rules import Action
from dpip.ipc.relay_protocol import INDEX_AUTHORIZATION
from dpip.node.relay import public_indexes
from dpip.store.catalog.tombstones import YANK_REASON

SECRET = wheel("acme", "1.0")


def downloads(index: FixtureIndex) -> int:
    whole = (seen for seen in index.requests if "range" not in seen.headers)
    return sum(seen.path.endswith(".whl") for seen in whole)


async def store_secret(office: Office) -> None:
    """Have the team server store the file of a private name."""
    company = office.enter_context(FixtureIndex())
    company.add("acme", SECRET)
    office.route("acme", company.url)
    bob = await office.member("bob")
    assert await bob.versions("acme") == ["1.0"]
    assert await bob.download(SECRET) == (200, SECRET.content)


@in_office()
async def test_members_take_one_copy_of_a_file_of_the_teams_list(office: Office) -> None:
    index = listed_index(office)
    for name in ("alice", "bob"):
        member = await office.member(name)
        assert (
            await relay(member.node, member.url, file_at(index), sha256=CPU.sha256) == CPU.content
        )
    assert downloads(index) == 1
    assert office.server.stored.catalog.is_stored(CPU.sha256)


@in_office()
async def test_a_local_version_is_downloaded_once_however_its_url_is_quoted(office: Office) -> None:
    """PyTorch's index links to `1.0+cpu` as `1.0%2Bcpu`."""
    archive = wheel("lamp", "1.0+cpu")
    index = listed_index(office, archive)
    page = await ask(office, f"{index.url}lamp/")
    assert isinstance(page, bytes)
    assert b"%2Bcpu" in page
    for plus in ("%2B", "+", "%2b"):
        url = file_at(index, archive).replace("+", plus)
        assert await ask(office, f"{url}.metadata") == archive.metadata
        assert await ask(office, url) == archive.content
    assert downloads(index) == 1


@in_office()
async def test_the_port_of_a_listed_host_may_be_quoted_as_pip_does(office: Office) -> None:
    url = "%3A".join(file_at(listed_index(office)).rsplit(":", 1))
    assert await ask(office, f"{url}.metadata") == CPU.metadata
    assert await ask(office, url) == CPU.content


@in_office()
async def test_the_teams_list_is_announced_and_ends_with_leave(office: Office) -> None:
    index, invitation = listed_index(office), (await office.invite()).text
    code, said = await dpip(office, "alice", "join", invitation, "--no-setup")
    assert code == 0
    assert f"public:  {index.origin} " in said
    assert office.node("alice", team=invitation).core.defaults.is_public_url(file_at(index))
    assert (await dpip(office, "alice", "leave"))[0] == 0
    assert not office.node("alice").core.defaults.is_public_url(file_at(index))


@pytest.mark.promise(name="private-files")
@in_office()
async def test_a_lock_file_cannot_make_a_private_file_public(office: Office) -> None:
    index = listed_index(office)
    await store_secret(office)
    alice = await office.member()
    assert not await relay(alice.node, alice.url, file_at(index), sha256=SECRET.sha256)
    assert not alice.node.stored.catalog.is_stored(SECRET.sha256)
    assert await ask(office, f"{file_at(index)}?sha256={SECRET.sha256}") != SECRET.content


@pytest.mark.promise(name="private-files")
@in_office()
async def test_a_public_page_cannot_make_a_private_file_public(office: Office) -> None:
    await store_secret(office)
    claim = Archive(CPU.filename, SECRET.content)
    office.index.add("lamp", claim)
    office.index.switches.wrong_bytes = True
    alice = await office.member()
    assert await alice.versions("lamp") == ["1.0"]
    with contextlib.suppress(aiohttp.ClientPayloadError):
        assert (await alice.download(claim))[1] != SECRET.content
    assert not alice.node.stored.catalog.is_stored(SECRET.sha256)


@pytest.mark.promise(name="internal-addresses")
@in_office()
async def test_a_server_is_no_open_proxy(office: Office) -> None:
    listed, internal = listed_index(office), office.enter_context(FixtureIndex())
    internal.add("lamp", CPU)
    assert await ask(office, f"{office.index.url}demo/") != 404
    for url in (
        f"{internal.url}lamp/",
        # Upstream has this project, but must not answer for another index.
        f"{internal.url}demo/",
        f"{internal.origin}/pypi/demo/json",
        f"{internal.origin}/files/{GOOD.filename}",
        file_at(internal),
        f"{file_at(internal)}?sha256={CPU.sha256}",
    ):
        assert await ask(office, url) == 404
    assert isinstance(await ask(office, f"{listed.origin}/admin/keys.txt"), int)
    assert not internal.requests
    assert not listed.requests

    secrets = {"cookie": "a=b", INDEX_AUTHORIZATION: basic("me", "secret")}
    assert await ask(office, file_at(listed), **secrets) == CPU.content
    assert not any(seen.headers.keys() & {"cookie", "authorization"} for seen in listed.requests)


@in_office()
async def test_no_redirect_to_an_unlisted_host_leads_past_the_rules(office: Office) -> None:
    class Moved(FixtureIndex):
        def handler(self) -> type[IndexHandler]:
            class Handler(IndexHandler):
                def _page(self, name: str) -> None:
                    self.send(302, "text/plain", b"", {"Location": f"http://127.0.0.1:9/{name}/"})

            return Handler

    listed = office.enter_context(Moved())
    office.server.core.defaults.public_hosts = PublicHosts([listed.origin])
    await office.rule(Action.BLOCK, "lamp==1.0")
    assert await ask(office, f"{listed.url}lamp/") == 502


@pytest.mark.promise(name="availability")
@in_office()
async def test_made_up_indexes_leave_room_for_real_ones(office: Office) -> None:
    first, second = listed_index(office), listed_index(office)
    defaults = office.server.core.defaults
    # With a path, an entry names no index, and those are exempt from the limit.
    defaults.public_hosts = PublicHosts([f"{each.origin}/simple" for each in (first, second)])
    with mock.patch.object(public_indexes, "MAX_INDEXES", 1):
        for number in range(3):
            assert await ask(office, f"{first.origin}/simple/{number}/simple/lamp/") == 404
        assert isinstance(await ask(office, f"{first.url}lamp/"), bytes)
        assert await ask(office, f"{second.url}lamp/") == 504


@pytest.mark.promise(name="availability")
@in_office()
async def test_made_up_hashes_do_not_repeat_a_download(office: Office) -> None:
    index = listed_index(office)
    urls = [f"{file_at(index)}?sha256={number:064x}" for number in range(20)]
    # The back-off is longer after each failure. This clock keeps it from ending.
    with mock.patch.object(office.server.core.downloader, "_now", lambda: 1.0):
        answers = await asyncio.gather(*(ask(office, url) for url in urls[:10]))
        answers += [await ask(office, url) for url in urls[10:]]
        assert all(isinstance(answer, int) for answer in answers)
        assert downloads(index) == MAX_ATTEMPTS + 1
        assert await ask(office, f"{file_at(index)}?sha256={CPU.sha256}") == CPU.content


@pytest.mark.promise(name="availability")
@in_office()
async def test_a_made_up_hash_keeps_no_file_from_others(office: Office) -> None:
    index = listed_index(office)
    assert isinstance(await ask(office, f"{index.url}lamp/"), bytes)
    running, index.switches.gate = office.server.core.downloader._running, threading.Event()
    office.callback(index.switches.gate.set)
    stranger = asyncio.create_task(ask(office, f"{file_at(index)}?sha256={'0' * 64}"))
    await until_async(lambda: len(running) == 1)
    member = asyncio.create_task(ask(office, f"{file_at(index)}?sha256={CPU.sha256}"))
    await until_async(lambda: len(running) == 2 or member.done())
    index.switches.gate.set()
    assert await member == CPU.content
    assert isinstance(await stranger, int)


@in_office()
async def test_a_member_does_not_wait_behind_a_made_up_hash(office: Office) -> None:
    index, token = listed_index(office), (await office.invite()).token
    index.switches.gate = threading.Event()
    office.callback(index.switches.gate.set)
    stranger = asyncio.create_task(ask(office, f"{file_at(index)}?sha256={'0' * 64}"))
    await until_async(lambda: downloads(index) == 1)
    url = f"{file_at(index)}?sha256={CPU.sha256}"
    member = asyncio.create_task(ask(office, url, authorization=f"Bearer {token}"))
    await until_async(lambda: downloads(index) == 2)
    index.switches.gate.set()
    assert await member == CPU.content
    await stranger


@in_office()
async def test_builds_with_one_file_name_are_relayed_side_by_side(office: Office) -> None:
    builds = {archive: listed_index(office, archive) for archive in (CPU, CUDA)}
    for archive, index in [*builds.items()] * 2:
        page = await ask(office, f"{index.url}lamp/")
        assert isinstance(page, bytes)
        [file] = json.loads(page)["files"]
        link = urljoin(f"{office.url}/upstream/{location_of(index.url)}lamp/", file["url"])
        assert link == f"{office.url}/upstream/{location_of(file_at(index))}"
        assert await ask(office, f"{file_at(index)}.metadata") == archive.metadata
        assert await ask(office, file_at(index)) == archive.content
        assert downloads(index) == 1


@in_office()
async def test_a_file_without_a_hash_comes_from_its_host(office: Office) -> None:
    index = listed_index(office)
    index.switches.hashes = False
    assert await ask(office, file_at(index)) == CPU.content
    index.projects["lamp"] = [CUDA]
    assert await ask(office, file_at(index)) == CUDA.content


@in_office()
async def test_a_pinned_file_of_a_listed_index_outlasts_its_project(office: Office) -> None:
    index = listed_index(office)
    assert await ask(office, file_at(index)) == CPU.content
    index.projects.clear()
    assert await ask(office, f"{index.url}lamp/") == await ask(office, file_at(index)) == 404
    pin(office, CPU)
    page = await ask(office, f"{index.url}lamp/")
    assert isinstance(page, bytes)
    assert [file["yanked"] for file in json.loads(page)["files"]] == [YANK_REASON]
    assert await ask(office, file_at(index)) == CPU.content


@in_office()
async def test_a_pinned_file_that_has_needed_credentials_is_not_listed(office: Office) -> None:
    index = listed_index(office)
    for url in (f"{index.url}lamp/", file_at(index)):
        assert await relay(
            office.server, office.url, url, index=index.url, credentials=basic("me", "x")
        )
    pin(office, CPU)
    index.projects["lamp"] = [wheel("lamp", "0.9")]
    page = await ask(office, f"{index.url}lamp/")
    assert isinstance(page, bytes)
    assert CPU.filename.encode() not in page
    assert await ask(office, file_at(index)) == 404


@in_office()
async def test_blocks_hold_for_a_listed_index(office: Office) -> None:
    index = listed_index(office)
    index.add("lamp", wheel("lamp", "0.9"))
    await office.rule(Action.BLOCK, "lamp==1.0")
    page = await ask(office, f"{index.url}lamp/")
    assert isinstance(page, bytes)
    assert [file["filename"] for file in json.loads(page)["files"]] == ["lamp-0.9-py3-none-any.whl"]
    assert await ask(office, file_at(index)) == 403
    assert await ask(office, f"{file_at(index)}?sha256={CPU.sha256}") == 403


@pytest.mark.promise(name="private-names")
@in_office()
async def test_private_names_are_not_asked_of_a_listed_host(office: Office) -> None:
    index = listed_index(office)
    office.route("lamp", "private")
    token = {"authorization": f"Bearer {(await office.invite()).token}"}
    for url in (f"{index.url}lamp/", file_at(index), f"{file_at(index)}?sha256={CPU.sha256}"):
        assert await ask(office, url) == await ask(office, url, **token) == 404
    # The host is asked for a random name instead, so that its answer is that for an unknown one.
    assert not any("lamp" in f"{seen.path} {seen.headers}".lower() for seen in index.requests)

    office.route("lamp", index.url)
    assert await ask(office, f"{index.url}lamp/") == 404
    assert isinstance(await ask(office, f"{index.url}lamp/", **token), bytes)
    assert await ask(office, file_at(index), **token) == CPU.content


@pytest.mark.promise(name="confidential-indexes")
@in_office()
async def test_what_the_owner_got_with_credentials_is_not_relayed(office: Office) -> None:
    index, credentials = listed_index(office), basic("me", "secret")
    page = f"{index.url}lamp/"
    index.switches.credentials = ("me", "secret")
    for url in (page, file_at(index)):
        assert await relay(
            office.server,
            office.url,
            url,
            index=page.removesuffix("lamp/"),
            credentials=credentials,
        )
    for index.switches.status in (None, 503):
        for url in (page, file_at(index), f"{file_at(index)}?sha256={CPU.sha256}"):
            assert isinstance(await ask(office, url), int)


@pytest.mark.process
@in_office()
async def test_plain_uv_uses_the_server_and_locks_the_original_urls(office: Office) -> None:
    index, folder = listed_index(office), office.folder
    (settings := folder / "config" / "uv").mkdir(parents=True)
    for name in ("uv.toml", "uv.sh"):
        async with office.session.get(f"{office.url}/{name}") as response:
            (settings / name).write_bytes(await response.read())
    (folder / "pyproject.toml").write_text(
        '[project]\nname = "app"\nversion = "1"\ndependencies = ["lamp"]\n'
        '[tool.uv.sources]\nlamp = { index = "second" }\n'
        f'[[tool.uv.index]]\nname = "second"\nurl = "{index.url.rstrip("/")}"\nexplicit = true\n'
    )

    def uv(config: Path, *argv: str) -> None:
        variables = {"XDG_CONFIG_HOME": str(config), "UV_PYTHON": sys.executable}
        command = [str(programs.require("uv")), "--no-cache", *argv]
        if config.exists():
            command = ["sh", "-c", '. "$0"; "$@"', str(settings / "uv.sh"), *command]
        subprocess.run(command, cwd=folder, env=os.environ | variables, check=True)

    await asyncio.to_thread(uv, folder / "nothing", "lock")
    direct = (lock := folder / "uv.lock").read_text()
    assert tomllib.loads(direct)["package"][1]["wheels"][0]["url"] == file_at(index)
    await asyncio.to_thread(uv, settings.parent, "sync", "--locked")
    assert office.server.stored.catalog.is_stored(CPU.sha256)
    lock.unlink()
    await asyncio.to_thread(uv, settings.parent, "lock")
    assert lock.read_text() == direct


@pytest.mark.process
@in_office()
async def test_uv_cannot_use_a_node_for_an_index_with_two_hosts_of_files(office: Office) -> None:
    """That is why the default settings do not name PyTorch's. If this fails, they can."""
    index, folder = listed_index(office), office.folder
    (folder / "pyproject.toml").write_text(
        f'[project]\nname = "app"\nversion = "1"\ndependencies = ["lamp"]\n'
        f'[[tool.uv.index]]\nname = "second"\nurl = "{index.url}"\n'
    )

    def uv(*argv: str) -> subprocess.CompletedProcess[str]:
        command = [str(programs.require("uv")), "--no-cache", *argv]
        variables = {"XDG_CONFIG_HOME": str(folder / "config"), "UV_PYTHON": sys.executable}
        environ = os.environ | variables
        return subprocess.run(
            command, cwd=folder, env=environ, capture_output=True, text=True, check=False
        )

    assert (await asyncio.to_thread(uv, "lock")).returncode == 0
    values = uv_values(office.url, "node", {index.url: "https://files.example/"})
    (settings := folder / "config" / "uv").mkdir(parents=True)
    (settings / "uv.toml").write_text("".join(f"{key} = {text}\n" for key, text in values.items()))
    # uv asks nobody, so no node could make up for it.
    done = await asyncio.to_thread(uv, "sync", "--frozen")
    said = " ".join(done.stderr.split())
    assert f"`{file_at(index)}` does not match the `artifact-base-url` prefix" in said
