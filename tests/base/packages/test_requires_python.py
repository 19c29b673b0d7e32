"""Requires-Python, and the versions of Python that users name."""

from __future__ import annotations

import pytest

from dpip.base.errors import UsageError
from dpip.base.packages.python_versions import NamedPython
from dpip.base.packages.requires_python import RequiresPython


@pytest.mark.parametrize(
    ("text", "python", "admitted_by"),
    [
        ("", "3.12", "uv pip project"),
        (">=3.9", "3.8.20", ""),
        (">=3.9, <3.12", "3.12", "uv"),
        ("~=3.9.2", "3.10", "uv"),
        ("==3.9+local", "3.10", "uv"),
        ("===3.9", "3.9.0", "uv project"),
        (">=3.14", "3.14.0rc1", "uv pip project"),
        (">=3.14", "3.14.0+", "uv pip project"),  # as a Python built from a checkout calls itself
        (">=3.13.*", "3.12", "pip"),
        (">=3.5.*,<3.9", "3.12", "uv pip"),
        ("===three", "3.12", "uv project"),
        (">=" + "9" * 5000, "3.12", "uv pip project"),
    ],
    ids=lambda value: value[:20],
)
def test_each_tool_has_its_reading(text: str, python: str, admitted_by: str) -> None:
    bounds = RequiresPython.parse(text)
    readings = {"uv": bounds.admits, "pip": bounds.admits_as_pip, "project": bounds.includes}
    assert [name for name, admits in readings.items() if admits(python)] == admitted_by.split()


def test_a_range_inside_one_minor_version_is_found() -> None:
    bounds = RequiresPython.parse(">=3.9.2,<3.9.8")
    assert bounds.admits_any_patch_as_pip("3.9")
    assert not bounds.admits_any_patch_as_pip("3.10")
    assert bounds.oldest_and_newest == ("3.9.2", "3.9.7")


@pytest.mark.parametrize(
    ("text", "meaning"),
    [
        ("^3.9", ">=3.9"),
        ("~3.9", "==3.9.*"),
        ("3.9", "==3.9.*"),
        ("3.9.*", "==3.9.*"),
        ("*", ""),
        ("~3.11.4", "~=3.11.4"),
        ("3.11.4", "==3.11.4"),
    ],
)
def test_poetry_has_spellings_of_its_own(text: str, meaning: str) -> None:
    assert RequiresPython.of_poetry(text).for_lock_file == meaning


@pytest.mark.parametrize(
    ("text", "usual", "full"),
    [
        ("312", "3.12", "3.12.0"),
        ("3.12.4", "3.12.4", "3.12.4"),
        ("3.14rc1", "3.14.0rc1", "3.14.0rc1"),
        ("3.14+", "3.14+", "3.14.0"),
    ],
)
def test_a_named_python(text: str, usual: str, full: str) -> None:
    assert (str(NamedPython.parse(text)), NamedPython.parse(text).full) == (usual, full)


@pytest.mark.parametrize("text", ["", "3.", "3.x", "312.4", "3.12.4.1", "3.١٢", "3." + "1" * 5000])
def test_other_text_is_no_python(text: str) -> None:
    with pytest.raises(UsageError, match="not a Python version"):
        NamedPython.parse(text)
