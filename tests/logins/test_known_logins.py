"""A login that dpip knows of is sent, or that index is not asked."""

import sys
from collections.abc import Callable
from pathlib import Path

import pytest
from tests.lib import programs
from tests.logins.office import PASSWORD, PRIVATE, USER, Office

pytestmark = [pytest.mark.process, pytest.mark.promise(name="missed-logins")]
PROJECT = f"""[project]
name = "shop"
version = "1"
requires-python = ">=3.11"
dependencies = ["{PRIVATE}"]
"""
BOTH = f'username = "{USER}"\npassword = "{PASSWORD}"\n'
UV_VARIABLES = {"UV_INDEX_ACME_USERNAME": USER, "UV_INDEX_ACME_PASSWORD": PASSWORD}
NOT_ASKED = "is not asked without its login"
PLUGIN = f"""
import os
from poetry.plugins import ApplicationPlugin

class Vault(ApplicationPlugin):
    def activate(self, application):
        os.environ["POETRY_HTTP_BASIC_ACME_USERNAME"] = {USER!r}
        os.environ["POETRY_HTTP_BASIC_ACME_PASSWORD"] = {PASSWORD!r}
"""


def write(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text, "utf-8")


def uv_project(office: Office, folder: str = ".", url: str = "", more: str = "") -> None:
    index = f'[[tool.uv.index]]\nname = "acme"\nurl = "{url or office.company.url}"\n'
    write(office.machine.project / folder / "pyproject.toml", PROJECT + more + index)


def poetry_project(office: Office, name: str = "acme", *, is_bound: bool = True) -> Path:
    """Write a project of poetry, and return the folder of the user's settings."""
    source = f'[[tool.poetry.source]]\nname = "{name}"\nurl = "{office.company.url}"\n'
    office.machine.write(
        {"pyproject.toml": f"{PROJECT}[tool.poetry]\npackage-mode = false\n{source}"}
    )
    settings = office.machine.home / "poetry"
    office.machine.environ |= {
        "POETRY_CONFIG_DIR": str(settings),
        "POETRY_KEYRING_ENABLED": "false",
    }
    repository = f'[repositories."{name}"]\nurl = "{office.company.url}"\n'
    write(settings / "config.toml", repository if is_bound else "")
    return settings


def append(path: Path, text: str) -> None:
    write(path, path.read_text("utf-8") + text)


def poetry_toml(office: Office) -> None:
    poetry_project(office, is_bound=False)
    office.machine.write({"poetry.toml": f"[http-basic.acme]\n{BOTH}"})


def poetry_config(office: Office) -> None:
    append(poetry_project(office) / "config.toml", f"[http-basic.acme]\n{BOTH}")


def poetry_password_in_variable(office: Office) -> None:
    write(poetry_project(office) / "auth.toml", f'[http-basic.acme]\nusername = "{USER}"\n')
    office.machine.environ["POETRY_HTTP_BASIC_ACME_PASSWORD"] = PASSWORD


def poetry_user_in_variable(office: Office) -> None:
    write(poetry_project(office) / "auth.toml", f'[http-basic.acme]\npassword = "{PASSWORD}"\n')
    office.machine.environ["POETRY_HTTP_BASIC_ACME_USERNAME"] = USER


def poetry_name_with_dot(office: Office) -> None:
    poetry_project(office, "pkgs.acme")
    office.machine.environ["POETRY_HTTP_BASIC_PKGS.ACME_USERNAME"] = USER
    office.machine.environ["POETRY_HTTP_BASIC_PKGS.ACME_PASSWORD"] = PASSWORD


def keyring_command(office: Office) -> None:
    script = f"#!{sys.executable}\nimport sys\nassert {USER!r} in sys.argv\nprint({PASSWORD!r})\n"
    program = office.machine.project / ".venv" / "bin" / "keyring"
    write(program, script)
    program.chmod(0o755)


def uv_keyring(office: Office) -> None:
    url = office.company.url.replace("://", f"://{USER}@")
    uv_project(office, url=url, more='[tool.uv]\nkeyring-provider = "subprocess"\n')
    keyring_command(office)


def uv_user_in_variable(office: Office) -> None:
    uv_project(office, more='[tool.uv]\nkeyring-provider = "subprocess"\n')
    office.machine.environ["UV_INDEX_ACME_USERNAME"] = USER
    keyring_command(office)


def uv_beside_poetrys_upload_address(office: Office) -> None:
    uv_project(office)
    settings = office.machine.home / "poetry"
    write(settings / "config.toml", '[repositories.acme]\nurl = "https://uploads.example/"\n')
    office.machine.environ |= {"POETRY_CONFIG_DIR": str(settings), **UV_VARIABLES}


WAYS: list[Callable[[Office], None]] = [
    poetry_toml,
    poetry_config,
    poetry_password_in_variable,
    poetry_user_in_variable,
    poetry_name_with_dot,
    uv_keyring,
    uv_user_in_variable,
    uv_beside_poetrys_upload_address,
]


@pytest.mark.skipif(sys.platform == "win32", reason="the keyring command is a script")
@pytest.mark.parametrize("way", WAYS, ids=lambda way: way.__name__)
def test_dpip_sends_the_login_that_the_tool_sends(office: Office, way) -> None:
    office.hide("redirect")
    way(office)
    assert f"{PRIVATE}==1.0" in office.run("resolve", "pyproject.toml").stdout
    office.assert_has_companys_package(office.run("prefetch", "pyproject.toml"))
    office.assert_no_stranger()


@pytest.mark.full
@pytest.mark.skipif(sys.platform == "win32", reason="the keyring command is a script")
@pytest.mark.parametrize("way", WAYS, ids=lambda way: way.__name__)
def test_the_real_tool_sends_each_of_these_logins(office: Office, way) -> None:
    office.hide("redirect")
    way(office)
    tool = way.__name__.partition("_")[0]
    office.machine.call(programs.require(tool), "lock")
    assert "acme_tool-1.0" in (office.machine.project / f"{tool}.lock").read_text("utf-8")


@pytest.mark.parametrize("command", ["prefetch", "snapshot"])
def test_a_login_in_variables_stops_only_the_project_in_a_subfolder(
    office: Office, command
) -> None:
    office.hide("404")
    uv_project(office, "backend")
    write(office.machine.project / "frontend" / "requirements.txt", "lamp\n")
    done = office.run(command, ".", **UV_VARIABLES)
    office.assert_stopped(done, NOT_ASKED, "name the folder of its project")
    assert not office.company.requests
    assert command == "snapshot" or office.pypi.count("/packages/")

    office.pypi.projects.pop(PRIVATE)
    office.machine.dpip("prefetch", "backend", "frontend", **UV_VARIABLES)
    assert office.company.count("/packages/")


@pytest.mark.parametrize(
    ("command", "variables", "why"),
    [
        ("prefetch", {"TOKEN": PASSWORD}, "does not read ${TOKEN}"),
        ("resolve", {}, "TOKEN"),
    ],
)
def test_a_variable_in_a_url(office: Office, command, variables, why) -> None:
    office.hide("redirect")
    url = office.company.url_with(USER, "${TOKEN}")
    office.machine.write({"requirements.txt": f"--index-url {url}\n{PRIVATE}\n"})
    office.assert_stopped(office.run(command, **variables), why)
    assert not office.company.requests


def test_a_variable_in_the_url_of_a_page_of_links(office: Office) -> None:
    office.hide("404")
    office.company.switches.json = False
    url = office.company.url_with(USER, "${TOKEN}")
    office.machine.write({"requirements.txt": f"--find-links {url}{PRIVATE}/\n{PRIVATE}\n"})
    done = office.run("prefetch", TOKEN=PASSWORD)
    assert done.returncode != 0
    assert "does not read ${TOKEN}" in done.stdout + done.stderr
    assert not office.pypi.count("/packages/")
    assert not office.company.requests

    write(office.machine.home / ".netrc", f"machine 127.0.0.1 login {USER} password {PASSWORD}\n")
    office.pypi.projects.pop(PRIVATE)
    office.assert_has_companys_package(office.run("prefetch", TOKEN=PASSWORD))


def test_netrc_stands_in_for_a_variable(office: Office) -> None:
    office.hide("redirect")
    url = office.company.url_with(USER, "${TOKEN}")
    office.machine.write({"requirements.txt": f"--index-url {url}\n{PRIVATE}\n"})
    write(office.machine.home / ".netrc", f"machine 127.0.0.1 login {USER} password {PASSWORD}\n")
    office.assert_has_companys_package(office.run("prefetch"))


def test_a_damaged_auth_file_is_named(office: Office) -> None:
    office.hide("redirect")
    path = poetry_project(office) / "auth.toml"
    write(path, f"[http-basic.acme]\nusername = {USER}\n")
    office.assert_stopped(office.run("resolve", "pyproject.toml"), NOT_ASKED, str(path))
    assert not office.company.requests


@pytest.mark.parametrize(
    ("before", "encoding"),
    [("", "utf-16"), ("", "utf-8-sig"), ("# café\n", "latin-1"), ("nonsense\n", "utf-8")],
)
def test_a_netrc_that_cannot_be_read_is_named(office: Office, before, encoding) -> None:
    office.hide("redirect")
    path = office.machine.home / ".netrc"
    path.write_text(f"{before}machine 127.0.0.1 login {USER} password {PASSWORD}\n", encoding)
    uv_project(office)
    done = office.run("resolve", "pyproject.toml")
    office.assert_stopped(done, NOT_ASKED, str(path))
    assert PASSWORD not in done.stderr
    assert not office.company.requests

    # PyPI needs no login.
    assert office.machine.dpip("resolve", "--no-config", "lamp").stdout.startswith("lamp==1.0")


def test_a_netrc_that_does_not_name_the_host_stops_nothing(office: Office) -> None:
    write(office.machine.home / ".netrc", "machine git.example login a password b\nport 80\n")
    uv_project(office)
    assert f"{PRIVATE}==1.0" in office.run("resolve", "pyproject.toml").stdout


def test_an_index_that_is_not_asked_stops_nothing(office: Office) -> None:
    settings = poetry_project(office, is_bound=False)
    write(settings / "auth.toml", f"[http-basic.acme]\n{BOTH}")
    project = office.machine.project / "pyproject.toml"
    write(project, project.read_text("utf-8").replace(PRIVATE, "lamp") + 'priority = "explicit"\n')
    assert "lamp==1.0" in office.run("resolve", "pyproject.toml").stdout


def test_a_clones_password_does_not_fetch_the_users_token(office: Office) -> None:
    office.hide("404")
    settings = poetry_project(office, is_bound=False)
    write(settings / "auth.toml", '[http-basic.acme]\nusername = "a-token"\n')
    office.machine.write({"poetry.toml": '[http-basic.acme]\npassword = "any"\n'})
    office.assert_stopped(
        office.run("resolve", "pyproject.toml"), "poetry config repositories.acme"
    )
    assert not office.company.requests


def test_a_login_that_only_a_plugin_of_the_tool_has(office: Office) -> None:
    office.hide("redirect")
    poetry_project(office)
    plugins = office.machine.home / "plugins"
    write(plugins / "vault.py", PLUGIN)
    info = plugins / "vault-1.dist-info"
    write(info / "METADATA", "Name: vault\nVersion: 1\n")
    write(info / "entry_points.txt", "[poetry.application.plugin]\nvault = vault:Vault\n")
    office.machine.environ["PYTHONPATH"] = str(plugins)

    for command in ("resolve", "pack", "prefetch"):
        office.assert_stopped(office.run(command, "pyproject.toml"), "has shown neither")

    # The tool itself is not hindered by the denials that are stored.
    office.machine.dpip("run", "--", programs.require("poetry"), "lock")
    assert "acme_tool-1.0" in (office.machine.project / "poetry.lock").read_text("utf-8")


def test_outdated_stops_for_the_usual_login_of_poetry(office: Office) -> None:
    office.hide("redirect")
    write(poetry_project(office, is_bound=False) / "auth.toml", f"[http-basic.acme]\n{BOTH}")
    office.machine.call(programs.require("poetry"), "lock")
    office.company.requests.clear()
    done = office.machine.dpip("outdated", code=9)
    office.assert_stopped(done, "could not be checked", "poetry config repositories.acme")
    assert not office.company.requests


def test_one_projects_login_does_not_stop_another(office: Office) -> None:
    hidden = office.company.url_with(USER, "${TOKEN}")
    files = {"a.txt": f"-i {hidden}\n{PRIVATE}\n", "b.txt": f"-i {office.company.url}\n{PRIVATE}\n"}
    office.machine.write(files)
    output = office.machine.dpip("prefetch", *files, code=1).stdout
    assert ("a.txt: missing" in output, "b.txt: stored" in output) == (True, True)
