"""`--universal` on an index like PyTorch's, where 2.3+cpu has no wheel for macOS."""

from dataclasses import replace
from pathlib import Path

import pytest
from tests.lib.wheels import wheel

BOTH = "lamp==2.3 ; sys_platform == 'darwin'\nlamp==2.3+cpu ; sys_platform != 'darwin'\n"
MAC_FIRST = "lamp<3 ; sys_platform == 'darwin'\nlamp ; sys_platform != 'darwin'\n"
OPTIONS = "r.in --universal --no-annotate -o out.txt"


@pytest.fixture(autouse=True)
def torch(resolve):
    for version, platform in (
        ("2.3", "macosx_11_0_arm64"),
        ("2.3+cpu", "manylinux_2_17_x86_64"),
        ("2.3+cpu", "win_amd64"),
    ):
        filename = f"lamp-{version}-py3-none-{platform}.whl"
        resolve.index.add("lamp", replace(wheel("lamp", version), filename=filename))


@pytest.mark.parametrize("earlier", ["", BOTH, "lamp==2.3+cpu\n"])
@pytest.mark.parametrize("requirements", ["lamp", "lamp==2.3", BOTH, MAC_FIRST])
def test_each_system_gets_a_version_that_it_can_install(resolve, requirements, earlier):
    Path("r.in").write_text(requirements)
    Path("out.txt").write_text(earlier)
    assert "warning" not in resolve(OPTIONS).err
    assert Path("out.txt").read_text() == BOTH


def test_a_local_version_that_the_user_names_stays(resolve):
    assert resolve("lamp==2.3+cpu --universal").out == "lamp==2.3+cpu\n"


def test_an_exact_pin_stays(resolve):
    Path("r.in").write_text("lamp")
    Path("out.txt").write_text("lamp===2.3\n")
    resolve(OPTIONS)
    assert Path("out.txt").read_text() == "lamp===2.3\n"


def test_a_split_by_machine_says_nothing_of_python_4(resolve):
    filename = "lamp-2.3-py3-none-manylinux_2_17_aarch64.whl"
    resolve.index.add("lamp", replace(wheel("lamp", "2.3"), filename=filename))
    pins = resolve("lamp --universal").out
    assert "aarch64" in pins
    assert "python_full_version" not in pins
