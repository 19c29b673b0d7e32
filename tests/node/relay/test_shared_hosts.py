"""Indexes as companies have them: several on one host, with passwords, and files elsewhere."""

from __future__ import annotations

import json
import os
from base64 import b64encode
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from tests.features.guard.records import ask, path_of
from tests.lib import programs
from tests.lib.fixture_index import FixtureIndex, IndexHandler, Switches
from tests.lib.nodes import AnyNode, dpip, node
from tests.lib.wheels import Archive, wheel

from dpip.base.http.transport import Request, Transport

pytestmark = pytest.mark.process


class Repository(FixtureIndex):
    """An index below a path of a `SharedHost`."""

    files_at = "../../packages"
    credentials = ""
    """Requests without it get a 404, as from GitLab."""

    def _file_url(self, archive: Archive) -> str:
        return f"{self.files_at}/{archive.filename}"


class SharedHost(FixtureIndex):
    """A host with the repositories "main", which is upstream, "a" and "b"."""

    node: AnyNode
    """The node of the test's home."""

    def __init__(self) -> None:
        super().__init__()
        self.main, self.a, self.b = Repository(), Repository(), Repository()

    def handler(self) -> type[IndexHandler]:
        host = self

        class RepositoryHandler(IndexHandler):
            def answer(self) -> None:
                _, name, path = self.path.split("/", 2)
                self.fixture = repository = getattr(host, name)
                self.path = f"/packages/{path}" if ".whl" in path else f"/{path}"
                expected = f"Basic {b64encode(repository.credentials.encode()).decode()}"
                if repository.credentials and self.headers["Authorization"] != expected:
                    return self.send(404, "text/plain", b"")
                return super().answer()

        return RepositoryHandler

    def of(self, name: str) -> str:
        return f"{self.origin}/{name}/simple/"


@pytest.fixture
def host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[SharedHost]:
    (tmp_path / "project").mkdir()
    monkeypatch.chdir(tmp_path / "project")
    home = Path(os.environ["DPIP_HOME"])
    with SharedHost() as found, node(home, "--index-url", found.of("main")) as found.node:
        for name, value in {
            "PIP_INDEX_URL": found.of("main"), "PIP_NO_CACHE_DIR": "1", "PIP_RETRIES": "0",
            "UV_DEFAULT_INDEX": found.of("main"), "UV_NO_CACHE": "1", "UV_HTTP_RETRIES": "0",
        }.items():  # fmt: skip
            monkeypatch.setenv(name, value)
        found.main.add("demo", wheel("demo", "1.0"))
        yield found


def succeed(*argv: str, **environ: str) -> str:
    done = dpip(*argv, **environ)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout + done.stderr


def uv_install(*argv: str, **environ: str) -> str:
    uv = str(programs.require("uv"))
    return succeed(
        "run", "--", uv, "pip", "install", "--reinstall", "--target=out", *argv, **environ
    )


def test_upstream_does_not_answer_for_another_index_on_its_host(host: SharedHost) -> None:
    patched = wheel("demo", "1.0", files={"patch": b""})
    host.a.add("demo", patched)
    for cached in ("off", "on"):
        succeed(
            "download", "demo", "-d", cached, "-i", host.of("a"), DPIP_CACHE_EXTRA_INDEXES=cached
        )
        assert Path(cached, patched.filename).read_bytes() == patched.content


def test_upstream_may_have_files_beside_its_pages(host: SharedHost) -> None:
    host.main.files_at = "."
    assert "demo==1.0" in uv_install("demo")


def test_a_404_before_the_credentials_does_not_lead_to_the_public_package(host: SharedHost) -> None:
    host.a.add("demo", wheel("demo", "0.1"))
    host.a.credentials = "me:secret"
    Path("netrc").write_text("machine 127.0.0.1 login me password secret\n")
    assert "demo==0.1" in uv_install("demo", "--index", host.of("a"), NETRC="netrc")


def test_an_index_gets_no_names_or_passwords_of_another_on_its_host(host: SharedHost) -> None:
    host.b.add("acme", wheel("acme", "1.0"))
    host.b.credentials = "me:secret"
    url = host.of("b").replace("//", "//me:secret@")
    succeed("download", "acme", "-i", url, PDM_PYPI_URL=host.of("a"))
    assert host.a.requests == []
    assert host.main.count("/simple/acme") == 0


def test_a_mirror_does_not_take_the_files_of_another_index_on_its_host(host: SharedHost) -> None:
    host.a.add("acme", wheel("acme", "1.0"))
    succeed("mirror", "init", "--allow", "demo")
    succeed("download", "acme", "-i", host.of("a"))
    assert host.main.count("/simple/acme") == 0


@pytest.mark.full_except("")
@pytest.mark.parametrize("credentials", ["", "me:secret"])
def test_a_locked_file_of_an_unnamed_index_is_not_taken_for_one_that_upstream_has_deleted(
    host: SharedHost, credentials: str
) -> None:
    lamp = wheel("lamp", "1.0")
    host.a.add("lamp", lamp)
    host.a.credentials = credentials
    Path("netrc").write_text("machine 127.0.0.1 login me password secret\n" if credentials else "")
    url = f"{host.origin}/a/packages/{lamp.filename}"
    # As `pip lock` writes it, without the key `index`.
    Path("pylock.toml").write_text(
        'lock-version = "1.0"\ncreated-by = "pip"\n[[packages]]\nname = "lamp"\n'
        f'version = "1.0"\nwheels = [{{url = "{url}", hashes = {{sha256 = "{lamp.sha256}"}}}}]'
    )
    for folder in ("from-the-host", "from-the-store"):
        assert "deleted" not in succeed(
            "download", "-r", "pylock.toml", "-d", folder, NETRC="netrc"
        )
    assert ask(host.node.url + path_of(lamp))[0] == 404, "it is for the owner alone"


def test_files_may_be_on_a_host_with_its_own_password(host: SharedHost) -> None:
    archive = wheel("acme", "1.0")
    with FixtureIndex(Switches(credentials=("me", "secret"))) as files:
        files.add("acme", archive)
        host.a.add("acme", archive)
        host.a.files_at = f"{files.origin}/packages"
        Path("uv.lock").write_text(
            f'[[package]]\nname = "acme"\nsource.registry = "{host.of("a")}"\n'
            f'wheels = [{{ url = "{files.origin}/a.whl" }}]\n'
        )
        Path("netrc").write_text("machine 127.0.0.1 login me password secret\n")
        succeed("download", "acme", "-i", host.of("a"), NETRC="netrc")


@pytest.mark.full_except("True")
@pytest.mark.parametrize("hashes", [True, False])
def test_requirements_with_an_extra_index_install_during_an_outage(
    host: SharedHost, hashes: bool
) -> None:
    host.a.switches = Switches(json=False, hashes=hashes, metadata=False)
    host.a.add("acme", wheel("acme", "1.0+cpu", requires=["demo"]))
    Path("requirements.txt").write_text(f"--extra-index-url {host.of('a')}\nacme\n")
    assert "1 project: 1 stored" in succeed("prefetch")
    assert host.main.count("/simple/acme") == 1, "pip asks all its indexes"
    host.a.switches.status = host.main.switches.status = 503
    assert "acme==1.0+cpu" in uv_install("-r", "requirements.txt")
    succeed("download", "-r", "requirements.txt")


def test_prefetch_follows_the_sources_of_pipenv_and_pdm(host: SharedHost) -> None:
    host.a.add("acme", wheel("acme", "1.0"), wheel("acme", "2.0"))
    sources = [{"name": name, "url": host.of(name)} for name in ("main", "a")]
    packages = {"acme": {"version": "==1.0", "index": "a"}, "demo": {"version": "==1.0"}}
    Path("Pipfile.lock").write_text(
        json.dumps({"_meta": {"sources": sources}, "default": packages})
    )
    assert "Downloaded 2 files" in succeed("prefetch")
    assert host.main.count("/simple/acme") == 0
    Path("pdm.lock").write_text('[[package]]\nname = "acme"\nversion = "2.0"\n')
    Path("pyproject.toml").write_text(f'[[tool.pdm.source]]\nurl = "{host.of("a")}"\n')
    assert "Downloaded 1 file" in succeed("prefetch")
    assert host.main.count("/simple/acme") == 1, "unlike pipenv, pdm asks all its sources"


def test_no_option_or_project_file_sends_a_private_name_to_another_index(host: SharedHost) -> None:
    succeed("rules", "route", "set", "acme", "private")
    uv = ("run", "--", str(programs.require("uv")), "pip", "install", "--target=out")
    with FixtureIndex() as other:
        other.add("acme", wheel("acme", "99"))
        Path("sub").mkdir()
        Path("sub/uv.toml").write_text(f'[[index]]\nurl = "{other.url}"\n')
        Path("variable.txt").write_text("  --extra-index-url \\\n  ${OTHER}\nacme\n")
        Path("requirements.txt").write_text(f"-i {other.url}\nacme\n")
        for argv, reason in (
            ((*uv, "--directory", "sub", "acme"), "is a private name"),
            (("download", "-r", "variable.txt"), "is a private name"),
            (
                ("download", "-r", "requirements.txt", "--trusted-host", "a.invalid"),
                "is a private name",
            ),
            (("download", "acme", "--proxy", other.origin), "--proxy bypasses the node"),
            (("prefetch",), "1 project: 1 missing"),
        ):
            done = dpip(*argv, OTHER=other.url)
            assert done.returncode != 0, argv
            assert reason in done.stdout + done.stderr, argv
        assert other.requests == []
    assert host.main.count("/simple/acme") == 0


def test_blocks_apply_to_the_outage_page_of_a_tool_that_locks(host: SharedHost) -> None:
    host.main.add("demo", wheel("demo", "2.0"), wheel("demo", "3.0"))
    succeed("download", "demo==1.0")
    succeed("block", "demo==3.0", "--why", "malware")
    host.node.stop()
    headers = {"User-Agent": "poetry/2", "Accept": "application/vnd.pypi.simple.v1+json"}
    with (
        node(Path(os.environ["DPIP_HOME"]), "--offline") as running,
        closing(Transport()) as transport,
        transport.send(Request(f"{running.simple}demo/", headers)) as response,
    ):
        files = json.loads(response.read(2**20))["files"]
    yanked = {file["filename"].split("-")[1]: bool(file.get("yanked")) for file in files}
    assert yanked == {"1.0": False, "2.0": True}


@pytest.mark.usefixtures("host")
def test_a_missing_certificate_file_is_named() -> None:
    done = dpip("download", "demo", REQUESTS_CA_BUNDLE="missing.pem")
    assert "error: cannot read the certificates in missing.pem" in done.stderr
