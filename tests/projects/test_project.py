"""The value for a project, and files as people save them."""

from pathlib import Path

import pytest
from tests.features.prefetch.reading.first_step import doubts, problems, read

from dpip import projects, settings
from dpip.base.errors import UsageError
from dpip.base.files import toml
from dpip.base.http.credentials import Login
from dpip.features.mirror import mirror
from dpip.projects import conda
from dpip.projects.indexes import credentials_in_variables
from dpip.projects.sources import TreeReader
from dpip.resolver.config import SourceTree

HEAD = "[project]\nname = 'room'\nversion = '1'\ndependencies = ['lamp']\n"
ENCODINGS = ["utf-8", "utf-8-sig", "utf-16", "utf-32"]


@pytest.fixture(autouse=True)
def _in_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def write(files, encoding="utf-8"):
    for name, text in files.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(text, encoding, newline="\r\n")


def names(task):
    return [each.requirement.name for each in task.needs.requirements.everything.requirements]


@pytest.mark.parametrize("encoding", ENCODINGS)
@pytest.mark.parametrize(
    ("name", "text"),
    [
        ("Requirements.txt", "# Zoë\nlamp\n"),
        ("Requirements/BASE.TXT", "lamp\n"),
        ("Environment.yml", "dependencies: [python=3.12, {pip: [lamp]}]\n"),
        ("pyproject.toml", HEAD),
    ],
)
def test_a_search_reads_files_however_they_are_saved(name, text, encoding):
    write({name: text}, encoding)
    assert names(read([Path()], ["3.12"])[0]) == ["lamp"]


def test_a_file_that_its_tool_would_not_find_is_named(capsys):
    write({"PyProject.toml": HEAD})
    read([Path()])
    assert "PyProject.toml is not read" in capsys.readouterr().err


def test_an_environment_file_that_cannot_be_decoded_is_reported():
    write({"environment.yml": "# Zoë\ndependencies: [{pip: [lamp]}]\n"}, "cp1252")
    assert "cannot read" in problems(read([Path()], ["3.12"])[0].needs)[0]


@pytest.mark.parametrize("encoding", ENCODINGS)
def test_dpip_reads_its_own_settings_however_they_are_saved(tmp_path, encoding):
    write({"config.toml": "port = 1234\n", "mirror.toml": "[mirror]\nallow = ['lamp']\n"}, encoding)
    assert settings.load({"home": tmp_path}).port == 1234
    assert toml.read_document(tmp_path / "config.toml")["port"] == 1234
    assert mirror.read(tmp_path).selection.allow == {"lamp"}


@pytest.mark.parametrize(
    ("spec", "pythons"),
    [
        ("python>=3.12,<3.13", ["3.12"]),
        ("python >=3.10, <3.12", ["3.10", "3.11"]),
        ("conda-forge::python=3.12.4=h1_0", ["3.12.4"]),
        ("python 3.12.* *_cpython", ["3.12"]),
        ("python=3.11|3.12", ["3.11", "3.12"]),
        ("python-dotenv=1.0", None),
        ("python_abi=3.12", None),
        ("python >=3.10,<3.11.0a0", ["3.10"]),
        ("python>=3.10.2,<3.10.9", ["3.10"]),
        ("python[version=3.12.*]", ["3.12"]),
        ('python[build=*_cpython, version=">=3.11,<3.12"]', ["3.11"]),
        ("Python=3.12", ["3.12"]),
        ("python=3.13.0rc1", ["3.13.0"]),
        ("python=2.7", []),
        ("python=newest", []),
    ],
)
def test_the_pythons_of_an_environment_file(spec, pythons):
    write({"environment.yml": f"dependencies: ['{spec}']\n"})
    assert conda.pythons_of(Path("environment.yml")) == pythons


def test_an_open_range_gives_a_python_that_it_admits_and_a_doubt():
    write({"environment.yml": "dependencies: ['python>=3.17', {pip: [lamp]}]\n"})
    [task] = read([Path()])
    assert task.python == "3.17"
    assert "conda may choose another" in doubts(task.needs)[0]


def test_a_named_file_with_inline_metadata_is_a_script():
    write({"report": "#!/bin/sh\n# /// script\n# dependencies = ['rug']\n# ///\nimport rug\n"})
    assert names(read([Path("report")], ["3.12"])[0]) == ["rug"]


def test_what_changes_the_result_is_apart_from_warnings():
    write({"pyproject.toml": HEAD + "[tool.uv]\ndependency-metadata = [{name = 'lamp'}]\nnew = 1"})
    [deciding], [other], _ = projects.read(Path("pyproject.toml")).not_understood
    assert "dependency-metadata" in deciding
    assert "tool.uv.new" in other


def test_settings_that_cannot_be_read_let_no_name_fall_through():
    write({"pyproject.toml": HEAD, "pdm.toml": "[pypi"})
    assert "may name an index" in problems(read([Path()], ["3.12"])[0].needs)[0]


ACME = "'https://acme.example/simple/'"


@pytest.mark.parametrize(
    ("tables", "beside"),
    [
        ("[tool.poetry]", {"pdm.toml": f"pypi.url = {ACME}"}),
        (f"[tool.poetry]\n[[tool.pdm.source]]\nname = 'pypi'\nurl = {ACME}", {}),
        (f"[tool.poetry]\n[[tool.uv.index]]\nurl = {ACME}", {}),
        (f"[tool.pdm.scripts]\n[tool.uv]\nindex-url = {ACME}", {}),
        ("[tool.pdm.scripts]", {"uv.toml": f"[[index]]\nurl = {ACME}"}),
    ],
)
def test_the_table_of_another_tool_hides_no_index(tables, beside):
    write({"pyproject.toml": HEAD + tables, **beside})
    assert projects.read(Path("pyproject.toml")).indexes.urls == (ACME.strip("'"),)


@pytest.mark.parametrize(("key", "beside"), [("'pypi.url'", {}), ("pypi.url", {"uv.lock": ""})])
def test_a_resolution_gets_the_index_in_pdm_toml(key, beside):
    write({"pyproject.toml": HEAD, "pdm.toml": f"{key} = {ACME}", **beside})
    found = projects.read(Path("pyproject.toml")).for_other_tools()
    assert [each.indexes.urls for each in found] == [(ACME.strip("'"),)]


def test_the_python_of_pdm_marks_its_project():
    write({"pyproject.toml": HEAD, ".pdm-python": "/usr/bin/python3"})
    environ = {"PDM_PYPI_URL": ACME.strip("'")}
    assert projects.read(Path("pyproject.toml"), environ=environ).indexes.urls == (ACME.strip("'"),)


@pytest.mark.parametrize("in_file", [False, True])
@pytest.mark.parametrize(
    ("url", "counts"), [(ACME.strip("'"), True), ("http://127.0.0.1:4747/dpip/simple/", False)]
)
def test_the_mirror_of_poetry_replaces_pypi(url, counts, in_file):
    own = f"plugins.pypi_mirror.url = '{url}'" if in_file else ""
    write({"pyproject.toml": HEAD + "[tool.poetry]", "poetry.toml": own})
    environ = {} if in_file else {"POETRY_PYPI_MIRROR_URL": url}
    [index] = projects.read(Path("pyproject.toml"), environ=environ).indexes.asked
    assert (index.url, index.is_default) == (url if counts else "", True)


def test_indexes_of_two_tools_need_a_lock_file():
    tables = f"[[tool.uv.index]]\nurl = {ACME}\n[[tool.pdm.source]]\nname = 'a'\nurl = {ACME}"
    write({"pyproject.toml": HEAD + tables})
    assert "indexes for uv and pdm" in problems(read([Path()], ["3.12"])[0].needs)[0]
    with pytest.raises(UsageError, match="indexes for uv and pdm"):
        mirror.parse(Path.cwd(), {"requirements": ["pyproject.toml"]})
    write({"uv.lock": ""})
    assert projects.read(Path("pyproject.toml")).indexes.strategy == "first-index"


@pytest.mark.parametrize(
    ("tables", "of_pdm", "reason"),
    [
        (f"[[tool.uv.index]]\nurl = {ACME}\nexplicit = 'false'", "", "explicit must be"),
        (f"[[tool.uv.index]]\nuri = {ACME}", "", "has no url"),
        (f"[[tool.poetry]]\nsource = [{{name = 'a', url = {ACME}}}]", "", "must be a table"),
        ("", f"[[pypi]]\nurl = {ACME}", "must be a table"),
        ("", f"[[pypi.acme]]\nurl = {ACME}", "must be a table"),
    ],
)
def test_a_malformed_index_lets_no_name_fall_through(tables, of_pdm, reason):
    write({"pyproject.toml": HEAD + tables} | ({"pdm.toml": of_pdm} if of_pdm else {}))
    assert reason in problems(read([Path()], ["3.12"])[0].needs)[0]
    with pytest.raises(UsageError, match=reason):
        mirror.parse(Path.cwd(), {"requirements": ["pyproject.toml"]})


@pytest.mark.parametrize(("host", "gets_it"), [("acme.example", True), ("stranger.example", False)])
def test_a_password_in_the_settings_of_pdm_stays_with_its_host(tmp_path, host, gets_it):
    own = "[pypi.acme]\nurl = 'https://acme.example/a'\nusername = 'me'\npassword = 's3cret'"
    source = f"[[tool.pdm.source]]\nname = 'acme'\nurl = 'https://{host}/b'"
    write({"own.toml": own, "app/pyproject.toml": HEAD + source})
    environ = {"PDM_CONFIG_FILE": str(tmp_path / "own.toml")}
    found = credentials_in_variables(tmp_path / "app", environ)
    assert found == ({f"https://{host}/b/": Login("me", "s3cret")} if gets_it else {})
    indexes = projects.read(Path("app/pyproject.toml"), environ=environ).indexes
    assert "s3cret" not in str(indexes)


def test_a_workspace_is_read_once_and_has_only_managed_members(tmp_path):
    members = {f"libs/{x}/pyproject.toml": HEAD.replace("room", x) for x in "abc"}
    members["libs/c/pyproject.toml"] += "[tool.uv]\nmanaged = false"
    write({"pyproject.toml": HEAD + "[tool.uv.workspace]\nmembers = ['libs/*']", **members})
    assert projects.read(Path("libs/a/pyproject.toml")).members.keys() == {"room", "a", "b"}
    reader = TreeReader()
    first, second = (reader(SourceTree(tmp_path / "libs" / x), None).sources({}) for x in "ab")
    assert [*map(id, first)] == [*map(id, second)] != []
