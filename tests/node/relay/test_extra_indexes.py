"""Extra indexes go through the node, for the owner only, and apart from upstream."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.lib import programs
from tests.lib.fixture_index import FixtureIndex, Switches
from tests.lib.nodes import dpip, node
from tests.lib.uploading import token, upload
from tests.lib.warm_start import DPIP
from tests.lib.wheels import wheel
from tests.node.relay.locking_tools import PYPROJECT, TOOLS, GitProject

from dpip.base.http.connection_settings import ConnectionSettings
from dpip.base.http.transport import Request, Transport
from dpip.base.http.urls import index_root
from dpip.client.command.command_files import ToolCommand
from dpip.client.command.project_indexes import extra_indexes
from dpip.home import Home
from dpip.ipc.relay_protocol import RELAY, RelayContext
from dpip.projects.model import NamedIndex
from dpip.simple.client import IndexClient
from dpip.simple.repository import AccessDenied, ProjectNotFound

SPECIAL = wheel("demo", "1.1+cpu", requires=["needed"])
SOURCES = {
    "uv": '[[tool.uv.index]]\nname = "acme"\nurl = "URL"\nexplicit = true\n'
    '[tool.uv.sources]\ndemo = { index = "acme" }\n',
    "poetry": '[[tool.poetry.source]]\nname = "acme"\nurl = "URL"\npriority = "explicit"\n'
    '[tool.poetry.dependencies]\ndemo = { source = "acme" }\n',
}
DIRECT = {"NO_PROXY": "127.0.0.1", "no_proxy": "127.0.0.1"}


@pytest.fixture
def extra() -> Iterator[FixtureIndex]:
    """An index like PyTorch's: HTML without sizes, and its own build of a public project."""
    with FixtureIndex(Switches(json=False, metadata=False, upload_times=False)) as index:
        index.add("demo", SPECIAL)
        yield index


@pytest.fixture
def project(request: pytest.FixtureRequest) -> GitProject:
    found: GitProject = request.getfixturevalue("place")
    return found


@pytest.mark.full_except("uv")
@pytest.mark.process
@pytest.mark.timeout(600)
@pytest.mark.parametrize("name", SOURCES)
def test_a_lock_with_a_company_index_stays_and_installs_offline(
    name: str, project: GitProject, extra: FixtureIndex
) -> None:
    tool, program = TOOLS[name], str(programs.require(name))
    text = PYPROJECT + SOURCES[name].replace("URL", extra.url)
    (project.folder / "pyproject.toml").write_text(text)
    extra.switches.credentials = ("me", "s3cret")
    environ = dict(DIRECT)
    for prefix in ("UV_INDEX_ACME", "POETRY_HTTP_BASIC_ACME"):
        environ |= {f"{prefix}_USERNAME": "me", f"{prefix}_PASSWORD": "s3cret"}
    project.run(program, *tool.lock, **environ)
    assert project.changes()

    (project.folder / tool.file).unlink()
    project.run(*DPIP, "run", program, *tool.lock, cache="other", **environ)
    project.run(*DPIP, "run", program, *tool.installs[0], cache="other", **environ)
    extra.stop()
    project.index.stop()
    project.run("rm", "-rf", ".venv")
    assert "1.1+cpu" in project.run(*DPIP, "run", program, *tool.installs[-1], cache="empty")
    assert not project.changes()
    for path in filter(Path.is_file, Path(os.environ["DPIP_HOME"]).rglob("*")):
        # The node still runs, and its journals and temporary files come and go.
        with contextlib.suppress(FileNotFoundError):
            assert b"s3cret" not in path.read_bytes(), path


@pytest.mark.full
@pytest.mark.process
def test_prefetch_and_gc_include_extra_indexes(project: GitProject, extra: FixtureIndex) -> None:
    uv = str(programs.require("uv"))
    text = PYPROJECT + SOURCES["uv"].replace("URL", extra.url)
    (project.folder / "pyproject.toml").write_text(text)
    project.run(uv, "lock", **DIRECT)
    extra.switches.credentials = ("me", "s3cret")
    credentials = {"UV_INDEX_ACME_USERNAME": "me", "UV_INDEX_ACME_PASSWORD": "s3cret"}
    assert "Downloaded 2 files" in project.run(*DPIP, "prefetch", **DIRECT, **credentials)
    extra.stop()
    project.index.stop()
    assert "1.1+cpu" in project.run(*DPIP, "run", uv, "sync", "--frozen", cache="empty")
    # A file that the node's maintenance is just splitting would survive.
    project.run(*DPIP, "node", "stop")
    project.run(*DPIP, "store", "gc", "--cache", "--grace", "0")
    with pytest.raises(AssertionError, match=r"cpu-py3-none-any\.whl is not stored"):
        project.run(*DPIP, "prefetch", "--check")


@pytest.mark.process
def test_a_pylock_with_single_quotes_installs_after_its_index_has_stopped(
    project: GitProject, extra: FixtureIndex
) -> None:
    (project.folder / "pylock.toml").write_text(
        "lock-version = '1.0'\ncreated-by = 'hand'\n"
        f"[[packages]]\nname = 'demo'\nversion = '1.1+cpu'\nindex = '{extra.url}'\n"
        f"[[packages.wheels]]\nhashes = {{sha256 = '{SPECIAL.sha256}'}}\n"
        f"url = '{extra.origin}/packages/{SPECIAL.filename.replace('+', '%2B')}'\n"
    )
    sync = (str(programs.require("uv")), "pip", "sync", "--no-cache", "pylock.toml")
    assert "not cached" not in project.run(*DPIP, "run", "--", *sync, "--target", "first")
    extra.stop()
    project.run(*DPIP, "run", "--", *sync, "--target", "second")
    assert (project.folder / "second" / "demo-1.1+cpu.dist-info").is_dir()
    assert any(Home(Path(os.environ["DPIP_HOME"])).lock_summaries.iterdir())


def stored_wheels() -> list[str]:
    folder = Home(Path(os.environ["DPIP_HOME"])).whole_archives
    return sorted(path.name for path in folder.rglob("*.whl"))


@pytest.mark.process
def test_prefetch_follows_a_source_without_a_lock_file(
    project: GitProject, extra: FixtureIndex
) -> None:
    text = PYPROJECT + SOURCES["uv"].replace("URL", extra.url)
    (project.folder / "pyproject.toml").write_text(text)
    project.run(*DPIP, "prefetch", **DIRECT)
    assert SPECIAL.filename in stored_wheels()
    assert project.index.count("/simple/demo") == 0
    assert extra.count("/simple/needed") == 0


@pytest.mark.process
def test_prefetch_uses_the_extra_index_of_pip_with_its_credentials(
    project: GitProject, extra: FixtureIndex
) -> None:
    extra.switches.credentials = ("me", "s3cret")
    (project.folder / "requirements.txt").write_text("demo\n")
    project.run(*DPIP, "prefetch", "requirements.txt", PIP_EXTRA_INDEX_URL=extra.url, **DIRECT)
    assert stored_wheels() == [SPECIAL.filename, "needed-2.0-py3-none-any.whl"]
    # pip compares the versions on all its indexes.
    assert project.index.count("/simple/demo") == 1


@pytest.mark.process
def test_resolve_uses_the_extra_index_of_pip_but_not_for_private_names(
    project: GitProject, extra: FixtureIndex
) -> None:
    extra.add("acme", wheel("acme", "99"))
    environ = {"PIP_EXTRA_INDEX_URL": extra.url, **DIRECT}
    resolve = (*DPIP, "resolve", "--no-cache", "--no-annotate")
    without_node = project.run(*resolve, "demo", **environ)
    assert "demo==1.1+cpu" in without_node
    with node(Path(os.environ["DPIP_HOME"]), port=0, **project.index.variables) as running:
        assert upload(running, token(running), wheel("acme", "1.0"))[0] == 200
        option = ("--extra-index-url", extra.url)
        assert project.run(*resolve, "acme", *option, **DIRECT) == "acme==1.0\n"
        assert project.run(*resolve, "acme", "demo", **environ) == f"acme==1.0\n{without_node}"
    assert extra.count("/simple/acme") == 0


@pytest.mark.process
def test_an_extra_index_is_for_its_owner_and_never_gets_private_names(
    extra: FixtureIndex, tmp_path: Path
) -> None:
    extra.add("acme", wheel("acme", "99"))
    assert dpip("rules", "route", "set", "acme", "private").returncode == 0
    home, transport = Path(os.environ["DPIP_HOME"]), Transport()
    download = ("download", "--no-deps", "-d", str(tmp_path / "out"))
    with FixtureIndex() as upstream, node(home, "--index-url", upstream.url) as running:
        upstream.add("demo", wheel("demo", "1.0"))
        environ = {"PIP_INDEX_URL": upstream.url, "PIP_EXTRA_INDEX_URL": extra.url}
        assert "1.1+cpu" in dpip(*download, "demo", **environ).stdout
        assert dpip(*download, "acme", **environ).returncode == 1
        assert extra.count("/simple/acme") == 0

        extra.requests.clear()
        listed = {RELAY: json.dumps(RelayContext("http", indexes=(extra.url,)))}
        for path in (
            "/simple/demo/",
            f"/upstream/{extra.url.removeprefix('http://')}demo/",
            f"/files/{SPECIAL.sha256}/{SPECIAL.filename}",
            f"/ipfs/f01551220{SPECIAL.sha256}",
        ):
            with transport.send(Request(running.url + path, listed)) as response:
                assert response.status != 200 or b"cpu" not in response.read(2**20), path
        transport.close()
        assert extra.requests == []


def test_a_403_means_not_found_only_on_indexes_known_for_it(
    extra: FixtureIndex, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def fetch() -> None:
        async with contextlib.aclosing(IndexClient(extra.url, ConnectionSettings())) as index:
            await index.fetch("demo")

    extra.switches.status = 403
    with pytest.raises(AccessDenied):
        asyncio.run(fetch())
    monkeypatch.setattr("dpip.simple.answers.DENIES_UNKNOWN_NAMES", (extra.url,))
    with pytest.raises(ProjectNotFound):
        asyncio.run(fetch())


def test_the_resolver_goes_on_after_a_403_only_of_indexes_known_for_it(
    extra: FixtureIndex, monkeypatch: pytest.MonkeyPatch
) -> None:
    extra.switches.status = 403
    with FixtureIndex() as index:
        index.add("demo", wheel("demo", "1.0"))
        argv = ("resolve", "--no-cache", "demo", "-i", index.url, "--extra-index-url", extra.url)
        assert "status 403" in dpip(*argv).stderr
        known = "dpip.simple.answers.DENIES_UNKNOWN_NAMES"
        monkeypatch.setattr(known, (extra.url,))
        # Each real one is a public host, and so needs no proof that it is open.
        assert dpip(*argv, DPIP_PUBLIC_HOSTS=extra.origin).stdout.startswith("demo==1.0")


def test_indexes_are_found_in_variables_arguments_and_files(tmp_path: Path) -> None:
    (tmp_path / "outer.txt").write_text("-r inner.txt\n-r outer.txt\n# -i https://no.invalid\n")
    (tmp_path / "inner.txt").write_text("--extra-index-url https://inner.invalid/simple\nsix\n")
    (tmp_path / "uv.lock").write_text(
        '[[package]]\nname = "a"\nsource = { registry = "https://locked.invalid/cpu" }\n'
        'wheels = [{ url = "https://files.invalid/a.whl" }]\n'
    )
    command = ["pip", "install", "-r", "outer.txt", "--index-url=https://known.invalid/simple"]
    environ = {"UV_INDEX": "a=https://me:x@A.invalid:443/", "PIP_CONFIG_FILE": os.devnull}
    assert extra_indexes(ToolCommand(command, tmp_path, environ)) == [
        NamedIndex("https://a.invalid/"),
        NamedIndex("https://known.invalid/simple/", is_explicit=True),
        NamedIndex("https://inner.invalid/simple/"),
        NamedIndex(
            "https://locked.invalid/cpu/", is_explicit=True, file_origin="https://files.invalid/"
        ),
    ]


@pytest.mark.parametrize(
    "command",
    [
        ["pip", "install", "-ra.pip"],
        ["pip", "install", "-Ur", "a.pip"],
        ["pip", "install", "--requirem=wide.txt"],
        ["sh", "-c", "cd . && pip install -c a.pip lamp"],
        ["pip", "install", "--extra-index=https://other.invalid"],
        ["uv", "run", "tool.py"],
        ["uv", "sync", "--project", "space/member"],
    ],
)
def test_indexes_are_found_however_the_command_names_them(
    tmp_path: Path, command: list[str]
) -> None:
    line, row = "???\n--extra-index 'https://other.invalid'", 'url = "https://other.invalid"'
    (tmp_path / "a.pip").write_text(line)
    (tmp_path / "wide.txt").write_text(line, "utf-16")
    (tmp_path / "tool.py").write_text(f"# /// script\n# [[tool.uv.index]]\n# {row}\n# ///\n")
    (tmp_path / "space/member").mkdir(parents=True)
    (tmp_path / "space/member/pyproject.toml").write_text("[project]")
    (tmp_path / "space/pyproject.toml").write_text(f"[tool.uv.workspace]\n[[tool.uv.index]]\n{row}")
    found = extra_indexes(ToolCommand(command, tmp_path, {"PIP_CONFIG_FILE": os.devnull}))
    assert {(each.url, each.for_all_names) for each in found} == {("https://other.invalid/", True)}


@pytest.mark.parametrize(
    "url",
    [
        "",
        "file:///a",
        "https://",
        "http://a:b/",
        "https://${HOST}/",
        "https://-a.b",
        "https://1.2.3",
    ],
)
def test_invalid_index_urls_are_ignored(url: str) -> None:
    assert index_root(url) is None
