"""What a lock file needs without extras and groups. A lamp needs a bulb; the rest is optional."""

from __future__ import annotations

import pytest

from dpip.projects.without_builds import read_lock
from dpip.resolver.markers.environment import target

UV = """version = 1
[[package]]
name = "app"
source.virtual = "."
dependencies = [{name = "lamp", extra = ["led"]}]
optional-dependencies.big = [{name = "desk"}]
dev-dependencies.dev = [{name = "helpers"}]
[[package]]
name = "helpers"
source.editable = "helpers"
dependencies = [{name = "desk"}]
[[package]]
name = "lamp"
optional-dependencies.led = [{name = "bulb"}]
[[package]]
name = "bulb"
[[package]]
name = "desk"
"""
POETRY = """package = [
{name = "lamp", groups = ["main"]},
{name = "bulb", groups = ["main", "dev"]},
{name = "desk", groups = ["main", "dev"], markers = {main = 'extra == "big"'}},
{name = "saw", groups = ["dev"]}]"""
OLD_POETRY = """package = [
{name = "lamp", dependencies = {Bulb = "*"}}, {name = "bulb"}, {name = "desk"}, {name = "saw"}]"""
PDM = """package = [
{name = "lamp", groups = ["default"]},
{name = "bulb", groups = ["default", "dev"]},
{name = "saw", groups = ["dev"]}]"""
PYLOCK = """extras = ["big"]
dependency-groups = ["default", "dev"]
default-groups = ["default"]
packages = [
{name = "lamp"},
{name = "bulb", marker = '"default" in dependency_groups'},
{name = "desk", marker = '"big" in extras'},
{name = "saw", marker = '"dev" in dependency_groups'}]"""
PROJECT = {"tool": {"poetry": {"dependencies": {"lamp": "*", "desk": {"optional": True}}}}}


@pytest.mark.parametrize(
    ("filename", "text"),
    [
        ("uv.lock", UV),
        ("poetry.lock", POETRY),
        ("poetry.lock", OLD_POETRY),
        ("pdm.lock", PDM),
        ("pylock.toml", PYLOCK),
        ("Pipfile.lock", '{"default": {"lamp": {}, "bulb": {}}, "develop": {"saw": {}}}'),
    ],
    ids=["uv", "poetry", "old poetry", "pdm", "pylock", "pipenv"],
)
def test_each_format(filename: str, text: str) -> None:
    lock = read_lock(filename, text, target("3.12", "linux"), PROJECT)
    assert sorted(each.name for each in lock.production or ()) == ["bulb", "lamp"]
    assert len(lock.packages) > 2


def test_a_lock_that_does_not_name_groups_cannot_tell() -> None:
    lock = read_lock("pdm.lock", 'package = [{name = "lamp"}]', target("3.12", "linux"))
    assert lock.production is None


def test_a_group_of_poetry_counts_even_if_it_adds_nothing() -> None:
    text = 'package = [{name = "lamp", version = "1", groups = ["main", "dev"]}]'
    lock = read_lock("poetry.lock", text, target("3.12", "linux"))
    assert [each.name for each in lock.production or ()] == ["lamp"]
