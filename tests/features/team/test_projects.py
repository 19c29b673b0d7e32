"""The team's packages in a member's projects: the credentials of plain tools, and `dpip doctor`."""

from __future__ import annotations

import tomllib
from pathlib import Path

import pytest

from dpip.base.files.config_lines import add, restore
from dpip.base.http.invitation import Invitation
from dpip.client.setup.setup import ConfigChange, UvConfigMethod, changes
from dpip.client.setup.team_credentials import credentials_url, with_credentials
from dpip.features.team.projects import problems_in
from dpip.simple.routing import TEAM, Routes

INVITATION = Invitation("http://team.example", "0" * 64, "dpip-" + "x" * 43)
NEEDS = '[project]\nname = "shop"\ndependencies = ["Acme_Tool>1", "flask"]\n'
INDEX = f'[[tool.uv.index]]\nname = "team"\nurl = "{INVITATION.private_url}"\n'
LOCK = '[[package]]\nname = "acme-tool"\nsource = {registry = "https://public.example/simple"}'
OLD_INDEX = '[[tool.uv.index]]\nname = "old"\nurl = "https://old.example/private/"\n'
OLD_LOCK = LOCK.replace("public.example/simple", "old.example/private/")
GIVEN_BACK = f'[[package]]\nname = "flask"\nsource = {{registry = "{INVITATION.private_url}"}}'


def settings_of_uv(home: Path, text: str) -> dict[str, str]:
    (home / "uv").mkdir()
    (home / "uv" / "uv.toml").write_text(text)
    return {"XDG_CONFIG_HOME": str(home), "APPDATA": str(home)}


@pytest.mark.parametrize("own", ["", "offline = true", '[[index]]\nurl = "https://old.example"\n'])
def test_uv_gets_the_credentials_even_if_it_cannot_use_the_node(tmp_path: Path, own: str) -> None:
    [change] = with_credentials([], INVITATION, settings_of_uv(tmp_path, own))
    row = tomllib.loads(change.text)["index"][-1]
    assert (row["url"], row["explicit"]) == (credentials_url(INVITATION), True)
    assert restore(change.text) == own


@pytest.mark.process
def test_a_uv_that_would_fail_on_an_index_in_its_settings_gets_none(tmp_path: Path) -> None:
    old_uv = tmp_path / "bin" / "uv"
    old_uv.parent.mkdir()
    old_uv.write_text("#!/bin/sh\necho uv 0.4.20\n")
    old_uv.chmod(0o755)
    environ = settings_of_uv(tmp_path, "") | {"PATH": str(old_uv.parent)}
    assert with_credentials([], INVITATION, environ) == []

    # The token of an earlier membership must not stay, though.
    [earlier] = with_credentials([], INVITATION._replace(token="dpip-old"), environ | {"PATH": ""})
    (tmp_path / "uv" / "uv.toml").write_text(earlier.text)
    [change] = with_credentials([], INVITATION, environ)
    assert "dpip-old" not in change.text


def test_poetry_gets_the_credentials_and_a_file_that_cannot_take_them_is_left(
    tmp_path: Path,
) -> None:
    poetry = ConfigChange("poetry", tmp_path / "config.toml", add("", "", {"plugins.x": "1"}))
    poetry, uv = with_credentials([poetry], INVITATION, settings_of_uv(tmp_path, "index = []"))
    logins = tomllib.loads(poetry.text)["http-basic"].values()
    assert {login["password"] for login in logins} == {INVITATION.token}
    assert restore(poetry.text) == ""
    assert uv.path is None
    assert "dpip run" in uv.reason


@pytest.mark.promise(name="credentials")
def test_the_name_for_poetry_depends_on_the_token(tmp_path: Path) -> None:
    environ = settings_of_uv(tmp_path, "")

    def names(team: Invitation) -> set[str]:
        poetry, _ = with_credentials(
            [ConfigChange("poetry", tmp_path / "config.toml")], team, environ
        )
        return set(tomllib.loads(poetry.text)["http-basic"])

    assert names(INVITATION) == names(INVITATION)
    assert names(INVITATION).isdisjoint(names(INVITATION._replace(token="dpip-" + "y" * 43)))


@pytest.mark.promise(name="credentials")
@pytest.mark.process
@pytest.mark.parametrize("mirror", [{}, {"plugins.pypi_mirror.url": '"http://127.0.0.1:1/"'}])
def test_an_earlier_token_is_replaced_although_poetry_is_not_on_path(
    tmp_path: Path, mirror: dict[str, str]
) -> None:
    path = tmp_path / "config.toml"
    path.write_text(add("", "", {**mirror, "http-basic.dpip-team.password": '"dpip-old"'}))
    environ = settings_of_uv(tmp_path, "") | {"POETRY_CONFIG_DIR": str(tmp_path), "PATH": ""}
    method = UvConfigMethod.FILE
    planned = changes("user", environ, "http://127.0.0.1:2", indexes={}, uv_method=method)
    [poetry] = (
        each for each in with_credentials(planned, INVITATION, environ) if each.path == path
    )
    assert "dpip-team" not in poetry.text
    assert INVITATION.token in poetry.text
    assert ("pypi_mirror" in poetry.text) == bool(mirror)


@pytest.mark.parametrize(
    ("pyproject", "lock", "has_credentials", "problem"),
    [
        (NEEDS + INDEX, "", True, ""),
        (NEEDS + '[tool.uv.sources]\nacme-tool = {path = "tool"}', "", True, ""),
        (NEEDS, "", True, "no index is named for the team's acme-tool"),
        (f"{NEEDS}{INDEX}explicit = true", "", True, "no index is named for the team's acme-tool"),
        ('[tool.uv]\ndev-dependencies = ["acme-tool"]', "", True, "no index is named"),
        ('[tool.poetry.group.test.dependencies]\nacme-tool = "*"', "", True, "no index is named"),
        ('[tool.poetry.dependencies]\nacme-tool = [{path = "a"}, {path = "b"}]', "", True, ""),
        (NEEDS + INDEX, LOCK, True, "from another index"),
        (NEEDS + INDEX + OLD_INDEX, OLD_LOCK, True, f"replace it with {INVITATION.private_url}"),
        (NEEDS + INDEX, GIVEN_BACK, True, "uv lock --upgrade-package flask"),
        (NEEDS + INDEX, GIVEN_BACK.replace("flask", "acme-tool"), True, ""),
        (NEEDS + INDEX, "", False, "no credentials"),
        (f'{NEEDS}[tool.uv]\nindex-strategy = "unsafe-best-match"\n{INDEX}', "", True, "strategy"),
    ],
)
def test_doctor_finds_why_a_project_lacks_the_teams_packages(
    tmp_path: Path, pyproject: str, lock: str, has_credentials: bool, problem: str
) -> None:
    (tmp_path / "pyproject.toml").write_text(pyproject)
    (tmp_path / "uv.lock").write_text(lock)
    credentials = (
        f'index = [{{url = "{credentials_url(INVITATION)}", explicit = true}}]'
        if has_credentials
        else ""
    )
    routes = Routes.from_patterns({"acme-*": TEAM})
    found = problems_in(tmp_path, settings_of_uv(tmp_path, credentials), INVITATION, routes)
    assert [problem in each for each in found] == ([True] if problem else [])


@pytest.mark.parametrize(
    ("tool", "sources", "is_safe"),
    [
        ("poetry", "{url = 'NODE/private/'}, {name = 'PyPI', priority = 'supplemental'}", True),
        ("poetry", "{url = 'NODE/private/'}, {name = 'PyPI'}", False),
        ("poetry", "{url = 'NODE/simple/'}", True),
        ("poetry", "{url = 'NODE/simple/'}, {name = 'PyPI', priority = 'supplemental'}", False),
        ("pdm", "{name = 'pypi', url = 'NODE/simple/'}", True),
        ("pdm", "{name = 'team', url = 'NODE/private/'}", False),
    ],
)
def test_doctor_finds_sources_that_let_a_stranger_in(
    tmp_path: Path, tool: str, sources: str, is_safe: bool
) -> None:
    text = f"{NEEDS}[tool.{tool}]\nsource = [{sources.replace('NODE', INVITATION.url)}]"
    (tmp_path / "pyproject.toml").write_text(text)
    problems = problems_in(tmp_path, {}, INVITATION, Routes.from_patterns({"acme-*": TEAM}))
    assert ["from another source" in each for each in problems] == ([] if is_safe else [True])


def test_doctor_demands_no_index_of_a_project_that_pip_installs(tmp_path: Path) -> None:
    (tmp_path / "pyproject.toml").write_text(f"{NEEDS}[build-system]\nrequires = ['hatchling']")
    routes = Routes.from_patterns({"acme-*": TEAM})
    assert not list(problems_in(tmp_path, {}, INVITATION, routes))
    (tmp_path / "uv.lock").touch()
    assert list(problems_in(tmp_path, {}, INVITATION, routes))
