from __future__ import annotations

import pytest

from dpip.resolver.markers import algebra, wheel_tags
from dpip.simple.names import wheel_name


@pytest.mark.parametrize(
    ("tags", "pythons", "platforms"),
    [
        ("py3-none-any", "python_full_version >= '3.0'", ""),
        ("cp312-cp312-win_amd64",
         ("python_full_version >= '3.12' and python_full_version < '3.13' "
         "and implementation_name == 'cpython'"),
         "sys_platform == 'win32' and platform_machine == 'AMD64'"),
        ("cp39-abi3-manylinux_2_17_x86_64.manylinux2014_x86_64",
         ("python_full_version >= '3.9' "
         "and implementation_name == 'cpython'"),
         "sys_platform == 'linux' and platform_machine == 'x86_64'"),
        ("cp315-abi3t-win_amd64",
         "python_full_version >= '3.15' and implementation_name == 'cpython'",
         "sys_platform == 'win32' and platform_machine == 'AMD64'"),
        ("py3-none-macosx_11_0_arm64",
         "python_full_version >= '3.0'",
         "sys_platform == 'darwin' and platform_machine == 'arm64'"),
    ],
)  # fmt: skip
def test_tags_as_markers(tags: str, pythons: str, platforms: str) -> None:
    wheel = wheel_name(f"a-1-{tags}.whl")
    assert wheel is not None
    assert algebra.text(wheel_tags.pythons(wheel)) == pythons
    assert algebra.text(wheel_tags.platforms(wheel)) == platforms


def test_unknown_tags_match_no_environment() -> None:
    wheel = wheel_name("a-1-foo-none-plan9.whl")
    assert wheel is not None
    assert wheel_tags.pythons(wheel) is algebra.FALSE
    assert wheel_tags.platforms(wheel) is algebra.FALSE
