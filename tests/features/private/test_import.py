"""`dpip private import`: projects move whole, with their dates and yanks, or not at all."""

from __future__ import annotations

import asyncio
import base64
import contextlib
import json
import socket
from contextlib import aclosing
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest
from starlette.requests import Request
from starlette.responses import HTMLResponse, JSONResponse, Response
from tests.features.private.importing import NEW, OLD, SOURCE, old_index, run_import
from tests.features.team.office import GOOD, Member, Office, in_office
from tests.features.team.office import dpip as in_home
from tests.lib.fixture_index import FixtureIndex
from tests.lib.network_index import COMPANY_WHEELS
from tests.lib.nodes import dpip
from tests.lib.wheels import Archive, sdist, wheel
from tests.parity.servers import Server, Servers

from dpip.base.errors import UsageError
from dpip.features.private import importing as private_import
from dpip.features.private.import_source import ImportSource
from dpip.features.private.importing import (
    choose_projects,
)
from dpip.features.private.packages import PrivatePackages
from dpip.simple.page import PageRequest


async def files_of(member: Member, name: str) -> dict[str, Any]:
    status, body = await member.get(f"/simple/{name}/")
    assert status == 200, body
    return {file["filename"]: file for file in json.loads(body)["files"]}


@in_office()
async def test_several_projects_are_imported_at_once(office: Office) -> None:
    old, names = office.enter_context(FixtureIndex()), [f"acme-{n}" for n in range(16)]
    for name in names:
        old.add(name, wheel(name, "1.0"))
    download, all_started = ImportSource.download, asyncio.Barrier(private_import.AT_ONCE)

    async def together(*arguments: Any) -> float:
        await asyncio.wait_for(all_started.wait(), 20)
        return await download(*arguments)

    office.enter_context(pytest.MonkeyPatch.context()).setattr(ImportSource, "download", together)
    results = await run_import(office.server, old.url)
    assert [len(results[name].imported) for name in names] == [1] * len(names)
    assert all(office.server.index.is_private(name) for name in names)


@in_office()
async def test_a_member_misses_no_release_while_a_project_moves(office: Office) -> None:
    old, everything = old_index(office), {OLD.filename, NEW.filename, SOURCE.filename}
    office.route("acme-tool", old.url)
    alice = await office.member()
    assert (await files_of(alice, "acme-tool")).keys() == everything

    old.switches.truncate, old.switches.truncate_times = 10, 1
    result = (await run_import(office.server, old.url))["acme-tool"]
    assert result.problems
    assert office.server.index.routes().source_of("acme-tool") == old.url
    assert PrivatePackages(office.server.stored.state).projects() == []
    assert list(office.server.stored.contents.files.scratch.iterdir()) == []

    importing = asyncio.create_task(run_import(office.server, old.url))
    while not importing.done():
        assert (await files_of(alice, "acme-tool")).keys() == everything
    assert set(importing.result()["acme-tool"].imported) == everything
    assert list(office.server.stored.contents.files.scratch.iterdir()) == []
    assert office.server.stored.state.routes() == {}, "it would forbid uploads"

    old.switches.status = 503
    bob = await office.member("bob")
    files = await files_of(bob, "acme-tool")
    assert files[OLD.filename]["yanked"] == "broken"
    assert files[OLD.filename]["upload-time"] == "2019-05-06T07:08:09.000000Z"
    assert files[NEW.filename]["requires-python"] == ">=3.9"
    for archive in (OLD, NEW, SOURCE):
        assert await bob.download(archive) == (200, archive.content)
    assert (await Member(office, office.server, office.url).download(NEW))[0] == 404, "no token"
    assert "hunter2" not in repr(PrivatePackages(office.server.stored.state).log())


@in_office()
async def test_a_file_with_a_wrong_hash_stops_its_project_only(office: Office) -> None:
    old = old_index(office)
    old.add("acme-lib", wheel("acme-lib", "1.0"))
    genuine = old.file
    old.file = lambda name: replace(NEW, content=b"x") if name == NEW.filename else genuine(name)  # type: ignore[method-assign, assignment]
    results = await run_import(office.server, old.url)
    assert results["acme-tool"].problems == [
        f"{NEW.filename} does not have the sha256 that is listed"
    ]
    assert PrivatePackages(office.server.stored.state).projects() == ["acme-lib"]


@in_office()
async def test_a_second_import_adds_files_and_undoes_nothing(office: Office) -> None:
    old, private = old_index(office), PrivatePackages(office.server.stored.state)
    await run_import(office.server, old.url)
    private.yank([OLD.filename], None, "carol")
    private.delete([SOURCE.filename], "carol")
    later = wheel("acme-tool", "3.0")
    old.projects["acme-tool"] = [OLD, NEW, SOURCE, later]
    result = (await run_import(office.server, old.url))["acme-tool"]
    assert (result.imported, result.present, result.deleted) == ([later.filename], 2, 1)
    page = private.project("acme-tool")
    assert page is not None
    yanks = {file.filename: file.yanked for file in page.files}
    assert yanks == {OLD.filename: None, NEW.filename: None, later.filename: None}

    old.projects["acme-tool"] = [replace(later, content=b"overwritten")]
    result = (await run_import(office.server, old.url))["acme-tool"]
    assert result.problems == [f"{later.filename} already exists here, with different content"]
    old.switches.hashes = False
    assert (await run_import(office.server, old.url))["acme-tool"].not_compared == 1


@in_office()
async def test_a_name_keeps_its_source_if_a_file_would_be_missing(office: Office) -> None:
    office.route("acme-*", old_index(office).url)
    await (await office.member()).versions("demo")
    other = office.enter_context(FixtureIndex())
    other.add("acme-tool", NEW, SOURCE)
    other.add("demo", GOOD)
    results = await run_import(office.server, other.url)
    assert f"{OLD.filename} would be missing" in results["acme-tool"].problems[0]
    assert "hunter2" not in results["acme-tool"].problems[0]
    assert "comes from upstream" in results["demo"].problems[0]
    assert PrivatePackages(office.server.stored.state).projects() == []

    office.route("demo", "private")
    other.add("acme-tool", OLD)
    await run_import(office.server, other.url)
    assert PrivatePackages(office.server.stored.state).projects() == ["acme-tool", "demo"]


@in_office()
async def test_odd_files_are_imported(office: Office) -> None:
    second_sdist = Archive("acme_tool-2.0.zip", b"PK")
    post_release = replace(sdist("acme-tool", "1.0-1"), filename="acme-tool-1.0-1.tar.gz")
    unreadable = Archive("acme_tool-0.1-py3-none-any.whl", b"no zip file")
    odd = (second_sdist, post_release, unreadable)
    old = office.enter_context(FixtureIndex())
    old.add("acme-tool", NEW, SOURCE, *odd)
    assert (await run_import(office.server, old.url)).keys() == {"acme-tool"}
    files = await files_of(await office.member(), "acme-tool")
    assert files.keys() == {each.filename for each in (NEW, SOURCE, *odd)}
    listed = (await office.server.pages.get(PageRequest("acme-tool"))).content.project.files
    assert [file.filename for file in listed if not file.unreadable and file.is_wheel] == [
        NEW.filename
    ]


@in_office()
async def test_a_page_brings_no_foreign_or_huge_files_and_no_false_dates(office: Office) -> None:
    old = old_index(office)
    old.switches.hashes = False
    future = replace(OLD, upload_time="2999-01-01T00:00:00Z")
    old.projects["acme-tool"] = [future, replace(NEW, upload_time="soon"), GOOD]
    old.add("acme-big", wheel("acme-big", "1.0", size=2**20))
    results = await run_import(office.server, old.url)
    tool = results["acme-tool"]
    assert (tool.left_out, tool.undated, tool.unverified) == ([GOOD.filename], 1, 2)
    assert "is larger than" in results["acme-big"].problems[0]
    for file in (await files_of(await office.member(), "acme-tool")).values():
        assert datetime.fromisoformat(file["upload-time"]) <= datetime.now(UTC)


@in_office()
async def test_a_login_page_does_not_become_a_release(office: Office) -> None:
    old = old_index(office)
    old.switches.hashes = False
    old.projects["acme-tool"] = [replace(NEW, content=b"<html>Please sign in</html>")]
    [problem] = (await run_import(office.server, old.url))["acme-tool"].problems
    assert problem == f"{NEW.filename} is damaged, and the index gives no hash"
    old.projects["acme-tool"] = [NEW]
    assert (await run_import(office.server, old.url))["acme-tool"].imported == [NEW.filename]


@in_office()
async def test_projects_are_chosen_by_name_or_prefix(office: Office) -> None:
    old = old_index(office)
    old.add("acmeology", wheel("acmeology", "1.0"))
    async with aclosing(ImportSource(old.url, office.server.settings)) as source:
        assert await choose_projects(source, ["Acme_*"]) == ["acme-tool"]
        with pytest.raises(UsageError, match="has no project 'acme-tol'"):
            await choose_projects(source, ["acme-tol"])
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(private_import, "MAX_PROJECTS", 1)
            with pytest.raises(UsageError, match="limit of 1, so it may include public ones"):
                await choose_projects(source, [])
            assert len(await choose_projects(source, ["*"])) == 2


@in_office()
async def test_a_named_project_need_not_be_in_the_list(office: Office) -> None:
    async def proxy(scope: Any, receive: Any, send: Any) -> None:
        page = f'<a href="/{NEW.filename}">{NEW.filename}</a>'
        listed = '<a href="other/">other</a>' if "partial" in scope["path"] else ""
        await HTMLResponse(page if "acme-tool" in scope["path"] else listed)(scope, receive, send)

    site = await office.listen(proxy)
    for url in (f"{site}/empty/", f"{site}/partial/"):
        async with aclosing(ImportSource(url, office.server.settings)) as source:
            assert await choose_projects(source, ["acme-tool"]) == ["acme-tool"]


@in_office()
async def test_a_wrong_source_is_explained(office: Office) -> None:
    async def web_site(scope: Any, receive: Any, send: Any) -> None:
        body = b"<a href='/about/'>about</a>" if "links" in scope["path"] else b"<p>Welcome"
        await HTMLResponse(body)(scope, receive, send)

    old, site = old_index(office), await office.listen(web_site)
    check_url = "hint: use the URL that pip takes as --index-url"
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        nowhere = f"http://127.0.0.1:{closed.getsockname()[1]}/simple/"
        for source, *expected in (
            (
                old.url.replace("hunter2", "hunter3"),
                "refuses the credentials (401)",
                "the password",
            ),
            (old.url.replace("alice:hunter2@", ""), "denied access (401)", "add credentials"),
            (old.url.replace("http://", ""), "the source is not the http or https URL"),
            (office.index.origin, "returned 404", check_url),
            (f"{office.index.url}demo/", check_url),
            (site, f"found no wheels or source distributions in {site}", check_url),
            (f"{site}/links/", "something else than the project's page", "use the URL that pip"),
            (nowhere, f"{nowhere} cannot be reached: ", "hint: check the URL and the network"),
            (str(office.folder), "is not the http or https URL", "twine"),
        ):
            code, output = await in_home(office, "alice", "private", "import", "--dry-run", source)
            assert code in {1, 2}, output
            assert all(text in output for text in expected), output
            assert "hunter" not in output


@in_office()
async def test_nothing_that_devpi_mirrors_is_imported(office: Office) -> None:
    patch = wheel("demo", "1.0+acme1")
    files = {f"/acme/prod/+f/{patch.filename}": patch, f"/base/pypi/+f/{GOOD.filename}": GOOD}
    indexes = {
        "/acme/prod": {"type": "stage", "bases": ["base/pypi"], "projects": ["demo"]},
        "/base/pypi": {"type": "mirror"},
    }
    asked = []

    async def devpi(scope: Any, receive: Any, send: Any) -> None:
        path, agent = scope["path"], Request(scope).headers["user-agent"]
        asked.append(path)
        response: Response = HTMLResponse('<a href="demo/">demo</a><a href="flask/">flask</a>')
        if path in indexes and " pip/" not in f" {agent}":
            response = JSONResponse({"result": indexes[path]})
        elif path in files:
            response = Response(files[path].content)
        elif path.endswith("/demo/"):
            links = (f'<a href="{at}">{file.filename}</a>' for at, file in files.items())
            response = HTMLResponse("".join(links))
        response.headers["X-Devpi-Api-Version"] = "2"
        await response(scope, receive, send)

    url = f"{await office.listen(devpi)}/acme/prod/+simple/"
    for choice, imported in (
        ("private extend demo", [patch.filename]),
        ("rules route set demo private", []),
    ):
        assert (await in_home(office, "server", *choice.split()))[0] == 0
        office.server.index.routes.reload()
        results = await run_import(office.server, url)
        assert {name: each.imported for name, each in results.items()} == {"demo": imported}
    assert not any(path.startswith("/base/pypi/+f/") for path in asked)


def inheriting_index(devpi: Server) -> str:
    """Create an empty index that inherits from the company's and from a mirror; return its path."""
    headers = {"Content-Type": "application/json", "Accept": "application/json"}
    headers["Authorization"] = f"Basic {base64.b64encode(b'root:upload').decode()}"
    for name, fields in (
        ("public", {"type": "mirror", "mirror_url": "http://127.0.0.1:9/simple/"}),
        ("dev", {"bases": "company/stable,company/public"}),
    ):
        response = devpi.send("PUT", f"/company/{name}", headers, json.dumps(fields).encode())
        assert response.status < 300, response
    return "/company/dev/+simple/"


@pytest.mark.full
@pytest.mark.parametrize("program", ["devpi", "pypiserver"])
def test_the_command_imports_from_a_real_server(program: str, tmp_path: Path) -> None:
    start = datetime.now(UTC) - timedelta(seconds=2)
    with contextlib.ExitStack() as stack:
        server = Servers(tmp_path, stack).get(program)
        path = inheriting_index(server) if program == "devpi" else "/simple/"
        url = f"http://127.0.0.1:{server.port}{path}"
        tried = dpip("private", "import", url, "--dry-run")
        assert f"Would import {len(COMPANY_WHEELS)} files\n" in tried.stdout, tried.stderr
        upstream = stack.enter_context(FixtureIndex())
        upstream.add("demo", GOOD)
        done = dpip("private", "import", url, "--json", DPIP_PORT="0", DPIP_INDEX_URL=upstream.url)
    assert (done.returncode, done.stderr) == (0, ""), "each file has a hash and a date"
    assert "starting +simple" not in (tmp_path / program / "log").read_text(), "lists mirrors too"
    assert json.loads(done.stdout)["complete"]
    listed = json.loads(dpip("private", "list", "--json").stdout)
    assert {row["filename"] for row in listed} == {each.filename for each in COMPANY_WHEELS}
    assert all(datetime.fromisoformat(row["uploaded"]) > start for row in listed)
