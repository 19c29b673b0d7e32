from __future__ import annotations

import sys

import pytest
from packaging import tags as reference
from packaging.markers import default_environment

from dpip.base.errors import UsageError
from dpip.resolver.markers.environment import current_target, target
from dpip.resolver.markers.machine_names import UnknownPlatform


def wheel(tag: reference.Tag) -> str:
    return f"a-1-{tag.interpreter}-{tag.abi}-{tag.platform}.whl"


@pytest.mark.skipif(sys.implementation.name != "cpython", reason="compares CPython's tags")
def test_tag_order_matches_packaging() -> None:
    tags = list(reference.sys_tags())
    ranks = [current_target().rank(wheel(tag)) for tag in tags]
    assert None not in ranks
    assert ranks == sorted(ranks, key=lambda rank: -1 if rank is None else rank)
    assert len(set(ranks)) == len(ranks)


@pytest.mark.skipif(sys.implementation.name != "cpython", reason="changes CPython's tags")
@pytest.mark.parametrize("platform", [None, "windows"])
def test_a_free_threaded_python_has_its_own_abi(
    monkeypatch: pytest.MonkeyPatch, platform: str | None
) -> None:
    python = "cp{}{}".format(*sys.version_info)
    monkeypatch.setattr(reference, "_cpython_abis", lambda *_, **__: [f"{python}t"])
    here = target(None, platform)
    system = next(iter(here.tags.platforms))
    assert here.rank(f"a-1-{python}-{python}t-{system}.whl") is not None
    assert here.rank(f"a-1-{python}-{python}-{system}.whl") is None
    assert here.rank(f"a-1-{python}-abi3-{system}.whl") is None


def test_marker_variables_match_packaging() -> None:
    assert current_target().variables == {k: str(v) for k, v in default_environment().items()}


@pytest.mark.parametrize(
    ("python", "platform", "fits", "fits_not"),
    [
        ("3.12", "linux", "cp312-cp312-manylinux_2_28_x86_64", "cp312-cp312-manylinux_2_31_x86_64"),
        ("3.12", "linux", "cp39-abi3-manylinux2014_x86_64", "cp313-abi3-manylinux2014_x86_64"),
        ("3.9", "linux", "py2.py3-none-any", "cp312-cp312-manylinux_2_17_x86_64"),
        ("3.12", "macos", "cp312-cp312-macosx_11_0_arm64", "cp312-cp312-macosx_11_0_x86_64"),
        ("3.12", "macos", "cp312-cp312-macosx_10_9_universal2", "cp312-cp312-win_amd64"),
        ("3.12", "windows", "cp312-none-win_amd64", "cp312-none-win32"),
        (
            "3.12",
            "x86_64-manylinux2014",
            "cp312-cp312-manylinux_2_17_x86_64",
            "cp312-cp312-manylinux_2_28_x86_64",
        ),
        (
            "3.12",
            "aarch64-unknown-linux-gnu",
            "py3-none-manylinux_2_17_aarch64",
            "py3-none-manylinux_2_17_x86_64",
        ),
        (
            "3.12",
            "x86_64-unknown-linux-musl",
            "py3-none-musllinux_1_2_x86_64",
            "py3-none-manylinux_2_17_x86_64",
        ),
    ],
)
def test_other_environments(python: str, platform: str, fits: str, fits_not: str) -> None:
    there = target(python, platform)
    assert there.rank(f"a-1-{fits}.whl") is not None
    assert there.rank(f"a-1-{fits_not}.whl") is None


def test_a_more_specific_wheel_ranks_first() -> None:
    there = target("3.12", "linux")
    names = [
        "a-1-cp312-cp312-manylinux_2_28_x86_64.whl",
        "a-1-cp312-cp312-manylinux_2_17_x86_64.manylinux2014_x86_64.whl",
        "a-1-cp312-abi3-manylinux_2_28_x86_64.whl",
        "a-1-cp39-abi3-manylinux_2_28_x86_64.whl",
        "a-1-py3-none-manylinux_2_28_x86_64.whl",
        "a-1-py3-none-any.whl",
    ]
    assert sorted(set(names), key=lambda name: there.rank(name) or 0) == names


def test_platform_tags() -> None:
    there = target("3.11", None, ["manylinux2014_aarch64"])
    assert there.rank("a-1-cp311-cp311-manylinux_2_17_aarch64.whl") is not None
    assert there.rank("a-1-cp311-cp311-manylinux_2_28_aarch64.whl") is None
    assert there.variables["platform_machine"] == "aarch64"
    assert target("3.11", None, ["win_arm64"]).variables["platform_machine"] == "ARM64"


@pytest.mark.parametrize(
    ("name", "machine"),
    [
        ("linux_aarch64", "aarch64"),
        ("linux_armv6l", "armv6l"),
        ("linux_loongarch64", "loongarch64"),
        ("armv7-unknown-linux-gnueabihf", "armv7l"),
        ("armv7-unknown-linux-gnu", "armv7l"),
        ("manylinux_2_36_armv7l", "armv7l"),
        ("riscv64-unknown-linux", "riscv64"),
        ("powerpc64le-unknown-linux-gnu", "ppc64le"),
        ("x86_64_v3-unknown-linux-gnu", "x86_64"),
        ("manylinux2014_s390x", "s390x"),
    ],
)
def test_the_name_of_a_machine(name: str, machine: str) -> None:
    there = target("3.12", name)
    assert there.variables["platform_machine"] == machine
    for tag in ("manylinux_2_17", "linux"):
        assert there.rank(f"a-1-py3-none-{tag}_{machine}.whl") is not None


def test_a_tag_for_pip_stands_for_itself() -> None:
    there = target("3.12", None, ["linux_aarch64"])
    assert list(there.tags.platforms) == ["linux_aarch64"]


@pytest.mark.parametrize(
    ("name", "nearest"),
    [
        ("arm64-unknown-linux-gnu", "aarch64-unknown-linux-gnu"),
        ("linux_amd64", "linux_x86_64"),
        ("linux/arm64", "linux_aarch64"),
        ("manylinux_2_34_arm64", "manylinux_2_34_aarch64"),
        ("manylinux_2_34_x86", "manylinux_2_34_x86_64"),
        ("manylinux1_aarch64", "manylinux_2_28_aarch64"),
        ("macosx_14_0_aarch64", "macosx_14_0_arm64"),
        ("macosx_14_0_universal2", "macosx_14_0_arm64"),
        ("win64", "win_amd64"),
        ("arm64", "aarch64-apple-darwin"),
        ("arm64", "aarch64-unknown-linux-gnu"),
        ("armhf", "armv7l-unknown-linux-gnu"),
        ("Linux", "linux"),
    ],
)
def test_a_machine_that_does_not_exist(name: str, nearest: str) -> None:
    with pytest.raises(UnknownPlatform) as raised:
        target("3.12", name)
    assert nearest in raised.value.hint.rstrip("?").split()


def test_defaults_come_from_this_interpreter() -> None:
    assert target(None, None) == current_target()
    assert target(None, "windows").python == current_target().python
    assert target("3.9", None).variables["sys_platform"] == sys.platform


@pytest.mark.parametrize("python", ["3.", "three", "3.12."])
def test_invalid_python_version(python: str) -> None:
    with pytest.raises(UsageError):
        target(python, "linux")


@pytest.mark.parametrize("platform", ["beos", "x86_64-beos", "mips-pc-windows-msvc"])
def test_unknown_platform(platform: str) -> None:
    with pytest.raises(UnknownPlatform):
        target("3.12", platform)
    with pytest.raises(UnknownPlatform):
        target("3.12", None, [platform])
