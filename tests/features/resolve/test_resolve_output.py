"""What `dpip resolve` writes: comments, hashes, and the pins of an earlier output file."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import tomllib
import zipfile
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from dataclasses import replace
from pathlib import Path

import pytest
from packaging.pylock import Pylock
from tests.lib import programs
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip, node
from tests.lib.wheels import Archive, sdist, wheel

from dpip.__main__ import main

pytestmark = pytest.mark.process
Resolve = Callable[..., str]


@pytest.fixture
def index(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FixtureIndex:
    monkeypatch.setenv("DPIP_CACHE_DIR", str(tmp_path / "cache"))
    monkeypatch.chdir(tmp_path)
    index = FixtureIndex()
    index.add("app", wheel("app", "1.0", requires=["lib>=1", 'colors ; sys_platform == "win32"']))
    old = wheel("lib", "1.0", requires_python="<3.9")
    index.add("lib", old, wheel("lib", "2.0"), sdist("lib", "2.0"))
    index.add("colors", wheel("colors", "0.4"))
    Path("app.in").write_text("app\n")
    Path("all.in").write_text("-r app.in\nlib\n")
    Path("markers.in").write_text(
        'app ; sys_platform != "win32"\ncolors ; python_version > "3.7"\n'
    )
    Path("limits.txt").write_text("lib<9\n")
    Path("empty.in").write_text("# nothing yet\n")
    return index


@pytest.fixture
def resolve(index: FixtureIndex, capsys: pytest.CaptureFixture[str]) -> Resolve:
    def run(*argv: str) -> str:
        assert main(["resolve", *argv, "--index-url", index.url]) == 0
        return capsys.readouterr().out

    return run


@pytest.mark.parametrize(
    "argv",
    [
        ["all.in", "-c", "limits.txt"],
        ["all.in", "--generate-hashes"],
        ["app.in", "--universal"],
        ["app.in", "--universal", "--no-annotate", "--generate-hashes"],
        ["app.in", "--no-deps"],
        ["markers.in", "--no-strip-markers"],
        ["app.in", "--emit-index-url"],
        ["empty.in"],
    ],
)
def test_the_output_is_that_of_uv(index: FixtureIndex, resolve: Resolve, argv: list[str]) -> None:
    uv = [str(programs.require("uv")), "pip", "compile", "-q", "--no-header", "--no-cache"]
    uv += ["--python", sys.executable]
    with index:
        ours = resolve("-r", *argv)
        theirs = subprocess.run(
            [*uv, "--index-url", index.url, *argv], capture_output=True, text=True, check=True
        )
    assert ours == theirs.stdout


def way_to(index: FixtureIndex, *, through_node: bool) -> AbstractContextManager[object]:
    """Run the home's node, if wanted. With a rule, it is also used for an index that is named."""
    if not through_node:
        return nullcontext()
    assert dpip("rules", "route", "set", "acme", "private").returncode == 0
    return node(Path(os.environ["DPIP_HOME"]), "--index-url", index.url)


@pytest.mark.parametrize("through_node", [False, True])
def test_hashes_are_those_of_all_files(
    index: FixtureIndex, resolve: Resolve, *, through_node: bool
) -> None:
    """A file with the hashes of one platform would look tampered with on every other."""
    pure = wheel("fast", "1.0")
    tags = (
        "cp312-cp312-manylinux2014_x86_64",
        "cp39-cp39-win_amd64",
        "cp313-cp313-macosx_11_0_arm64",
    )
    files = [
        replace(pure, filename=f"fast-1.0-{tag}.whl", content=pure.content + tag.encode())
        for tag in tags
    ]
    index.add("fast", *files, sdist("fast", "1.0"))
    argv = ["fast", "--python-version", "3.12", "--python-platform", "linux"]
    with index, way_to(index, through_node=through_node):
        assert resolve(*argv) == "fast==1.0\n"
        text = resolve(*argv, "--generate-hashes")
        assert all(each.sha256 in text for each in index.projects["fast"])
        (package,) = tomllib.loads(resolve(*argv, "--format", "pylock"))["packages"]
        assert [each["name"] for each in package["wheels"]] == sorted(f.filename for f in files)


@pytest.mark.parametrize("name", ["lock.txt", "pylock.toml", "lock.json"])
@pytest.mark.parametrize("through_node", [False, True])
def test_pins_in_the_output_file_are_kept(
    index: FixtureIndex, resolve: Resolve, name: str, *, through_node: bool
) -> None:
    out = Path(name)
    with index, way_to(index, through_node=through_node):
        argv = ["app", "-o", name]
        resolve(*argv)
        before = out.read_text()
        index.add("app", wheel("app", "1.1", requires=["lib"]))
        index.add("lib", wheel("lib", "3.0"), wheel("lib", "4.0"))
        resolve(*argv, "--refresh")
        assert out.read_text() == before
        resolve(*argv, "-P", "Lib==3.0")
        assert versions(out) == {"app": "1.0", "lib": "3.0"}
        resolve(*argv, "lib>2", "--upgrade-package", "lib")
        assert versions(out) == {"app": "1.0", "lib": "4.0"}
        resolve(*argv, "--upgrade")
        assert versions(out) == {"app": "1.1", "lib": "4.0"}


def versions(path: Path) -> dict[str, str]:
    text = path.read_text()
    if path.suffix == ".txt":
        return dict(line.split("==") for line in text.splitlines() if "==" in line)
    packages = (json if path.suffix == ".json" else tomllib).loads(text)["packages"]
    return {each["name"]: each["version"] for each in packages}


def test_a_pin_that_was_yanked_is_kept_and_one_that_no_longer_fits_is_not(
    index: FixtureIndex, resolve: Resolve, capsys: pytest.CaptureFixture[str]
) -> None:
    index.add("yanked", wheel("yanked", "1.0", yanked="broken"), wheel("yanked", "0.9"))
    Path("lock.txt").write_text("not a pin\nlib==1.5\nyanked==1.0\n-e somewhere\n")
    with index:
        argv = ["resolve", "lib", "yanked", "-o", "lock.txt", "--index-url", index.url]
        assert main([*argv, "--no-emit-index-url"]) == 0
    assert Path("lock.txt").read_text() == "lib==2.0\nyanked==1.0\n"
    assert capsys.readouterr().err.splitlines() == [
        "warning: yanked 1.0 was yanked: broken",
        "Updated lib 1.5 -> 2.0",
        "Removed somewhere",
        (
            "warning: lib moves from 1.5 to 2.0;"
            " to see what keeping it would take, add `-P lib==1.5 -o -`"
        ),
    ]


def test_comments_contain_no_credentials(
    index: FixtureIndex, resolve: Resolve, tmp_path: Path
) -> None:
    index.switches.credentials = ("me", "s3cret")
    index.add("listed", Archive("listed-1.txt", b"lib\n"))
    with index:
        place = f"{index.origin.replace('//', '//me:s3cret@')}/packages/listed-1.txt"
        for form in ("requirements", "json"):
            text = resolve("-r", place, "--format", form)
            assert "/packages/listed-1.txt" in text
            assert "s3cret" not in text


def test_windows_line_ends_are_kept(index: FixtureIndex, resolve: Resolve) -> None:
    Path("lock.txt").write_bytes(b"lib==1.5\r\n")
    with index:
        for _ in range(2):
            resolve("-r", "app.in", "-o", "lock.txt")
            expected = b"app==1.0\r\n    # via -r app.in\r\nlib==2.0\r\n    # via app\r\n"
            assert Path("lock.txt").read_bytes() == expected


def test_a_warning_where_pip_will_refuse_the_answer(
    index: FixtureIndex, capsys: pytest.CaptureFixture[str]
) -> None:
    with index:
        argv = ["resolve", "lib<2", "-i", index.url, "--emit-index-url", "--python-version", "3.12"]
        assert main(argv) == 0
        assert capsys.readouterr().err == (
            "warning: lib 1.0 requires Python <3.9: pip will refuse to install it on 3.12.0 "
            "without --ignore-requires-python\n"
        )
        assert main([*argv, "--ignore-requires-python"]) == 0
        assert capsys.readouterr().err == ""


def test_a_project_is_resolved_with_its_extras(
    index: FixtureIndex, resolve: Resolve, capsys: pytest.CaptureFixture[str]
) -> None:
    index.add("tool", sdist("tool", "0.1", requires=["lib"]))
    project = Path("pyproject.toml")
    project.write_text(
        '[project]\nname = "My.App"\nversion = "1"\ndependencies = ["lib<2"]\n'
        '[project.optional-dependencies]\ndev = ["tool"]\nall = ["my-app[dev]", "colors"]\n'
    )
    with index:
        argv = ["-r", "pyproject.toml", "--no-annotate"]
        assert resolve(*argv) == "lib==1.0\n"
        assert resolve(*argv, "--extra", "dev") == "lib==1.0\ntool==0.1\n"
        assert resolve(*argv, "--extra", "all") == "colors==0.4\nlib==1.0\ntool==0.1\n"
        assert resolve(*argv, "--all-extras") == "colors==0.4\nlib==1.0\ntool==0.1\n"
        assert main(["resolve", *argv, "--extra", "docs", "--index-url", index.url]) == 2
        assert "has no extra 'docs'\nhint: its extras: dev, all" in capsys.readouterr().err


def test_a_project_with_dynamic_dependencies_is_built(
    index: FixtureIndex, resolve: Resolve
) -> None:
    Path("pyproject.toml").write_text(
        '[build-system]\nrequires = []\nbuild-backend = "backend"\nbackend-path = ["."]\n'
        '[project]\nname = "mine"\ndynamic = ["version", "dependencies"]\n'
    )
    Path("backend.py").write_text(
        "import os\n"
        "def prepare_metadata_for_build_wheel(directory, config_settings=None):\n"
        "    os.mkdir(os.path.join(directory, 'mine-1.dist-info'))\n"
        "    with open(os.path.join(directory, 'mine-1.dist-info', 'METADATA'), 'w') as file:\n"
        "        file.write('Metadata-Version: 2.1\\nName: mine\\nVersion: 1\\n'\n"
        "                   'Requires-Dist: lib<2\\n')\n"
        "    return 'mine-1.dist-info'\n"
    )
    with index:
        assert resolve("-r", "pyproject.toml") == "lib==1.0\n    # via mine\n"


def test_locks_name_the_index_of_the_files_not_the_node(
    index: FixtureIndex, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Also where a running node is the default index."""
    home = tmp_path / "home"
    monkeypatch.setenv("DPIP_HOME", str(home))
    with index, node(home, "--index-url", index.url) as process:
        for name in ("pylock.toml", "lock.json"):
            for argv in (["app"], ["app", "--extra-index-url", index.url]):
                assert main(["resolve", *argv, "-o", name]) == 0
                text = Path(name).read_text()
                assert process.url not in text
                assert f"{index.origin}/packages/app-1.0-py3-none-any.whl" in text
        assert main(["pack", "app", "-m", "code", "-q", "-o", "app.pyz"]) == 0
        with zipfile.ZipFile("app.pyz") as packed:
            files = json.loads(packed.read("lock.json"))["files"].values()
        assert {each["url"].rpartition("/")[0] for each in files} == {f"{index.origin}/packages"}


def test_a_lock_names_the_index_of_a_route(
    index: FixtureIndex, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    ours = FixtureIndex()
    ours.add("ours", wheel("ours", "1.0"))
    home = tmp_path / "home"
    monkeypatch.setenv("DPIP_HOME", str(home))
    with index, ours:
        assert main(["rules", "route", "set", "ours", ours.url]) == 0
        with node(home, "--index-url", index.url):
            assert main(["resolve", "ours", "app", "-o", "pylock.toml"]) == 0
            packages = tomllib.loads(Path("pylock.toml").read_text())["packages"]
            assert {each["name"]: each["index"] for each in packages} == {
                "app": index.url, "lib": index.url, "ours": ours.url,
            }  # fmt: skip
            [url] = (each["wheels"][0]["url"] for each in packages if each["name"] == "ours")
            assert url == f"{ours.origin}/packages/ours-1.0-py3-none-any.whl"


def test_an_empty_pylock_has_the_required_key(index: FixtureIndex, resolve: Resolve) -> None:
    with index:
        assert tomllib.loads(resolve("-r", "empty.in", "--format", "pylock"))["packages"] == []


def test_a_pylock_has_nothing_of_an_old_release_that_installers_refuse(
    index: FixtureIndex, resolve: Resolve
) -> None:
    old = wheel("old", "1.0", requires_python=">=3.5.*")
    index.add("old", replace(old, upload_time="0001-01-01T00:00:00+01:00"))
    with index:
        lock = Pylock.from_dict(tomllib.loads(resolve("old", "--format", "pylock")))
    assert [(each.name, each.requires_python) for each in lock.packages] == [("old", None)]


@pytest.mark.parametrize("python", ["3.14rc1", "3.14.0rc1", "3.14+ --universal"])
def test_a_prerelease_of_python_counts_as_its_release(
    index: FixtureIndex, resolve: Resolve, python: str
) -> None:
    index.add("new", wheel("new", "1.0"), wheel("new", "2.0", requires_python=">=3.14"))
    with index:
        pins = resolve("new", "--python-version", *python.split())
    assert "new==2.0" in pins
    assert "new==1.0" not in pins


def test_only_a_universal_solution_is_for_several_pythons(
    index: FixtureIndex, capsys: pytest.CaptureFixture[str]
) -> None:
    with index:
        assert main(["resolve", "lib", "-i", index.url, "--python-version", "3.14+"]) == 2
    assert "add --universal" in capsys.readouterr().err
