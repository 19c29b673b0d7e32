"""`dpip prefetch` reads a project with the settings that `uv sync` has."""

from __future__ import annotations

import copy
import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
from tests.features.resolve.uv_projects import as_toml

from dpip.base.errors import DpipError
from dpip.features.prefetch.reading.files import RemoteIncludes
from dpip.features.prefetch.reading.needs import LocalProject, Needs
from dpip.features.prefetch.reading.project import needs_of
from dpip.projects.files import ProjectFiles
from dpip.projects.indexes import credentials_in_variables
from dpip.projects.reader import ProjectReader
from dpip.resolver.markers.environment import target

PROJECT = '[project]\nname = "app"\nversion = "1"\ndependencies = ["lamp"]\n'
HOST = "https://index.example"


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    Path("uv").mkdir()


def read(name: str = "pyproject.toml") -> Needs:
    found = needs_of(LocalProject(Path(name)), target(None, None), RemoteIncludes())
    assert found
    return found


def with_settings(text: str, variable: str, monkeypatch: pytest.MonkeyPatch) -> Needs:
    """In `text` and `variable`, "@" stands for the beginning of a URL."""
    text = text.replace("@", f"{HOST}/").replace("; ", "\n")
    Path("pyproject.toml").write_text(f"{PROJECT}[tool.uv]\n{text}")
    if variable:
        monkeypatch.setenv(*variable.replace("@", f"{HOST}/").split("=", 1))
    return read()


@pytest.mark.parametrize(
    ("text", "variable", "order"),
    [
        (
            "index = [{url = '@first'}, {url = '@repo'}]",
            "UV_INDEX=@repo/team",
            "repo/team first repo",
        ),
        ("extra-index-url = ['@b']; index = [{url = '@a'}]", "", "a b"),
        ("index = [{url = '@a'}]; extra-index-url = ['@c']", "UV_EXTRA_INDEX_URL=@b", "a b c"),
        ("extra-index-url = ['@a']; pip.extra-index-url = ['@b']", "", "a"),
        ("index-url = '@b'; index = [{url = '@a', default = true}]", "", "a"),
        ("index-url = '@b'", "UV_INDEX_URL=@a", "a"),
    ],
)
def test_the_indexes_are_in_the_order_of_uv(
    text: str, variable: str, order: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    indexes = with_settings(text, variable, monkeypatch).indexes
    asked = dict.fromkeys(x for x in indexes.urls if x.startswith(HOST))
    assert list(asked) == [f"{HOST}/{name}/" for name in order.split()]


def test_a_default_index_may_come_first(monkeypatch: pytest.MonkeyPatch) -> None:
    found = with_settings("extra-index-url = ['@a', '@b']; index-url = '@a'", "", monkeypatch)
    assert found.indexes.urls == (f"{HOST}/a/", f"{HOST}/b/")


def test_uv_pip_asks_its_own_indexes_before_those_of_a_file(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("UV_INDEX", f"{HOST}/a")
    Path("requirements.txt").write_text(f"--extra-index-url {HOST}/b\nlamp")
    assert read("requirements.txt").indexes.urls[:2] == (f"{HOST}/a/", f"{HOST}/b/")


@pytest.mark.parametrize("in_file", [False, True])
def test_the_default_index_of_uv_replaces_pypi_for_a_file_of_pip(monkeypatch, in_file):
    Path("requirements.txt").write_text("lamp")
    if in_file:
        Path("uv.toml").write_text(f"[[index]]\nurl = '{HOST}/a'\ndefault = true")
    else:
        monkeypatch.setenv("UV_DEFAULT_INDEX", f"{HOST}/a")
    assert read("requirements.txt").indexes.urls == (f"{HOST}/a/",)


def test_uv_sync_ignores_the_table_pip_and_the_constraints_in_uv_toml() -> None:
    Path("pyproject.toml").write_text(f"{PROJECT}[tool.uv]\nconstraint-dependencies = ['lamp<3']")
    Path("uv.toml").write_text("constraint-dependencies = ['lamp<2']\npip.resolution = 'lowest'")
    requirements = read().requirements
    assert requirements
    request = requirements.everything
    assert [str(each.requirement) for each in request.constraints] == ["lamp<3"]
    assert request.resolution == "highest"


@pytest.mark.parametrize(
    ("text", "variable", "doubt"),
    [
        ("resolution = 'lowest'", "UV_NO_CONFIG=1", "the variable UV_NO_CONFIG"),
        ("index = [{name = 'a', url = '@a'}]", "UV_INDEX=a=@b", "the index a in the variable"),
    ],
)
def test_what_undoes_the_settings_of_a_project_is_a_doubt(
    text: str, variable: str, doubt: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert doubt in str(with_settings(text, variable, monkeypatch).concerns)


def test_the_settings_of_a_project_above_the_working_directory_are_no_doubt(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    Path("pyproject.toml").write_text(f"{PROJECT}[tool.uv]\nresolution = 'lowest'")
    monkeypatch.chdir("uv")
    assert not read("../pyproject.toml").concerns


def test_a_script_is_not_read_with_the_settings_beside_it() -> None:
    Path("uv.toml").write_text("resolution = 'lowest'")
    Path("tool.py").write_text('# /// script\n# dependencies = ["lamp"]\n# ///\n')
    assert "resolution in" in str(read("tool.py").concerns)


ROW = {"name": "own", "url": HOST}
OF_UV = {
    "index": [{**ROW, "default": True, "explicit": False, "format": "simple"}],
    "pip": {"no-binary": ["lamp"], "only-binary": ["desk"], "index-url": HOST},
    "prerelease-package": {"lamp": "allow"},
    "exclude-newer-package": {"lamp": "2026-01-01"},
    "config-settings": {"a": "b"},
    **{key: [HOST] for key in ("extra-index-url", "find-links", "allow-insecure-host")},
    **{f"no-{key}-package": ["lamp"] for key in ("binary", "build", "sources")},
    **{f"{key}-dependencies": ["lamp"] for key in ("constraint", "override", "exclude")},
    **dict.fromkeys(("no-binary", "no-build", "no-sources", "no-index"), False),
    "index-url": HOST, "index-strategy": "first-index", "resolution": "lowest",
    "prerelease": "allow", "exclude-newer": "2026-01-01", "environments": ["os_name == 'nt'"],
}  # fmt: skip
OF_PROJECT = {
    "workspace": {"members": ["a/*"], "exclude": ["a/b"]},
    "sources": {"lamp": {"index": "own"}},
    "managed": True,
}
OF_POETRY = {
    "source": [{**ROW, "priority": "primary"}],
    "dependencies": {"lamp": {"source": "own"}},
}
OF_PDM = {
    "source": [{**ROW, "type": "index", "verify_ssl": True, "include_packages": ["lamp"]}],
    "resolution": {"respect-source-order": True},
}


def with_wrong_types(value: Any) -> Iterator[Any]:
    """Yield copies of a value, in each of which one part has another type."""
    others: list[Any] = [1, "\0[", [[]], {"a": {}}]
    yield from (each for each in others if type(each) is not type(value))
    if isinstance(value, dict | list):
        for key in value if isinstance(value, dict) else range(len(value)):
            for part in with_wrong_types(value[key]):
                changed = copy.copy(value)
                changed[key] = part
                yield changed


@pytest.mark.parametrize(
    ("name", "valid"),
    [
        ("pyproject.toml", {"uv": OF_UV}),
        ("pyproject.toml", {"uv": {"index": [ROW], **OF_PROJECT}}),
        ("pyproject.toml", {"poetry": OF_POETRY}),
        ("pyproject.toml", {"pdm": OF_PDM}),
        ("uv/uv.toml", OF_UV),
    ],
    ids=["uv", "workspace", "poetry", "pdm", "user"],
)
def test_a_wrong_type_is_an_error_or_is_ignored(name: str, valid: dict[str, Any]) -> None:
    Path("pyproject.toml").write_text(f"{PROJECT}[tool.uv]")
    start = f"{PROJECT}[tool]\n" if name == "pyproject.toml" else ""
    for document in filter(lambda each: isinstance(each, dict), with_wrong_types(valid)):
        Path(name).write_text(start + "\n".join(f"{k} = {as_toml(v)}" for k, v in document.items()))
        read()
        credentials_in_variables(Path.cwd(), os.environ)
        with suppress(DpipError):
            reader = ProjectReader(ProjectFiles(), Path.cwd(), os.environ)
            reader.add_project("pyproject.toml")
            reader.finish()


def lock_with(options: str) -> None:
    Path("pyproject.toml").write_text('[project]\nname = "app"\nversion = "1"\n')
    package = '[[package]]\nname = "app"\nversion = "1"\nsource = { virtual = "." }\n'
    Path("uv.lock").write_text(f"version = 1\n[options]\n{options}\n{package}")


@pytest.mark.parametrize("in_variable", [False, True])
@pytest.mark.parametrize(
    ("value", "recorded", "is_doubt"),
    [
        ("7 days", 'exclude-newer = "0001-01-01T00:00:00Z"\nexclude-newer-span = "P7D"', False),
        ("2026-06-01", 'exclude-newer = "2026-01-02T00:00:00Z"', False),
        ("2025-06-01", 'exclude-newer = "2026-01-02T00:00:00Z"', True),
        ("7 days", "", True),
    ],
)
def test_the_users_cutoff_is_a_doubt_only_if_the_lock_lacks_it(
    monkeypatch, in_variable, value, recorded, is_doubt
):
    lock_with(recorded)
    if in_variable:
        monkeypatch.setenv("UV_EXCLUDE_NEWER", value)
    else:
        Path("uv/uv.toml").write_text(f"exclude-newer = '{value}'")
    needs = read("uv.lock")
    assert bool(needs.concerns) == is_doubt
    assert needs.limits.exclude_newer is not None


@pytest.mark.parametrize(
    "setting",
    [
        "no-proxy = ['a']",
        "no-build-isolation-package = ['a']",
        "extra-build-dependencies.a = ['b']",
    ],
)
def test_a_setting_for_builds_is_no_doubt_if_nothing_is_built(setting):
    lock_with("")
    Path("uv.toml").write_text(setting)
    assert not read("uv.lock").concerns


def test_no_index_is_asked_in_the_place_of_its_mirror():
    lock_with("")
    Path("uv/uv.toml").write_text(f"[[proxy-index]]\nname = 'pypi'\nurl = '{HOST}/mirror'")
    needs = read("uv.lock")
    assert "not its mirror" in str(needs.concerns)
    assert not needs.has_packages


def test_the_index_of_a_script_keeps_its_need_for_a_login():
    rows = [
        'dependencies = ["lamp"]',
        "[tool.uv]",
        'sources.lamp.index = "own"',
        f'index = [{{name = "own", url = "{HOST}/a", explicit = true, authenticate = "always"}}]',
    ]
    Path("tool.py").write_text("".join(f"# {row}\n" for row in ("/// script", *rows, "///")))
    assert read("tool.py").credentials[f"{HOST}/a/"].authenticate == "always"
