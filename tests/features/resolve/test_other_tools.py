"""Settings and logins of poetry and pdm, logins of uv, and lock files as inputs."""

from __future__ import annotations

import subprocess
import zipfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.features.resolve.resolving import Resolve
from tests.lib import programs
from tests.lib.fixture_index import FixtureIndex
from tests.lib.machine import Machine
from tests.lib.scripted_index import Reply, ScriptedIndex
from tests.lib.wheels import wheel

pytestmark = pytest.mark.process

PROJECT = '[project]\nname = "app"\nversion = "1"\ndependencies = ["lamp>=1"]\n'


@pytest.fixture
def company(resolve: Resolve) -> Iterator[FixtureIndex]:
    """Its `lamp` is 1.0, and the public one is 9.0."""
    resolve.index.add("lamp", wheel("lamp", "9.0"))
    with FixtureIndex() as index:
        index.add("lamp", wheel("lamp", "1.0"))
        yield index


@pytest.mark.parametrize(
    ("tables", "said"),
    [
        ('[tool.poetry.dependencies]\nlamp = "<2"', "version of tool.poetry.dependencies.lamp"),
        ("[tool.poetry.dependencies]\nLamp = {allow-prereleases = true}", "allow-prereleases of"),
        ('[[tool.poetry.source]]\nname = "PyPI"\nnew-key = 1', "new-key is ignored"),
        ("[tool.pdm.resolution]\nnew-key = 1", "new-key is ignored"),
        ('[tool.pdm.options]\nlock = ["--pre"]', "options.lock is ignored"),
    ],
)
@pytest.mark.usefixtures("company")
def test_what_changes_the_tools_result_stops(resolve: Resolve, tables: str, said: str) -> None:
    Path("pyproject.toml").write_text(PROJECT + tables)
    assert said in resolve("pyproject.toml", code=2).err
    assert resolve("pyproject.toml --no-config").pins == {"lamp": "9.0"}


@pytest.mark.parametrize("variable", ["PDM_OVERRIDE", "PDM_NO_BINARY"])
@pytest.mark.usefixtures("company")
def test_variables_of_pdm_stop_only_its_projects(
    resolve: Resolve, monkeypatch: pytest.MonkeyPatch, variable: str
) -> None:
    monkeypatch.setenv(variable, "lamp")
    Path("pyproject.toml").write_text(f'{PROJECT}[tool.poetry.dependencies]\npython = "^3.9"')
    assert resolve("pyproject.toml").err == ""
    Path("pyproject.toml").write_text(f"{PROJECT}[tool.pdm]\ndistribution = false")
    assert variable in resolve("pyproject.toml", code=2).err


def test_the_login_of_uv_is_only_for_its_place(
    resolve: Resolve, company: FixtureIndex, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    def log_in(service: str) -> None:
        command = [programs.require("uv"), "auth", "login", service]
        subprocess.run([*command, "-u", "ann", "--password", "hunter2"], check=True)

    url, company.switches.credentials = company.url, ("ann", "hunter2")
    monkeypatch.setenv("UV_CREDENTIALS_DIR", str(tmp_path / "logins"))
    Path("pyproject.toml").write_text(f'{PROJECT}[[tool.uv.index]]\nurl = "{url}"\ndefault = true')
    log_in(resolve.index.url)
    log_in(f"{company.origin}/sim")
    assert "uv auth login" in resolve("pyproject.toml", code=1).err
    log_in(url)
    assert resolve("pyproject.toml").pins == {"lamp": "1.0"}


def test_the_login_of_uv_goes_with_the_first_request(resolve, monkeypatch, tmp_path):
    resolve.index.add("lamp", wheel("lamp", "9.0"))
    monkeypatch.setenv("UV_CREDENTIALS_DIR", str(tmp_path / "logins"))
    with ScriptedIndex() as hiding:
        hiding.add("lamp", wheel("lamp", "1.0"))
        hiding.require("ann", "hunter2", otherwise=Reply(404))
        login = [programs.require("uv"), "auth", "login", hiding.url, "-u", "ann"]
        subprocess.run([*login, "--password", "hunter2"], check=True)
        Path("pyproject.toml").write_text(f'{PROJECT}[[tool.uv.index]]\nurl = "{hiding.url}"')
        assert resolve("pyproject.toml").pins == {"lamp": "1.0"}


def test_the_login_of_pdm_needs_a_host_that_the_user_has_named(resolve, company, monkeypatch):
    url, company.switches.credentials = company.url, ("ann", "hunter2")
    Path("own.toml").write_text('[pypi.acme]\nusername = "ann"\npassword = "hunter2"')
    monkeypatch.setenv("PDM_CONFIG_FILE", str(Path("own.toml").absolute()))
    source = f'[[tool.pdm.source]]\nname = "acme"\nurl = "{url}"\ninclude_packages = ["*"]'
    Path("pyproject.toml").write_text(PROJECT + source)
    assert "to ~/.netrc" in resolve("pyproject.toml", code=2).err
    assert not company.requests
    Path("netrc").write_text("machine 127.0.0.1 login ann password hunter2")
    monkeypatch.setenv("NETRC", str(Path("netrc").absolute()))
    assert resolve("pyproject.toml").pins == {"lamp": "1.0"}


def test_the_login_of_poetry_needs_a_host_that_the_user_has_named(
    resolve: Resolve, company: FixtureIndex, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    url, company.switches.credentials = company.url, ("ann", "hunter2")
    (folder := tmp_path / "poetry").mkdir()
    monkeypatch.setenv("POETRY_CONFIG_DIR", str(folder))
    (folder / "auth.toml").write_text('[http-basic.acme]\nusername = "ann"\npassword = "hunter2"')
    source = f'[[tool.poetry.source]]\nname = "acme"\nurl = "{url}"'
    Path("pyproject.toml").write_text(PROJECT + source)
    for own in ("", f'[repositories.acme]\nurl = "{resolve.index.url}"'):
        (folder / "config.toml").write_text(own)
        assert f"poetry config repositories.acme {url}" in resolve("pyproject.toml", code=2).err
    assert not company.requests, "an index may send a caller without a login on to PyPI"
    (folder / "config.toml").write_text(f'[repositories.acme]\nurl = "{company.origin}/upload"')
    assert resolve("pyproject.toml").pins == {"lamp": "1.0"}


def write_lock(url: str, python: str = ">=3") -> None:
    """Write a lock as `pip lock` does, without an index."""
    lamp = wheel("lamp", "1.0")
    Path("pylock.toml").write_text(
        f'lock-version = "1.0"\ncreated-by = "pip"\nrequires-python = "{python}"\n'
        f'[[packages]]\nname = "lamp"\nversion = "1.0"\n'
        f'[[packages.wheels]]\nurl = "{url}/{lamp.filename}"\nhashes.sha256 = "{lamp.sha256}"'
    )


def test_a_name_locked_on_another_host_is_sent_nowhere(
    resolve: Resolve, company: FixtureIndex
) -> None:
    write_lock(company.origin)
    assert "names no index for it" in resolve("-r pylock.toml", code=2).err
    assert not resolve.index.requests
    for option in ("--index-url", "--extra-index-url"):
        assert resolve(f"-r pylock.toml {option} {company.url}").pins == {"lamp": "1.0"}


def test_the_upper_bound_of_a_lock_counts(resolve: Resolve, company: FixtureIndex) -> None:
    write_lock(company.origin, "<3.12")
    arguments = f"-r pylock.toml -i {company.url} --python-version"
    assert "needs Python <3.12" in resolve(f"{arguments} 3.12", code=2).err
    assert resolve(f"{arguments} 3.11").pins == {"lamp": "1.0"}
    packing = f"-m lamp:__version__ -o a.pyz {arguments}"
    assert "needs Python <3.12" in resolve(f"{packing} 3.12", command="pack", code=1).err
    resolve(f"{packing} 3.11", command="pack")


@pytest.mark.parametrize("text", ["import lamp\n", "# /// script\n# ///\nimport lamp\n"])
@pytest.mark.usefixtures("company")
def test_a_packed_script_needs_no_metadata(resolve: Resolve, text: str) -> None:
    Path("tool.py").write_text(text)
    resolve("tool.py lamp --no-build -o tool.pyz", command="pack")
    with zipfile.ZipFile("tool.pyz") as packed:
        assert any(b"lamp-9.0" in packed.read(name) for name in packed.namelist())
    resolve("./tool.py -o alone.pyz", command="pack")


@pytest.mark.usefixtures("company")
def test_the_root_of_a_workspace_stands_for_its_members(resolve: Resolve) -> None:
    Path("pyproject.toml").write_text('[tool.uv.workspace]\nmembers = ["app"]')
    Path("app").mkdir()
    Path("app/pyproject.toml").write_text(PROJECT)
    printed = resolve("pyproject.toml")
    assert printed.pins == {"lamp": "9.0"}
    assert "-e ./app" in printed.out


def test_prefetch_has_the_login_of_uv(machine: Machine, tmp_path: Path) -> None:
    uv, store = programs.require("uv"), {"UV_CREDENTIALS_DIR": str(tmp_path / "logins")}
    with FixtureIndex() as index:
        index.add("lamp", wheel("lamp", "1.0"))
        url, index.switches.credentials = index.url, ("ann", "hunter2")
        machine.write(
            {"pyproject.toml": f'{PROJECT}[[tool.uv.index]]\nurl = "{url}"\ndefault = true'}
        )
        machine.call(uv, "auth", "login", url, "-u", "ann", "--password", "hunter2", **store)
        machine.call(uv, "lock", **store)
        machine.dpip("prefetch", code=1)
        machine.dpip("prefetch", **store)
