"""What `dpip pack` puts into an archive, and what it refuses. Other machines are pretended."""

from __future__ import annotations

import ast
import json
import sys
import zipfile
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from tests.features.pack.packing import SCRIPTS, pack, tagged
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip
from tests.lib.systems import not_on_windows
from tests.lib.wheels import Archive, sdist, wheel

from dpip.features.pack.archive import launcher_sources
from dpip.installer.compatibility import (
    Interpreter,
    PlatformTag,
    choose,
    this_interpreter,
)
from dpip.resolver.markers.environment import target

Capture = pytest.CaptureFixture[str]
LINUX, ARM, MUSL = "manylinux_2_28_x86_64", "manylinux_2_28_aarch64", "musllinux_1_2_x86_64"
MAC, WINDOWS = "macosx_14_0_arm64", "win_amd64"


@pytest.fixture
def index() -> Iterator[FixtureIndex]:
    with FixtureIndex() as index:
        yield index


def app(*requires: str, python: str | None = None) -> Archive:
    return wheel("app", "1.0", requires=requires, requires_python=python, files=SCRIPTS)


def lock_of(archive: Path) -> dict[str, Any]:
    with zipfile.ZipFile(archive) as packed:
        return dict(json.loads(packed.read("lock.json")))


def installs(archive: Path, python: str, platform: str = LINUX, abi: str = "") -> list[str] | None:
    """Return the wheels besides app's that a first start would install, or None if it refuses."""
    version = tuple(map(int, python.split(".")))
    variables = dict(target(python, None, [platform]).variables)
    there = Interpreter(version, abi or f"cp3{version[1]}", PlatformTag.parse(platform), variables)
    lock = lock_of(archive)
    entry = choose(lock, there)
    if entry is None:
        return None
    names = (lock["files"][each]["filename"] for each in entry["files"])
    return [n.removesuffix(".whl").removesuffix("-py3-none-any") for n in names if n[:4] != "app-"]


def included(archive: Path) -> set[str]:
    files = lock_of(archive)["files"].values()
    return {file["filename"].partition("-")[0] for file in files if "url" not in file}


def test_the_same_answer_packs_to_the_same_bytes(index: FixtureIndex, tmp_path: Path) -> None:
    index.add("app", app())
    first = pack(tmp_path, index, "app").read_bytes()
    assert pack(tmp_path, index, "app").read_bytes() == first


@pytest.mark.parametrize("module", launcher_sources())
def test_the_launcher_needs_only_python_3_9(module: str) -> None:
    for node in ast.walk(ast.parse(launcher_sources()[module], feature_version=(3, 9))):
        if isinstance(node, ast.Import):
            assert {each.name.partition(".")[0] for each in node.names} <= sys.stdlib_module_names
        elif isinstance(node, ast.ImportFrom) and not node.level:
            assert str(node.module).partition(".")[0] in sys.stdlib_module_names


def test_a_pure_program_runs_on_future_pythons_and_anywhere(
    index: FixtureIndex, tmp_path: Path, capsys: Capture
) -> None:
    index.add("app", app("never; extra == 'test' and sys_platform == 'win32'"))
    archive = pack(tmp_path, index, "app")
    assert "runs with Python 3.9 and later on any platform\n" in capsys.readouterr().err
    for python in ("3.9.0", "3.15.1", "3.16.0", "3.77.2"):
        assert installs(archive, python) == installs(archive, python, WINDOWS, "pypy3_pp73") == []


def test_dependencies_follow_the_python_and_the_platform(
    index: FixtureIndex, tmp_path: Path
) -> None:
    markers = {
        "colors": "sys_platform == 'win32'",
        "timeout": "python_full_version < '3.11.3'",
        "battery": "python_version >= '3.19'",
    }
    index.add("app", app(*(f"{name}; {marker}" for name, marker in markers.items())))
    for name in markers:
        index.add(name, wheel(name, "1"))
    archive = pack(tmp_path, index, "app")
    assert installs(archive, "3.11.2") == ["timeout-1"]
    assert installs(archive, "3.11.3") == installs(archive, "3.18.9", MAC) == []
    assert installs(archive, "3.12.0", WINDOWS) == ["colors-1"]
    assert installs(archive, "3.19.0", MUSL) == installs(archive, "3.50.0") == ["battery-1"]


def test_only_the_pythons_that_the_program_supports_are_named(
    index: FixtureIndex, tmp_path: Path, capsys: Capture
) -> None:
    index.add("app", app(python=">=3.10.2,<3.13"))
    archive = pack(tmp_path, index, "app")
    said = capsys.readouterr().err
    assert "runs with Python 3.10.2 to 3.12 on" in said
    assert "Python 3.13, 3.14, 3.15 left out: app 1.0 requires Python" in said
    found = [installs(archive, each) for each in ("3.10.1", "3.10.2", "3.12.9", "3.13.0")]
    assert found == [None, [], [], None]
    assert installs(pack(tmp_path, index, "app", "--python-version=3.13"), "3.13.0") == []


def test_a_named_patch_version_does_not_narrow_an_open_range(
    index: FixtureIndex, tmp_path: Path
) -> None:
    index.add("app", app())
    archive = pack(tmp_path, index, "app", "--python-version=3.10+", "--python-version=3.12.4")
    assert installs(archive, "3.12.3") == []


def test_named_patch_versions_must_work(index: FixtureIndex, tmp_path: Path) -> None:
    index.add("app", app(python=">=3.10.2"))
    pack(tmp_path, index, "app", "--python-version=3.10.1", "--python-version=3.10.5", code=1)
    archive = pack(tmp_path, index, "app", "--python-version=3.10.5")
    assert (installs(archive, "3.10.5"), installs(archive, "3.11.0")) == ([], None)


def test_the_pythons_of_a_project_are_obeyed(index: FixtureIndex, tmp_path: Path) -> None:
    index.add("app", app())
    project = tmp_path / "pyproject.toml"
    project.write_text(
        '[project]\nname = "x"\nversion = "1"\nrequires-python = ">=3.14"\ndependencies = ["app"]'
    )
    archive = pack(tmp_path, index, "-r", str(project))
    assert (installs(archive, "3.13.0"), installs(archive, "3.14.0")) == (None, [])


def test_sources_follow_the_platform(index: FixtureIndex, tmp_path: Path) -> None:
    index.add("lib", wheel("lib", "9"))
    (tmp_path / "lib-1-py3-none-any.whl").write_bytes(wheel("lib", "1").content)
    project = tmp_path / "pyproject.toml"
    project.write_text(
        '[project]\nname = "x"\nversion = "1"\ndependencies = ["lib"]\n[tool.uv.sources]\n'
        """lib = {path = "lib-1-py3-none-any.whl", marker = "sys_platform == 'win32'"}"""
    )
    archive = pack(tmp_path, index, "-r", str(project), "-m", "code")
    assert installs(archive, "3.12.0") == ["lib-9"]
    assert installs(archive, "3.12.0", WINDOWS) == ["lib-1"]


def test_one_wheel_may_have_a_name_for_each_platform(index: FixtureIndex, tmp_path: Path) -> None:
    index.add("app", app("lib"))
    for platform in (LINUX, WINDOWS):
        index.add("lib", replace(wheel("lib", "1"), filename=f"lib-1-py3-none-{platform}.whl"))
    archive = pack(tmp_path, index, "app", "--python-platform=linux", "--python-platform=windows")
    assert installs(archive, "3.12.0", LINUX)
    assert installs(archive, "3.12.0", WINDOWS)


def test_what_a_project_excludes_does_not_come_from_the_system(
    index: FixtureIndex, tmp_path: Path
) -> None:
    index.add("app", app("lib"))
    project = tmp_path / "pyproject.toml"
    tables = '[tool.uv]\nexclude-dependencies = ["lib"]'
    project.write_text(f'[project]\nname = "x"\ndependencies = ["app"]\n{tables}')
    assert not lock_of(pack(tmp_path, index, "-r", str(project)))["system_packages"]


def test_other_versions_on_old_pythons_are_reported(
    index: FixtureIndex, tmp_path: Path, capsys: Capture
) -> None:
    old = {"app-0.9.dist-info/entry_points.txt": b"[console_scripts]\napp = app:main"}
    index.add("app", wheel("app", "0.9", files=old), app(python=">=3.10"))
    pack(tmp_path, index, "app")
    assert "app 0.9 on Python 3.9; app 1.0 on Python 3.10 and later" in capsys.readouterr().err


@pytest.fixture
def compiled(index: FixtureIndex) -> FixtureIndex:
    index.add("app", app("lib"))
    platforms = ("manylinux2014_x86_64", "manylinux2014_aarch64", "macosx_11_0_universal2", WINDOWS)
    tags = [f"cp312-cp312-{each}" for each in platforms] + [f"cp314-abi3-{LINUX}"]
    index.add("lib", sdist("lib", "1"), *(tagged(wheel("lib", "1"), tag) for tag in tags))
    return index


def test_compiled_code_runs_on_the_named_platforms_only(
    compiled: FixtureIndex, tmp_path: Path
) -> None:
    argv = ["--python-platform=aarch64-unknown-linux-gnu", "--python-platform=windows"]
    archive = pack(tmp_path, compiled, "app", "--only-binary=lib", *argv)
    assert installs(archive, "3.12.1", ARM) == ["lib-1-cp312-cp312-manylinux2014_aarch64"]
    assert installs(archive, "3.12.1", WINDOWS) == ["lib-1-cp312-cp312-win_amd64"]
    for platform in (LINUX, MAC, "musllinux_1_2_aarch64", "manylinux_2_12_aarch64", "win32"):
        assert installs(archive, "3.12.1", platform) is None
    assert installs(archive, "3.12.1", ARM, "cp312t") is installs(archive, "3.13.0", ARM) is None


def test_universal_means_the_common_platforms(compiled: FixtureIndex, tmp_path: Path) -> None:
    archive = pack(tmp_path, compiled, "app", "--universal", "--python-version=3.12")
    for platform in (LINUX, ARM, MAC, "macosx_11_0_x86_64", WINDOWS):
        assert len(installs(archive, "3.12.0", platform) or ()) == 1
    assert installs(archive, "3.12.0", "macosx_10_15_x86_64") is None


def test_a_platform_that_was_not_named_is_left_out_with_a_warning(
    index: FixtureIndex, tmp_path: Path, capsys: Capture
) -> None:
    index.add("app", app("missing; sys_platform == 'darwin'"))
    archive = pack(tmp_path, index, "app", "--python-version=3.12")
    assert installs(archive, "3.12.0", WINDOWS) == []
    assert installs(archive, "3.12.0", MAC) is None
    warning = "Python 3.12 on aarch64-apple-darwin: the requirements have no solution\n"
    assert f"warning: cannot pack for {warning}" in capsys.readouterr().err


def test_the_stable_abi_runs_on_future_pythons(compiled: FixtureIndex, tmp_path: Path) -> None:
    archive = pack(tmp_path, compiled, "app", "--python-platform=linux", "--python-version=3.14+")
    assert installs(archive, "3.30.0") == [f"lib-1-cp314-abi3-{LINUX}"]
    assert installs(archive, "3.30.0", abi="cp330t") is installs(archive, "3.12.0") is None


@pytest.mark.parametrize(
    ("argv", "message"),
    [
        (["--python-version=3.12", "--python-version=3.10"], "Python 3.10 on linux: lib 1 has"),
        (["--python-platform=x86_64-linux-musl", "--only-binary=lib"], "musl: no solution found"),
        (["lib>1"], "no version of lib matches"),
    ],
)
def test_a_named_target_that_cannot_work_is_refused(
    compiled: FixtureIndex, tmp_path: Path, capsys: Capture, argv: list[str], message: str
) -> None:
    archive = pack(tmp_path, compiled, "app", *argv, "--python-platform=linux", code=1)
    assert message in capsys.readouterr().err
    assert not archive.exists()


def test_a_dependency_on_the_kernel_of_another_machine_is_refused(
    index: FixtureIndex, tmp_path: Path, capsys: Capture
) -> None:
    index.add("app", app("lib; platform_release < '20' and sys_platform == 'win32'"))
    index.add("lib", wheel("lib", "1"))
    pack(tmp_path, index, "app", "--python-platform=linux")
    pack(tmp_path, index, "app", "--python-platform=windows", code=1)
    assert "platform_release, which is not known" in capsys.readouterr().err


def test_this_machine_supports_the_tags_that_packaging_lists() -> None:
    here = this_interpreter()
    for platform in target(None, None).tags.platforms:
        assert here.supports(f"{here.abi}-{here.abi}-{platform}") or "fat" in platform


@pytest.mark.parametrize(
    ("files", "script"),
    [
        ({"tool-1.dist-info/entry_points.txt": b"[console_scripts]\nonly = tool:a [x]"}, "only"),
        ({"tool-1.dist-info/entry_points.txt": b"[gui_scripts]\nb = tool:a\nTool=tool:a"}, "Tool"),
        ({"tool-1.data/scripts/tool": b"\x7fELF"}, "tool"),
        ({"tool-1.data/scripts/tool.exe": b"MZ"}, "tool"),
    ],
)
def test_the_default_script(
    index: FixtureIndex, tmp_path: Path, files: dict[str, bytes], script: str
) -> None:
    index.add("tool", wheel("tool", "1", requires=["app"], files=files))
    index.add("app", app())
    entries = lock_of(pack(tmp_path, index, "tool"))["environments"]
    assert {each["program"]["script"] for each in entries} == {script}


@pytest.mark.parametrize(
    ("argv", "message"),
    [
        (["lib"], "lib has no script"),
        (["tool"], "the scripts are: lost, one"),
        (["tool", "--script=two"], "no package has a script 'two'"),
        (["tool", "--script=lost"], "the script lost imports gone, which is in no wheel"),
        (["tool", "-m", "tool.gone"], "no package has a module tool.gone"),
        (["tool", "-m", "tool"], "tool is a package without a module __main__"),
        (["tool", "-m", "tool.cli:mian"], "the module tool.cli has no function mian"),
    ],
)
def test_a_program_that_does_not_exist_is_refused(
    index: FixtureIndex, tmp_path: Path, capsys: Capture, argv: list[str], message: str
) -> None:
    scripts = b"[console_scripts]\none = tool.cli:main\nlost = gone:main\n"
    files = {"tool/cli.py": b"def main(): pass", "tool-1.dist-info/entry_points.txt": scripts}
    index.add("tool", wheel("tool", "1", files=files))
    index.add("lib", wheel("lib", "1"))
    pack(tmp_path, index, *argv, code=1)
    assert message in capsys.readouterr().err


@pytest.mark.parametrize(
    "arguments",
    [
        "--python-version=3.8",
        "--python-version=3.99+",
        "-m app.cli:main()",
        "-m app --script app",
        "--abi cp312",
        "--universal --python-platform linux",
        "--required-environment os_name=='nt'",
    ],
)
def test_options_that_cannot_be_obeyed(index: FixtureIndex, tmp_path: Path, arguments: str) -> None:
    pack(tmp_path, index, "app", *arguments.split(), code=2)


def test_a_hostile_wheel_is_refused(index: FixtureIndex, tmp_path: Path, capsys: Capture) -> None:
    index.add("app", app("lib"))
    index.add("lib", wheel("lib", "1", files={"lib/../../outside": b""}))
    pack(tmp_path, index, "app", code=1)
    assert "lib-1-py3-none-any.whl cannot be installed" in capsys.readouterr().err


@not_on_windows("the machine that packs is never left out")
def test_a_name_that_windows_lacks_leaves_windows_out(index: FixtureIndex, tmp_path: Path) -> None:
    index.add("app", wheel("app", "1.0", files=SCRIPTS | {"app/aux.py": b""}))
    archive = pack(tmp_path, index, "app")
    assert (installs(archive, "3.12.0", MAC), installs(archive, "3.12.0", WINDOWS)) == ([], None)
    pack(tmp_path, index, "app", "--python-platform=windows", code=1)


def test_linked_wheels_are_not_downloaded(index: FixtureIndex, tmp_path: Path) -> None:
    index.add("app", wheel("app", "1.0", files=SCRIPTS, size=300_000))
    assert not included(pack(tmp_path, index, "app"))
    wheels = [seen for seen in index.requests if seen.path.endswith(".whl")]
    assert wheels
    assert all("range" in map(str.lower, seen.headers) for seen in wheels)


def test_what_no_index_has_is_included(
    index: FixtureIndex, tmp_path: Path, capsys: Capture
) -> None:
    index.add("app", app("linked", "found"))
    index.add("linked", wheel("linked", "1"))
    index.add("direct", direct := wheel("direct", "1"))
    (tmp_path / "links").mkdir()
    (tmp_path / "links" / "found-1-py3-none-any.whl").write_bytes(wheel("found", "1").content)
    url = f"{index.origin}/packages/{direct.filename}#sha256={direct.sha256}"
    archive = pack(tmp_path, index, "app", url, "--find-links", str(tmp_path / "links"))
    assert included(archive) == {"direct", "found"}
    assert "includes direct, found\n" in capsys.readouterr().err
    assert str(tmp_path) not in json.dumps(lock_of(archive))


def test_what_needs_credentials_is_included_without_the_credentials(
    index: FixtureIndex, tmp_path: Path
) -> None:
    index.switches.credentials = ("me", "secret")
    index.add("app", app())
    archive = pack(tmp_path, index, "app")
    assert included(archive) == {"app"}
    assert "secret" not in json.dumps(lock_of(archive))


def test_an_excluded_package_comes_from_the_system(index: FixtureIndex, tmp_path: Path) -> None:
    index.add("app", app("lib"))
    archive = pack(tmp_path, index, "app", "--exclude", "Lib")
    assert not index.count("/simple/lib")
    assert (installs(archive, "3.12.0"), lock_of(archive)["system_packages"]) == ([], True)


def test_a_project_s_own_bound_on_the_patch_version_counts(
    tmp_path: Path, index: FixtureIndex
) -> None:
    index.add("app", app())
    project = tmp_path / "pyproject.toml"
    project.write_text(
        '[project]\nname = "p"\nversion = "1"\nrequires-python = ">=3.11.4"\ndependencies = ["app"]'
    )
    archive = pack(tmp_path, index, "-r", str(project), "--script", "app")
    assert (installs(archive, "3.11.3"), installs(archive, "3.11.4")) == (None, [])


def test_an_input_is_not_overwritten(tmp_path: Path, index: FixtureIndex, capsys: Capture) -> None:
    index.add("app", app())
    (requirements := tmp_path / "app.pyz").write_text("app")
    assert pack(tmp_path, index, "-r", str(requirements), code=2) == requirements
    assert "is an input" in capsys.readouterr().err
    assert requirements.read_text() == "app"


@pytest.mark.parametrize("way", ["{folder}/{name}", "--find-links={folder} app"])
def test_a_wheel_is_not_overwritten(tmp_path: Path, index: FixtureIndex, way: str) -> None:
    built = app()
    (path := tmp_path / built.filename).write_bytes(built.content)
    arguments = [each.format(folder=tmp_path, name=path.name) for each in way.split()]
    done = dpip("pack", "--index-url", index.url, *arguments, "-o", str(path))
    assert "is an input" in done.stderr
    assert path.read_bytes() == built.content


@pytest.mark.parametrize("name", ["README.md", "sources.zip"])
def test_another_file_is_not_overwritten(tmp_path: Path, index: FixtureIndex, name: str) -> None:
    index.add("app", app())
    with zipfile.ZipFile(path := tmp_path / name, "w") as sources:
        sources.writestr("__main__.py", "")
    before = path.read_bytes()
    done = dpip("pack", "--index-url", index.url, "app", "-o", str(path))
    assert "would be overwritten" in done.stderr
    assert path.read_bytes() == before


def test_a_module_is_not_overwritten_but_an_earlier_result_is(
    tmp_path: Path, index: FixtureIndex
) -> None:
    index.add("app", app())
    (module := tmp_path / "app.py").write_text("def main(): ...")
    command = ("pack", "--index-url", index.url, "app", "-o", str(module))
    assert "is an input" in dpip(*command).stderr
    module.unlink()
    assert [dpip(*command).returncode for _ in range(2)] == [0, 0]


def test_warnings_about_pip_are_left_out(
    index: FixtureIndex, tmp_path: Path, capsys: Capture
) -> None:
    index.add("app", app("lib[absent]"))
    index.add("lib", wheel("lib", "1.0", requires=["bulb (>=1.*)"]))
    index.add("bulb", wheel("bulb", "1.0"))
    pack(tmp_path, index, "app")
    warnings = capsys.readouterr().err
    assert "lib has no extra" in warnings
    assert "bulb (>=1.*)" not in warnings
