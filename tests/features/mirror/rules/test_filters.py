from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st
from packaging.specifiers import SpecifierSet

from dpip.features.mirror.rules.config import parse_config
from dpip.features.mirror.rules.filters import Filters
from dpip.features.mirror.rules.scope import MirrorScope
from dpip.simple.model import File, Project


def project(*filenames: str, name: str = "thing", status: str = "active", **more: str) -> Project:
    files = tuple(File(filename, filename, size=len(filename)) for filename in filenames)
    return Project(name, files, status=status)


def kept(filters: Filters, of: Project) -> list[str]:
    excluded = filters.excludes(of)
    return [file.filename for file in of.files if file.filename not in excluded]


def scope(**table: list[str]) -> MirrorScope:
    return MirrorScope(parse_config(table))


@pytest.mark.parametrize(
    ("names", "name", "reason"),
    [
        (scope(), "anything", None),
        (scope(allow=["flask"]), "flask", None),
        (scope(allow=["flask"]), "django", "not on the list"),
        (scope(allow=["django-*"]), "django-x", None),
        (scope(deny=["flask"]), "flask", "denied by name"),
        (scope(allow=["*"], deny=["evil-*"]), "evil-1", "denied by name"),
    ],
)
def test_names(names: MirrorScope, name: str, reason: str | None) -> None:
    assert names.excludes(name) == reason


def test_exact_names_need_no_project_list() -> None:
    assert not scope(allow=["a", "b"]).needs_list
    assert scope(allow=["a*", "b"]).needs_list
    assert scope(allow=["a*", "b"]).names == {"b"}
    assert scope().needs_list


TAGS = {
    "old": "manylinux_2_17_x86_64.manylinux2014_x86_64",
    "legacy": "manylinux1_x86_64",
    "new": "manylinux_2_34_x86_64",
    "plain": "linux_x86_64",
    "musl": "musllinux_1_1_x86_64",
    "arm": "manylinux2014_aarch64",
    "mac": "macosx_11_0_arm64",
    "universal": "macosx_10_9_universal2",
    "windows": "win_amd64",
    "ios": "ios_13_0_arm64_iphoneos",
}


@pytest.mark.parametrize(
    ("platform", "expected"),
    [
        ("manylinux_2_28_x86_64", "old legacy plain"),
        ("manylinux2014_x86_64", "old legacy plain"),
        ("linux_x86_64", "old legacy new plain"),
        ("aarch64-unknown-linux-gnu", "arm"),
        ("musllinux_1_2_x86_64", "plain musl"),
        ("macosx_14_0_arm64", "mac universal"),
        ("macosx_14_0_x86_64", "universal"),
        ("win_amd64", "windows"),
        ("linux", "old legacy new plain musl arm"),
        ("manylinux*_x86_64", "old legacy new"),
        ("ios_13_0_arm64_iphoneos", "ios"),
    ],
)
def test_a_platform_gets_the_wheels_that_install_there(platform: str, expected: str) -> None:
    names = {f"thing-1-py3-none-{tag}.whl": name for name, tag in TAGS.items()}
    filters = scope(platforms=[platform]).config.filters
    assert [names[filename] for filename in kept(filters, project(*names))] == expected.split()


def test_latest_only_counts_releases_left_by_other_rules() -> None:
    page = project(
        "thing-3.0-cp312-cp312-win_amd64.whl",
        "thing-2.0-cp312-cp312-manylinux_2_17_x86_64.whl",
        "thing-2.0.tar.gz",
        "thing-1.0-py3-none-any.whl",
        "thing-4.0rc1-py3-none-any.whl",
    )
    assert kept(Filters(latest=1), page) == ["thing-3.0-cp312-cp312-win_amd64.whl"]
    both = Filters(platforms=["linux"], sdists=False, latest=1)
    assert kept(both, page) == ["thing-2.0-cp312-cp312-manylinux_2_17_x86_64.whl"]


@pytest.mark.parametrize(
    ("pythons", "platforms", "newer", "older"),
    [
        (["3.12", "3.14"], None, "cp314-cp314-win_amd64", "cp312-cp312-win_amd64"),
        (None, ["linux", "windows"], "py3-none-win_amd64", "py3-none-manylinux1_x86_64"),
        (None, ["linux"], "py3-none-musllinux_1_2_aarch64", "py3-none-manylinux1_x86_64"),
        (["3.12", "3.14"], ["win32", "win_amd64"], "cp312-abi3-win32", "cp314-cp314-win_amd64"),
    ],
)
def test_latest_counts_wheels_for_each_target(
    pythons: list[str] | None, platforms: list[str] | None, newer: str, older: str
) -> None:
    needed = [f"thing-3.0-{newer}.whl", f"thing-2.0-{older}.whl"]
    page = project(*needed, f"thing-1.0-{newer}.whl", f"thing-1.0-{older}.whl")
    assert kept(Filters(pythons=pythons, platforms=platforms, latest=1), page) == needed


def test_latest_keeps_prereleases_without_final_releases() -> None:
    page = project("thing-1.0a1.tar.gz", "thing-1.0a2.tar.gz")
    assert kept(Filters(latest=1), page) == ["thing-1.0a2.tar.gz"]


def test_file_rules() -> None:
    page = project("thing-1.0.tar.gz", "thing-2.0b1.tar.gz", "thing-1.0-py3-none-any.whl", "odd")
    assert kept(Filters(prereleases=False), page) == [
        "thing-1.0.tar.gz",
        "thing-1.0-py3-none-any.whl",
        "odd",
    ]
    ranges = Filters(versions={"thing": SpecifierSet(">1")})
    assert kept(ranges, page) == ["thing-2.0b1.tar.gz"]
    assert kept(Filters(max_size=5), page) == ["odd"]


@pytest.mark.parametrize(
    ("filename", "requires_python", "fits"),
    [
        ("t-1-py3-none-any.whl", None, True),
        ("t-1-py2-none-any.whl", None, False),
        ("t-1-py2.py3-none-any.whl", None, True),
        ("t-1-cp311-cp311-win32.whl", None, False),
        ("t-1-cp312-cp312-win32.whl", None, True),
        ("t-1-cp38-abi3-win32.whl", None, True),
        ("t-1-cp313-abi3-win32.whl", None, False),
        ("t-1-cp311-abi3t-win32.whl", None, True),
        ("t-1.tar.gz", ">=3.13", False),
        ("t-1.tar.gz", ">=3.12.4", True),
        ("t-1.tar.gz", "senseless", True),
    ],
)
def test_pythons(filename: str, requires_python: str | None, fits: bool) -> None:
    page = Project("t", (File(filename, "", requires_python=requires_python),))
    assert bool(kept(Filters(pythons=["3.12"]), page)) is fits


@given(st.lists(st.text(max_size=20), max_size=5, unique=True))
def test_any_file_name_is_accepted(filenames: list[str]) -> None:
    every = Filters(pythons=["3.12"], platforms=["linux"], latest=1)
    page = project(*filenames)
    assert set(every.excludes(page)) <= set(filenames)
