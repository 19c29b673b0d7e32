"""`dpip pack` takes the versions, files and commits in the project's lock file."""

from __future__ import annotations

import hashlib
import subprocess
import zipfile
from pathlib import Path

import pytest
from tests.features.pack.packing import pack, source_project
from tests.lib.fixture_index import FixtureIndex
from tests.lib.wheels import wheel

pytestmark = pytest.mark.process

DESK = wheel("desk", "2.0")
FILES = (
    f"[{{file = '{DESK.filename}', hash = 'sha256:{hashlib.sha256(DESK.content).hexdigest()}'}}]"
)
PACKAGE = "[[package]]\nname = 'desk'\nversion = '2.0'\n"
LOCKS = {
    "uv.lock": "version = 1\n[[package]]\nname = 'lib'\nsource.editable = '.'\n"
    f"dependencies = [{{name = 'desk'}}]\n{PACKAGE}source.registry = 'MAIN'\nwheels = {FILES}",
    "poetry.lock": f"{PACKAGE}files = {FILES}",
    "pdm.lock": f"{PACKAGE}files = {FILES}",
    "pylock.toml": f"[[packages]]\nname = 'desk'\nversion = '2.0'\n[[packages.wheels]]\n"
    f"url = 'https://files.example/{DESK.filename}'\nhashes.sha256 = '{DESK.sha256}'",
}
OPTIONS = ("-m", "lib:__version__", "--python-version", "3.12")


def contents(path: Path) -> bytes:
    with zipfile.ZipFile(path) as archive:
        return b"".join(map(archive.read, archive.namelist()))


@pytest.mark.full_except("uv.lock")
@pytest.mark.parametrize("name", LOCKS)
def test_the_locked_versions_are_packed(
    tmp_path: Path, name: str, capsys: pytest.CaptureFixture[str]
) -> None:
    project = source_project(tmp_path, "py3-none-any")
    settings = project / "pyproject.toml"
    settings.write_text(settings.read_text() + "dependencies = ['desk', 'rug']")
    with FixtureIndex() as index, FixtureIndex() as extra:
        index.add("desk", DESK, wheel("desk", "3.0"))
        index.add("rug", wheel("rug", "1.0"))
        extra.add("desk", wheel("desk", "1.0"))
        (project / name).write_text(LOCKS[name].replace("MAIN", index.url))
        argv = (*OPTIONS, "--extra-index-url", extra.url)
        assert b"desk-2.0" in contents(pack(tmp_path, index, str(project), *argv))
        assert f"warning: {name} does not lock rug\n" in capsys.readouterr().err
        assert b"desk-1.0" in contents(pack(tmp_path, index, str(project), *argv, "--no-lock"))
        pack(tmp_path, index, str(project), "desk>2", *argv, code=1)
        assert f"{name}: update it, or use --no-lock" in capsys.readouterr().err


@pytest.mark.full
def test_the_locked_commit_is_packed(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    library = source_project(tmp_path, "py3-none-any")

    def git(*argv: str) -> str:
        author = ("-c", "user.name=a", "-c", "user.email=a@example.org")
        return subprocess.check_output(["git", *author, *argv], cwd=library, text=True).strip()

    git("init", "-b", "main")
    git("add", ".")
    git("commit", "-m", "Good")
    url = library.as_uri()
    entry = f"name = 'lib'\ngit = '{url}'\nref = 'main'\nrevision = '{git('rev-parse', 'HEAD')}'"
    other = f"name = 'other'\ngit = '{url}'\nref = 'main'\nrevision = '{'0' * 40}'"
    other += "\nsubdirectory = 'other'"
    (tmp_path / "pdm.lock").write_text(f"[[package]]\n{other}\n[[package]]\n{entry}")
    git("commit", "--allow-empty", "-m", "Better")
    git("tag", "v2")
    git("rm", "backend.py")
    git("commit", "-m", "Broken")
    project = tmp_path / "pyproject.toml"
    project.write_text(f"[project]\nname = 'a'\ndependencies = ['lib @ git+{url}@main']")
    with FixtureIndex() as index:
        pack(tmp_path, index, "-r", str(project), *OPTIONS)
        pack(tmp_path, index, "-r", str(project), *OPTIONS, "--no-lock", code=1)
        project.write_text(project.read_text().replace("@main", "@v2"))
        pack(tmp_path, index, "-r", str(project), *OPTIONS, code=1)
        assert "name another repository or revision" in capsys.readouterr().err


@pytest.mark.parametrize(
    "source",
    [
        f"vcs = {{url = 'https://git.example/desk', commit-id = '{'0' * 40}'}}",
        f"archive = {{url = 'https://git.example/desk.zip', hashes.sha256 = '{'0' * 64}'}}",
        "directory = {path = '../desk'}",
    ],
    ids=["git", "archive", "folder"],
)
def test_an_index_does_not_replace_a_locked_fork(tmp_path: Path, source: str) -> None:
    project = tmp_path / "pyproject.toml"
    project.write_text("[project]\nname = 'a'\ndependencies = ['desk']")
    (tmp_path / "pylock.toml").write_text(f"[[packages]]\nname = 'desk'\n{source}")
    argv = ("-r", str(project), "-m", "desk:__version__", "--python-version", "3.12")
    with FixtureIndex() as index:
        index.add("desk", DESK)
        pack(tmp_path, index, *argv, code=1)
        pack(tmp_path, index, *argv, "--no-lock")


def test_a_wheel_that_is_locked_to_a_folder_of_links_is_taken_from_there(tmp_path: Path) -> None:
    project = tmp_path / "pyproject.toml"
    project.write_text("[project]\nname = 'a'\ndependencies = ['desk']")
    lock = LOCKS["uv.lock"].replace("MAIN", "wheels")
    (tmp_path / "uv.lock").write_text(lock.replace(FILES, f"[{{path = '{DESK.filename}'}}]"))
    (tmp_path / "wheels").mkdir()
    for archive in (DESK, wheel("desk", "3.0")):
        (tmp_path / "wheels" / archive.filename).write_bytes(archive.content)
    argv = ("-r", str(project), "-m", "desk:__version__", "--python-version", "3.12")
    with FixtureIndex() as index:
        assert b"desk-2.0" in contents(pack(tmp_path, index, *argv, "-f", f"{tmp_path}/wheels"))
        index.add("desk", wheel("desk", "2.0", size=1))
        pack(tmp_path, index, *argv, "--refresh", code=1)


def test_the_lock_holds_for_the_pythons_that_its_marker_leaves_out(tmp_path: Path) -> None:
    project = tmp_path / "pyproject.toml"
    project.write_text("[project]\nname = 'a'\ndependencies = ['desk']")
    marked = "'2.0'\nmarker = \"python_version >= '3.12'\""
    (tmp_path / "pylock.toml").write_text(LOCKS["pylock.toml"].replace("'2.0'", marked))
    with FixtureIndex() as index:
        index.add("desk", DESK, wheel("desk", "3.0"))
        archive = pack(tmp_path, index, "-r", str(project), "-m", "desk:__version__")
    assert b"desk-3.0" not in contents(archive)


def test_only_an_override_of_the_command_lifts_the_lock(tmp_path: Path) -> None:
    project = tmp_path / "pyproject.toml"
    tables = "[tool.uv]\noverride-dependencies = ['desk>=1']"
    project.write_text(f"[project]\nname = 'a'\ndependencies = ['desk']\n{tables}")
    (tmp_path / "pylock.toml").write_text(LOCKS["pylock.toml"])
    (tmp_path / "overrides.txt").write_text("desk>=2")
    argv = ("-r", str(project), "-m", "desk:__version__", "--python-version", "3.12")
    with FixtureIndex() as index:
        index.add("desk", wheel("desk", "3.0"))
        pack(tmp_path, index, *argv, code=1)
        pack(tmp_path, index, *argv, "--override", f"{tmp_path}/overrides.txt")
        index.add("desk", DESK)
        assert b"desk-2.0" in contents(pack(tmp_path, index, *argv, "--refresh"))
