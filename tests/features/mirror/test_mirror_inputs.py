"""What the requirements files, projects and lock files of a mirror select."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest
from tests.features.mirror.syncing import closure_without_rules
from tests.lib.fixture_index import FixtureIndex
from tests.lib.wheels import sdist, tar_bytes, wheel

from dpip.__main__ import main
from dpip.base.errors import UsageError
from dpip.features.mirror import mirror
from dpip.settings import Settings
from dpip.simple.model import File, Project

LAMP = Project("lamp", tuple(File(f"lamp-{n}.tar.gz", "", {"sha256": n * 64}) for n in "123"))


def configured(home: Path, files: dict[str, str], *named: str) -> mirror.ConfiguredMirror:
    for name, text in files.items():
        (home / name).write_text(text)
    mirror.write(home, {"requirements": list(named or files)})
    return mirror.read(home)


def kept(found: mirror.ConfiguredMirror) -> str:
    filters = found.selection.filters
    assert found.selection.allow == frozenset({"lamp"})
    excluded = filters.excludes(LAMP)
    return "".join(file.filename[5] for file in LAMP.files if file.filename not in excluded)


def test_each_file_gets_its_releases(tmp_path: Path) -> None:
    files = {"a.txt": f"lamp==1 \\\n --hash=sha256:{'1' * 64}", "b.txt": "lamp==2"}
    assert kept(configured(tmp_path, files)) == "12"


def test_included_files_are_read_and_watched(tmp_path: Path) -> None:
    files = {"a.txt": "-r base.txt\n-c limits.txt", "base.txt": "lamp", "limits.txt": "lamp>1"}
    found = configured(tmp_path, files, "a.txt")
    assert kept(found) == "23"
    assert {path.name for path in found.inputs.texts} == set(files)


@pytest.mark.parametrize("text", ["", "# later", "https://files.example/a-1.tar.gz"])
def test_an_empty_selection_does_not_mean_everything(tmp_path: Path, text: str) -> None:
    with pytest.raises(UsageError, match="no project is named by requirements"):
        configured(tmp_path, {"a.txt": text})


def test_a_lock_file_selects_its_files_for_all_platforms(tmp_path: Path) -> None:
    lock = """version = 1
[[package]]
name = "app"
source = { editable = "." }
dependencies = [{ name = "lamp", marker = "sys_platform == 'win32'" }]
"""
    for version, digest in (("1", "f"), ("2", "2")):
        lock += f'[[package]]\nname = "lamp"\nversion = "{version}"\n'
        lock += f'sdist = {{ hash = "sha256:{digest * 64}" }}\n'
    assert kept(configured(tmp_path, {"uv.lock": lock})) == "2"


def test_a_package_with_a_source_is_not_mirrored_from_upstream(tmp_path: Path) -> None:
    text = """[project]
name = "app"
dependencies = ["inhouse"]
[dependency-groups]
dev = ["lamp<3"]
[tool.uv]
sources.inhouse = {index = "own"}
index = [{name = "own", url = "https://own.example", explicit = true}]
"""
    found = configured(tmp_path, {"pyproject.toml": text})
    assert kept(found) == "12"
    [warning] = found.inputs.warnings
    assert warning.endswith("pyproject.toml, line 7: inhouse is from another index")


def test_dependencies_are_also_resolved_under_the_constraints(tmp_path: Path) -> None:
    found = configured(
        tmp_path,
        {"a.txt": "shade\n-c c.txt\ninhouse @ git+ssh://git.invalid/a", "c.txt": "lamp<2"},
        "a.txt",
    )
    with FixtureIndex() as index:
        index.add("shade", wheel("shade", "1", requires=["lamp", "inhouse"]))
        index.add("lamp", wheel("lamp", "1"), wheel("lamp", "2"))
        settings = Settings(home=tmp_path, index_url=index.url)
        closure, _ = closure_without_rules(settings, found.selection, found.inputs.installs)
    assert "lamp-1-py3-none-any.whl" in closure["lamp"]
    assert index.count("/simple/inhouse") == 0


def test_a_mirror_of_a_file_has_what_pip_needs_to_install_it(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    home, path = tmp_path / "home", tmp_path / "a.txt"
    path.write_text("--extra-index-url https://me:secret@own.example/simple\nshade")
    init = ["mirror", "init", "--home", str(home), "-r", str(path)]
    assert main(init) == 2
    assert "takes packages from https://own.example/simple" in capsys.readouterr().err
    assert not (home / "mirror.toml").exists()
    assert main([*init, "--ignore-indexes"]) == 0
    found = mirror.read(home)
    assert found.selection.with_dependencies
    with FixtureIndex() as index:
        index.add("shade", wheel("shade", "1", requires=["lamp"]))
        index.add("lamp", sdist("lamp", "1"))
        index.add("setuptools", wheel("setuptools", "80"))
        index.add("wheel", wheel("wheel", "1"))
        settings = Settings(home=home, index_url=index.url)
        closure, problems = closure_without_rules(settings, found.selection, found.inputs.installs)
    assert (set(closure), problems) == ({"shade", "lamp", "setuptools", "wheel"}, [])


def test_a_build_does_not_bring_the_namesake_of_a_local_project(tmp_path: Path) -> None:
    (tmp_path / "own").mkdir()
    (tmp_path / "own" / "pyproject.toml").write_text('[project]\nname = "own"\nversion = "1"')
    found = configured(tmp_path, {"a.txt": "./own\nlamp"})
    text = b'[project]\nname = "lamp"\nversion = "1"\n[build-system]\nrequires = ["own"]\n'
    content = tar_bytes({"lamp-1/pyproject.toml": text + b'build-backend = "own"'})
    with FixtureIndex() as index:
        index.add("lamp", replace(sdist("lamp", "1"), content=content))
        index.add("own", wheel("own", "9"))
        settings = Settings(home=tmp_path, index_url=index.url)
        closure, _ = closure_without_rules(settings, found.selection, found.inputs.installs)
    assert "lamp" in closure
    assert "own" not in closure


def test_a_package_that_is_local_in_some_environments_is_named(tmp_path: Path) -> None:
    (tmp_path / "own").mkdir()
    (tmp_path / "own" / "pyproject.toml").write_text('[project]\nname = "own"\nversion = "1"')
    source = """[tool.uv.sources]\nown = {path = "own", marker = "os_name == 'nt'"}"""
    text = f'[project]\nname = "app"\nversion = "1"\ndependencies = ["own", "lamp"]\n{source}'
    warnings = configured(tmp_path, {"pyproject.toml": text}).inputs.warnings
    assert any("own is left out for all environments" in each for each in warnings)


@pytest.mark.parametrize(("platform", "is_named"), [("win_amd64", True), ("any", False)])
def test_a_linked_wheel_for_some_platforms_is_named(
    tmp_path: Path, platform: str, is_named: bool
) -> None:
    (tmp_path / "wheels").mkdir()
    (tmp_path / f"wheels/own-1-py3-none-{platform}.whl").write_bytes(wheel("own", "1").content)
    warnings = configured(tmp_path, {"a.txt": "-f wheels\nown\nlamp"}).inputs.warnings
    assert any("own is left out for all environments" in each for each in warnings) == is_named


def test_another_index_of_a_lock_file_is_named(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    lock = 'version = 1\n[[package]]\nname = "inhouse"\nversion = "1"\n'
    (path := tmp_path / "uv.lock").write_text(lock + 'source.registry = "https://own.example/s"')
    assert main(["mirror", "init", "--home", str(tmp_path), "-r", str(path)]) == 2
    assert "takes packages from https://own.example/s" in capsys.readouterr().err


@pytest.mark.process
def test_a_sync_stops_when_a_file_has_gained_an_index(machine, index):
    machine.write({"a.txt": "inhouse"})
    machine.dpip("mirror", "init", "-r", "a.txt")
    machine.write({"a.txt": "--extra-index-url https://own.example/s\ninhouse"})
    assert "--ignore-indexes" in machine.dpip("mirror", "sync", code=2).stderr
    assert not index.count("/simple/inhouse")


@pytest.mark.parametrize("variable", ["PIP_EXTRA_INDEX_URL", "PIP_FIND_LINKS", "UV_DEFAULT_INDEX"])
def test_an_index_in_the_settings_is_like_one_in_the_file(tmp_path, monkeypatch, capsys, variable):
    (path := tmp_path / "a.txt").write_text("inhouse")
    monkeypatch.setenv(variable, "https://me:secret@own.example/s")
    init = ["mirror", "init", "--home", str(tmp_path / "home"), "-r", str(path)]
    assert main(init) == 2
    assert "takes packages from https://own.example/s" in capsys.readouterr().err
    assert main([*init, "--ignore-indexes"]) == 0


def test_a_mirror_without_any_project_says_why(tmp_path, capsys):
    (path := tmp_path / "pyproject.toml").write_text("""[project]
name = "app"
dependencies = ["inhouse"]
[tool.uv]
sources.inhouse = {index = "own"}
index = [{name = "own", url = "https://own.example", explicit = true}]
""")
    assert main(["mirror", "init", "--home", str(tmp_path / "home"), "-r", str(path)]) == 2
    assert "inhouse is from another index" in capsys.readouterr().err
