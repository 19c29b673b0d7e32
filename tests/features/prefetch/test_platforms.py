"""A platform is every version of its system, and `--check` judges by the file that a tool takes."""

from __future__ import annotations

import hashlib
import json
import platform
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.features.pack.packing import tagged
from tests.features.prefetch.prefetching import PYTHON, add_source, prefetch
from tests.features.snapshots.creating import create
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip, node
from tests.lib.wheels import Archive, sdist, wheel

from dpip.features.prefetch.platforms import coverage
from dpip.store.databases import Databases
from dpip.store.state.prefetched import prefetched_names

pytestmark = pytest.mark.process

GLIBC = [f"cp39-abi3-manylinux_2_{minor}_x86_64" for minor in (17, 28, 34)]
MUSL = [f"cp39-abi3-musllinux_1_{minor}_x86_64" for minor in (1, 2)]
MACOS = [f"cp39-abi3-macosx_{each}" for each in ("10_9_universal2", "12_0_arm64", "14_0_arm64")]
NEVER_CHOSEN = ["cp38-abi3-manylinux_2_28_x86_64", "cp39-abi3-manylinux_2_28_s390x"]
HOME = Path("../home")


def rugs(tags: list[str], version: str = "1.0") -> list[Archive]:
    return [tagged(wheel("rug", version), tag) for tag in tags]


def names(files: list[Archive]) -> list[str]:
    return sorted(file.filename for file in files)


def write_lock(index: FixtureIndex, files: list[Archive]) -> None:
    entries = ", ".join(
        f"{{url = '{index.url}../packages/{file.filename}',"
        f" hash = 'sha256:{hashlib.sha256(file.content).hexdigest()}'}}"
        for file in files
    )
    Path("uv.lock").write_text(
        "version = 1\nmanifest.requirements = [{name = 'rug'}]\n[[package]]\nname = 'rug'\n"
        f"version = '1.0'\nsource.registry = '{index.url}'\nwheels = [{entries}]"
    )


@pytest.fixture
def index(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[FixtureIndex]:
    (tmp_path / "project").mkdir()
    monkeypatch.chdir(tmp_path / "project")
    with FixtureIndex() as index, node(tmp_path / "home", "--index-url", index.url):
        yield index


@pytest.mark.full_except("lock")
@pytest.mark.parametrize("kind", ["lock", "requirements", "build"])
def test_a_platform_has_each_wheel_that_a_version_of_it_chooses(
    index: FixtureIndex, kind: str
) -> None:
    files = [*rugs([*GLIBC, *MUSL, *MACOS, *NEVER_CHOSEN]), sdist("rug", "1.0")]
    index.add("rug", *files)
    if kind == "lock":
        write_lock(index, files)
    elif kind == "requirements":
        Path("requirements.txt").write_text("rug")
    else:
        build = "[build-system]\nrequires = ['rug']\nbuild-backend = 'rug'"
        Path("pyproject.toml").write_text(f"[project]\nname = 'room'\nversion = '1'\n{build}")
    for name, tags in (
        ("linux", GLIBC),
        ("manylinux_2_28_x86_64", GLIBC),
        ("x86_64-unknown-linux-musl", MUSL),
        ("macos", MACOS),
    ):
        assert create(HOME, "--python", PYTHON, "--platform", name)["files"] == names(rugs(tags))


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="the wheels are for glibc")
def test_a_snapshot_for_this_machine_covers_its_platform_and_says_so(index: FixtureIndex) -> None:
    files = rugs([f"py3-none-manylinux_2_{minor}_{platform.machine()}" for minor in (17, 24, 90)])
    index.add("rug", *files)
    write_lock(index, files)
    assert prefetch(HOME, "--python", PYTHON)["files"] == [files[1].filename]
    for argv in (["create", "-o", "a.car"], ["show", "a.car"]):
        said = dpip("snapshot", *argv, DPIP_HOME=str(HOME)).stderr
        assert "wheels for glibc 2.17, 2.24, 2.90\n" in said


@pytest.mark.parametrize(
    ("tag", "needs"),
    [
        ("manylinux_2_5_x86_64", ""),
        ("manylinux_2_17_x86_64", ""),
        ("macosx_11_0_arm64", ""),
        ("manylinux_2_28_x86_64", "glibc 2.28"),
        ("macosx_14_0_arm64", "macOS 14.0"),
    ],
)
def test_a_needed_system_is_named_only_if_older_ones_were_considered(tag: str, needs: str) -> None:
    [line] = coverage([f"rug-1.0-py3-none-{tag}.whl"])
    assert line.partition("It needs ")[2].partition(" or later")[0] == needs


def test_a_platform_is_a_real_machine(index: FixtureIndex) -> None:
    files = rugs(["py3-none-manylinux_2_17_aarch64", "py3-none-linux_aarch64"], "2.0")
    index.add("rug", wheel("rug", "1.0"), *files)
    Path("requirements.txt").write_text("rug")
    assert create(HOME, "--python", PYTHON, "--platform", "linux_aarch64")["files"] == names(files)
    for command in (["prefetch"], ["snapshot", "create"]):
        done = dpip(*command, "--platform", "arm64-unknown-linux-gnu", DPIP_HOME=str(HOME))
        assert done.returncode == 2
        assert "did you mean aarch64-unknown-linux-gnu?" in done.stderr


def test_newer_systems_get_their_newer_releases(index: FixtureIndex) -> None:
    files = [*rugs(GLIBC[1:2]), *rugs(GLIBC[2:], "2.0")]
    index.add("rug", *files)
    Path("requirements.txt").write_text("rug")
    options = ("--python", PYTHON, "--platform")
    assert sorted(prefetch(HOME, *options, "linux")["files"]) == names(files)
    Path("requirements.txt").write_text("rug>1")
    prefetch(HOME, *options, "linux")
    prefetch(HOME, *options, "manylinux_2_28_x86_64", code=1)


def test_two_versions_of_a_system_both_keep_their_files(index: FixtureIndex) -> None:
    files = [*rugs(GLIBC[1:2]), *rugs(GLIBC[2:], "2.0")]
    index.add("rug", *files)
    Path("requirements.txt").write_text("rug")
    systems = [f"--platform=manylinux_2_{minor}_x86_64" for minor in (28, 34)]
    prefetch(HOME, "--python", PYTHON, *systems)
    with Databases(HOME) as databases:
        assert prefetched_names(databases.state) >= set(names(files))


def test_a_deleted_wheel_of_other_machines_is_named(index: FixtureIndex) -> None:
    index.add("rug", *rugs(GLIBC[:2]))
    write_lock(index, rugs(GLIBC))
    done = dpip("snapshot", "create", "--platform", "linux", DPIP_HOME=str(HOME))
    assert done.returncode == 0
    assert f"other machines ask for rug-1.0-{GLIBC[2]}.whl" in done.stderr


def test_check_is_right_after_an_import(index: FixtureIndex, tmp_path: Path) -> None:
    index.add("rug", *rugs(GLIBC))
    add_source(index)
    write_lock(index, rugs(GLIBC[:2]))
    options = ("--python", PYTHON, "--platform")
    with FixtureIndex() as other:
        other.add("safe", wheel("safe", "1.0"))
        other.add("vase", vase := wheel("vase", "1.0"))
        url = other.url.replace("simple/", f"packages/{vase.filename}")
        Path("requirements.txt").write_text(f"--extra-index-url {other.url}\nsafe\nsource\n{url}")
        create(HOME, *options, "linux", "-o", "a.car", "--include-private")
    index.stop()
    closed = tmp_path / "closed"
    use = ("snapshot", "use", "a.car", "--include-private")
    assert dpip(*use, DPIP_HOME=str(closed), DPIP_OFFLINE="1").returncode == 0

    def missing(platform: str) -> list[str]:
        done = dpip("prefetch", "--check", "--json", *options, platform, DPIP_HOME=str(closed))
        [answer] = json.loads(done.stdout)["projects"]
        assert [doubt for doubt in answer["unknown"] if "source-1.0" not in doubt] == []
        return list(answer["missing"])

    assert missing("linux") == []
    write_lock(index, rugs(GLIBC))
    assert missing("manylinux_2_31_x86_64") == []
    lacking = [f"rug 1.0: rug-1.0-{GLIBC[2]}.whl is not stored"]
    assert missing("manylinux_2_36_x86_64") == missing("linux") == lacking


def test_coverage_names_the_release_that_an_old_system_lacks() -> None:
    others = ["lamp-2-cp312-cp312-macosx_13_0_arm64.whl", "lamp-2-cp312-cp312-win_amd64.whl"]
    portable = ["desk-1-py3-none-macosx_14_0_arm64.whl", "desk-1-py3-none-any.whl"]
    macos, windows = coverage([*names(rugs(MACOS[:1])), *others, *portable])
    assert macos.startswith("macOS arm64, Python 3.12: wheels for macOS 10.9, 13.0, 14.0.")
    assert "needs macOS 13.0 or later: lamp 2 has no wheel for an older system" in macos
    assert windows == "Windows amd64, Python 3.12"


def test_one_wheel_for_two_platforms_does_not_cover_the_second() -> None:
    for_both = "saw-1-py3-none-manylinux_2_12_x86_64.musllinux_1_1_x86_64.whl"
    for_glibc = "rug-1-py3-none-manylinux_2_28_x86_64.whl"
    [line] = coverage([for_both, for_glibc])
    assert line.startswith("Linux x86_64 (glibc)")
    assert len(coverage([for_both])) == len(coverage([for_both, for_glibc, "rug-1.tar.gz"])) == 2


def test_no_newer_system_is_needed_if_an_older_release_serves_the_old_one() -> None:
    wheels = ["rug-1.0-py3-none-manylinux_2_17_x86_64", "rug-2.0-py3-none-manylinux_2_28_x86_64"]
    [line] = coverage([f"{name}.whl" for name in wheels])
    assert "It needs" not in line
