"""Names that upstream has too: skipped, taken, given back, or extended with uploads."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path
from unittest.mock import patch

import pytest
from tests.features.guard.records import command
from tests.features.private.in_office import PATCH, TOOL, change, upload
from tests.features.team.office import BAD, GOOD, JSON, Member, Office, dpip, in_office
from tests.lib import nodes
from tests.lib.fixture_index import FixtureIndex
from tests.lib.stand_ins import async_returning
from tests.lib.wheels import wheel
from tests.node.operations import operation
from tests.store.homes import ACME, add_uploads

from dpip.base.errors import UsageError
from dpip.features.guard.copies.copies import Copy, Fault
from dpip.features.guard.rules import Action, Subject
from dpip.features.private import changes, yanks
from dpip.features.private.packages import NoSuchFile, PrivatePackages
from dpip.features.private.public_names import NOT_CHECKED, has_project
from dpip.simple.routing import uploads_of
from dpip.simple.upload import UploadForbidden

UV_LOCK = 'uv/0.13.15 {"subcommand":["lock"]}'


async def files(office: Office, url: str, **headers: str) -> set[str] | int:
    """Return the names of the files on a page, or the status of the refusal."""
    async with office.session.get(url, headers=JSON | headers) as response:
        if response.status != 200:
            return response.status
        return {file["filename"] for file in json.loads(await response.read())["files"]}


async def current(member: Member) -> Member:
    assert await member.problem() is None
    return member


@pytest.mark.promise(name="private-names")
@in_office()
async def test_an_upload_takes_no_public_name_and_upstream_never_hears_of_one(
    office: Office,
) -> None:
    with pytest.raises(UploadForbidden, match="dpip private extend demo"):
        await upload(office, PATCH)
    assert await upload(office, TOOL) == ""
    assert await upload(office, wheel("acme-tool", "2.0")) == ""
    assert [seen.path for seen in office.index.requests] == ["/simple/"] * 2


@in_office(offline=True)
async def test_without_the_list_of_projects_an_upload_goes_on_and_says_so(office: Office) -> None:
    assert await upload(office, PATCH) == NOT_CHECKED
    assert [each.reason for each in PrivatePackages(office.server.stored.state).log()] == [
        NOT_CHECKED
    ]


@pytest.mark.promise(name="private-files")
@in_office()
async def test_uploads_stand_beside_upstreams_files_for_readers_who_do_not_lock(
    office: Office,
) -> None:
    await change(office, "extend_project")
    await upload(office, PATCH)
    with pytest.raises(UploadForbidden, match="never replaces"):
        await upload(office, wheel("demo", "1.0.0", size=9))
    alice = await current(await office.member())
    public = {GOOD.filename, BAD.filename}
    assert await alice.download(PATCH) == (200, PATCH.content), "as from a lock file"
    assert await files(office, f"{alice.url}/simple/demo/") == {*public, PATCH.filename}
    assert await files(office, f"{alice.url}/private/demo/") == {*public, PATCH.filename}
    at_upstream = f"{alice.url}/upstream/{office.index.url.partition('//')[2]}demo/"
    assert await files(office, at_upstream, **{"user-agent": UV_LOCK}) == public
    assert await files(office, f"{alice.url}/simple/demo/", **{"user-agent": "poetry/2"}) == public

    stranger = Member(office, office.server, office.url)
    assert await files(office, f"{office.url}/simple/demo/") == public
    assert (await stranger.download(PATCH))[0] == 404
    assert b"acme1" not in (await stranger.get("/project/demo/"))[1]
    credentials = {"authorization": f"Bearer {(await office.invite()).token}"}
    async with office.session.get(f"{office.url}/project/demo/", headers=credentials) as response:
        assert "<dd>builder, " in await response.text()
    assert all("+" not in seen.path and "%2B" not in seen.path for seen in office.index.requests)

    await office.rule(Action.BLOCK, "demo==1.0")
    await current(alice)
    assert await files(office, f"{alice.url}/simple/demo/") == {BAD.filename}
    assert (await alice.download(PATCH))[0] == 403


@in_office(cooldown="7d")
async def test_a_name_that_was_taken_is_extended_and_then_given_back(office: Office) -> None:
    office.route("demo", "private")
    await upload(office, PATCH)
    alice = await current(await office.member())
    assert await alice.versions("demo") == ["1.0+acme1"]

    await change(office, "extend_project")
    assert await (await current(alice)).versions("demo") == ["1.0", "1.1", "1.0+acme1"]
    assert await alice.download(PATCH) == (200, PATCH.content)
    assert await alice.download(GOOD) == (200, GOOD.content)

    await change(office, "give_back_project", delete=True)
    assert await (await current(alice)).versions("demo") == ["1.0", "1.1"]
    assert (await Member(office, office.server, office.url).download(PATCH))[0] == 404
    with pytest.raises(UploadForbidden, match="routed to upstream"):
        await upload(office, PATCH)
    log = PrivatePackages(office.server.stored.state).log("demo")
    assert [each.action for each in log] == ["route", "upload", "extend", "delete", "give-back"]


@in_office(cooldown="7d")
async def test_the_rules_know_an_upload_by_the_name_of_its_project(office: Office) -> None:
    await change(office, "extend_project")
    await upload(office, PATCH)
    guard = office.server.features.guard
    judge = await guard.judge()
    copy = Copy("demo", "1.0+acme1", "venv", ["py3-none-any"])
    assert not await asyncio.to_thread(judge.examine, [copy], {}, are_new=True)
    [row] = (await operation(guard.admin_handlers, "explain")("demo==1.0+acme1"))["files"]
    assert (row["filename"], row["decision"]) == (PATCH.filename, "served")

    await office.rule(Action.BLOCK, PATCH.sha256)
    assert judge.suspects(["demo"]).names == ["demo"], "or it would stay in uv's cache"
    [found] = await asyncio.to_thread(judge.forbidden, [copy])
    assert found.fault is Fault.BLOCKED
    for subject in ("demo", PATCH.sha256):
        assert [each.release for each in guard.inventory.who_has(Subject.parse(subject))] == [
            "demo==1.0+acme1"
        ]


@in_office()
async def test_a_file_of_a_snapshot_is_listed_beside_upstreams_at_once(office: Office) -> None:
    await change(office, "extend_project")
    (path := office.folder / PATCH.filename).write_bytes(PATCH.content)
    add = operation(office.server.features.private.admin_handlers, "add_upload")
    await add(path=str(path), project="demo", filename=PATCH.filename, sha256=PATCH.sha256)
    assert PATCH.filename in office.server.stored.catalog.file_urls(uploads_of("demo"))


@pytest.mark.promise(name="private-files")
@in_office()
async def test_upstreams_later_file_wins_over_an_upload_of_its_name(office: Office) -> None:
    ours, theirs = wheel("demo", "2.0", size=9), wheel("demo", "2.0")
    await change(office, "extend_project")
    await upload(office, ours)
    office.index.add("demo", theirs)
    office.server.pages.upstream.expire("demo")
    alice = await current(await office.member())
    page = (await alice.get("/simple/demo/"))[1].decode()
    assert theirs.sha256 in page
    assert ours.sha256 not in page
    assert await alice.download(ours) == (200, ours.content), "locks keep working"


@pytest.mark.promise(name="private-names")
@in_office()
async def test_the_private_index_answers_404_only_to_readers_and_for_public_names(
    office: Office,
) -> None:
    """After a 404, uv goes on to PyPI."""
    office.route("acme-*", "private")
    await upload(office, TOOL)
    credentials = {"authorization": f"Bearer {(await office.invite()).token}"}
    alice = await current(await office.member())
    in_its_place = f"{alice.url}/upstream/{office.url.partition('//')[2]}"
    for node, headers in ((office.url, credentials), (in_its_place, {})):
        assert await files(office, f"{node}/private/acme-tool/", **headers) == {TOOL.filename}
        assert await files(office, f"{node}/private/demo/", **headers) == 404
        assert await files(office, f"{node}/private/acme-typo/", **headers) == 409
    for name in ("acme-tool", "demo"):
        assert await files(office, f"{office.url}/private/{name}/") == 401
    assert office.index.requests == []


@in_office()
async def test_a_member_changes_none_of_the_teams_names(office: Office) -> None:
    office.route("acme-*", "private")
    await change(office, "extend_project")
    alice = await current(await office.member())
    code, output = await dpip(office, "alice", "rules", "route", "set", "acme-x", "upstream")
    assert (code, "no effect" in output) == (2, True)
    with pytest.raises(UsageError, match="comes from the team"):
        changes.give_back_project(alice.node.stored, "demo", "alice", delete=True)

    await asyncio.to_thread(add_uploads, alice.node.stored.home.root, ACME)
    for subject in ("acme==1.0", ACME.filename):
        # The command asks the server after this error.
        with pytest.raises(NoSuchFile, match="comes from the team"):
            yanks.yank_uploads(alice.node.stored, subject, "broken", "alice")


@in_office()
async def test_a_served_project_can_be_extended_although_the_list_lacks_it(office: Office) -> None:
    server = office.server
    with patch("dpip.features.private.public_names.listed_by", async_returning(set())):
        assert await has_project(server.index.upstream, server.stored, "demo") is False
        await (await office.member()).versions("demo")
        await server.pages.writes.finish("demo")
        assert await has_project(server.index.upstream, server.stored, "demo")


@pytest.mark.process
def test_a_migration_can_be_undone(tmp_path: Path) -> None:
    home = tmp_path / "home"

    def run(arguments: str, code: int = 0) -> str:
        done = nodes.dpip(*arguments.split(), DPIP_HOME=str(home))
        assert done.returncode == code, done.stderr
        return done.stdout + done.stderr

    with FixtureIndex() as old, FixtureIndex() as index, nodes.node(home, "--index-url", index.url):
        old.add("demo", PATCH, GOOD)
        old.add("acme-tool", TOOL)
        index.add("demo", GOOD)
        importing = f"private import {old.url}"
        assert "demo: skipped" in run(f"{importing} --dry-run", 1)
        assert "acme-tool: 1 file" in run(importing, 1)
        assert index.count("/simple/demo") + index.count("/simple/acme") == 0
        assert f"{GOOD.filename} is left out" in run(f"{importing} --if-public extend")
        routes = {"acme-tool": "private", "demo": "upstream and uploads"}
        assert json.loads(run("rules route list --json")) == routes

        for name in routes:
            assert f"give-back {name}" in run(f"rules route remove {name}", 2)
        assert "give-back" in run("rules route set acme-tool upstream", 2)
        assert "stay private" in run("rules route set acme-* upstream")
        assert "no route" in run("rules route remove never-existed", 2)
        for arguments in ("rules route set acme-* upstream", "private extend demo"):
            assert "Nothing has changed" in run(arguments)
        assert "Nothing has changed" in run(f"private yank --undo {TOOL.filename}")

        assert "--delete" in run("private give-back acme-tool", 2)
        run("private give-back acme-tool --delete")
        assert "already comes from upstream" in run("private give-back acme-tool", 2)
        assert json.loads(run("rules route list --json"))["acme-tool"] == "upstream"
        assert "give-back  acme-tool" in run("private log acme-tool")
        again = run(f"{importing} --project acme-tool --if-public take")
        assert "left out 1 file that you have deleted here" in again
        assert "already here" not in again
        assert "take the place" not in again


@pytest.mark.promise(name="private-names")
@in_office()
async def test_only_a_name_that_upstream_has_can_be_extended(office: Office) -> None:
    await upload(office, TOOL)
    code, output = await dpip(office, "server", "private", "extend", "acme-tool")
    assert (code, "upstream has no project" in output) == (2, True), output
    with patch("dpip.features.private.public_names.listed_by", async_returning(None)):
        code, output = await dpip(office, "server", "private", "extend", "acme-tool")
        assert (code, "cannot check" in output) == (2, True), output
        # Without a list, the page of a name that is public anyway will do.
        assert (await dpip(office, "server", "private", "extend", "unknown"))[0] == 2
        assert (await dpip(office, "server", "private", "extend", "demo"))[0] == 0
    assert office.server.stored.routes().source_of("acme-tool") == "private"
    assert office.index.count("/simple/acme") == 0


@in_office()
async def test_an_extension_can_be_undone(office: Office) -> None:
    alice = await office.member()
    await change(office, "extend_project")
    await change(office, "undo_extension")
    assert not office.server.index.routes().extends("demo")
    assert await (await current(alice)).versions("demo") == ["1.0", "1.1"]

    await change(office, "extend_project")
    await upload(office, PATCH)
    with pytest.raises(UsageError, match="was public"):
        await change(office, "undo_extension")
    assert (await dpip(office, "server", "rules", "route", "set", "demo", "private"))[0] == 0
    office.server.index.routes.reload()
    assert await (await current(alice)).versions("demo") == ["1.0+acme1"]

    await change(office, "extend_project")
    assert await (await current(alice)).versions("demo") == ["1.0", "1.1", "1.0+acme1"]
    await change(office, "undo_extension")
    assert await (await current(alice)).versions("demo") == ["1.0+acme1"]
    assert await alice.download(PATCH) == (200, PATCH.content)


@pytest.mark.promise(name="private-names")
def test_every_change_of_a_route_is_logged_without_its_url(tmp_path: Path) -> None:
    command(tmp_path, "rules", "route", "set", "acme-*", "https://company.example/s3cret/")
    command(tmp_path, "rules", "route", "set", "acme-open", "upstream")
    command(tmp_path, "rules", "route", "set", "other", "private")
    command(tmp_path, "rules", "route", "remove", "acme-*")
    entries = command(tmp_path, "private", "log", "acme-open", "--json")
    assert [(entry["filename"], entry["reason"]) for entry in entries] == [
        ("acme-*", "routed to another index"),
        ("acme-open", "routed to upstream"),
        ("acme-*", "route removed"),
    ]
    assert all(entry["user"] for entry in entries)


@pytest.mark.process
def test_pip_installs_an_extended_project_whose_index_has_no_metadata_files(tmp_path: Path) -> None:
    home = tmp_path / "home"
    with FixtureIndex() as index, nodes.node(home, PIP_INDEX_URL=index.url):
        index.switches.metadata = False
        index.add("demo", GOOD)
        command(home, "private", "extend", "demo")
        argv = "install", "--target", str(tmp_path / "target"), "demo==1.0"
        done = nodes.dpip(*argv, DPIP_HOME=str(home), PIP_INDEX_URL=index.url)
        assert done.returncode == 0, done.stderr
