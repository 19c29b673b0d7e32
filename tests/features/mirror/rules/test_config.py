from __future__ import annotations

from typing import Any

import pytest
from packaging.specifiers import SpecifierSet

from dpip.base.errors import UsageError
from dpip.features.mirror.rules.config import parse_config
from dpip.features.mirror.rules.filters import Required
from dpip.simple.model import File, Project

REQUIRED = [
    Required("django", SpecifierSet(">=4,<5"), root="django>=4,<5"),
    Required("flask", root="flask"),
]


def read(table: dict[str, Any]) -> Any:
    return parse_config(table, REQUIRED if table.get("requirements") else ())


def test_complete_configuration() -> None:
    selection = read(
        {
            "allow": ["Small_Thing", "zope.*"],
            "requirements": ["req.txt"],
            "versions": {"django": "!=4.1"},
            "with-dependencies": True,
            "pythons": ["3.12"],
            "platforms": ["linux"],
            "latest": 2,
            "prereleases": False,
        }
    )
    assert selection.allow == {"small-thing", "zope-*", "django", "flask"}
    assert selection.roots == ("Small_Thing", "django>=4,<5", "flask")
    assert selection.with_dependencies
    page = Project("django", tuple(File(f"django-{v}.tar.gz", "") for v in ("3.9", "4.0", "4.1")))
    assert set(selection.filters.excludes(page)) == {"django-3.9.tar.gz", "django-4.1.tar.gz"}


@pytest.mark.parametrize("limit", [2000, "2 kB"])
def test_a_size_may_have_a_unit(limit: int | str) -> None:
    files = tuple(File(f"demo-{size}.tar.gz", "", size=size) for size in (2000, 2001))
    excluded = read({"max-size": limit}).filters.excludes(Project("demo", files))
    assert set(excluded) == {"demo-2001.tar.gz"}


@pytest.mark.parametrize(
    "table",
    [
        {"colour": "red"},
        {"latest": "2"},
        {"latest": True},
        {"latest": 0},
        {"versions": {"a": "=>1"}},
        {"pythons": ["three"]},
        {"platforms": ["x86_64"]},
        {"platforms": ["win64"]},
        {"platforms": ["manylinux2014"]},
        {"platforms": ["manylinux_2_28_arm64"]},
        {"allow": "flask"},
        {"allow": [""]},
        {"allow": []},
        {"requirements": []},
        {"allow": [5]},
        {"pythons": [3.10]},
        {"max-size": -5},
        {"max-size": 0},
        {"max-size": "0MB"},
        {"max-size": "large"},
        {"max-size": True},
        {"uploaded-after": "yesterday"},
    ],
)
def test_errors_name_the_key(table: dict[str, Any]) -> None:
    with pytest.raises(UsageError, match=next(iter(table))):
        read(table)


def test_a_yanked_release_is_not_the_latest() -> None:
    page = Project("p", (File("p-1.tar.gz", "u"), File("p-2.tar.gz", "u", yanked="")))
    assert set(read({"latest": 1}).filters.excludes(page)) == {"p-2.tar.gz"}
