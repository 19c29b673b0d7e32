"""The indexes of a project count as for its own tool, or the command stops."""

from __future__ import annotations

from pathlib import Path

import pytest
from tests.cli.projects import Checkout, project
from tests.features.resolve.resolving import Resolve
from tests.lib.fixture_index import FixtureIndex
from tests.lib.wheels import wheel

PRIMARY = '[[tool.poetry.source]]\nname = "own"\nurl = "OWN_INDEX"\n'
PYPI = '[[tool.poetry.source]]\nname = "PyPI"\n'


@pytest.mark.parametrize("is_default", [False, True])
def test_a_flat_index_does_not_lose_in_silence(resolve: Resolve, is_default: bool) -> None:
    resolve.index.add("inhouse", wheel("inhouse", "9.0"))
    resolve.add_to_folder("wheels", wheel("inhouse", "1.0"))
    row = f'[[tool.uv.index]]\nurl = "wheels"\nformat = "flat"\ndefault = {str(is_default).lower()}'
    Path("pyproject.toml").write_text(project("app", "inhouse", more=row))
    printed = resolve("pyproject.toml", code=0 if is_default else 2)
    assert not resolve.index.requests
    if is_default:
        assert printed.pins == {"inhouse": "1.0"}
    else:
        assert "add --no-config" in printed.err
        assert "a newer version on an index wins" in resolve("pyproject.toml --no-config").err


def test_a_primary_source_beside_another_default_index(checkout: Checkout) -> None:
    checkout.write({"pyproject.toml": project("app", "inhouse", more=PRIMARY)})
    checkout.write({"dev.in": f"--index-url {checkout.public.url}"})
    assert checkout.pins("dev.in pyproject.toml") == ["inhouse==1.0"]
    assert checkout.pins("pyproject.toml dev.in") == ["inhouse==1.0"]
    assert checkout.pins("pyproject.toml") == ["inhouse==1.0"]
    assert f"--extra-index-url {checkout.own.url}" in checkout.run("resolve pyproject.toml")


def test_pypi_does_not_compete_with_an_extra_index_of_the_command(checkout: Checkout) -> None:
    with FixtureIndex() as other:
        other.add("desk")
        tables = PRIMARY.replace("OWN_INDEX", other.url) + PYPI
        checkout.write({"pyproject.toml": project("app", "inhouse", more=tables)})
        assert checkout.pins(f"pyproject.toml --extra-index-url {checkout.own.url}") == [
            "inhouse==1.0"
        ]
    assert not checkout.public.count("/simple/inhouse")


@pytest.mark.parametrize("priority", ["primary", "explicit"])
def test_a_package_that_poetry_takes_from_pypi(checkout: Checkout, priority: str) -> None:
    tables = f'{PRIMARY}{PYPI}priority = "{priority}"\n'
    tables += '[tool.poetry.dependencies]\nlamp = {source = "pypi"}'
    checkout.write({"pyproject.toml": project("app", "lamp", "inhouse", more=tables)})
    inhouse = "inhouse==1.0" if priority == "explicit" else "inhouse==9.0"
    assert checkout.pins("pyproject.toml") == [inhouse, "lamp==2.0"]


def test_an_explicit_pypi_is_not_asked_for_other_packages(resolve: Resolve) -> None:
    resolve.index.add("lamp", wheel("lamp", "1.0"))
    with FixtureIndex() as own:
        tables = f'{PRIMARY.replace("OWN_INDEX", own.url)}{PYPI}priority = "explicit"'
        Path("pyproject.toml").write_text(project("app", "lamp", more=tables))
        resolve("pyproject.toml", code=1)
    assert not resolve.index.requests


def test_pack_obeys_the_default_index_of_uv(resolve, monkeypatch):
    Path("pyproject.toml").write_text(project("app", "inhouse", more="[tool.uv]"))
    with FixtureIndex() as own:
        own.add("inhouse", wheel("inhouse", "1.0"))
        monkeypatch.setenv("UV_DEFAULT_INDEX", own.url)
        resolve("-r pyproject.toml -m inhouse:__version__ -o a.pyz", command="pack")
    assert not resolve.index.requests


def test_the_mirror_of_poetry_is_asked(resolve, monkeypatch):
    Path("pyproject.toml").write_text(project("app", "inhouse", more="[tool.poetry]"))
    with FixtureIndex() as own:
        own.add("inhouse", wheel("inhouse", "1.0"))
        monkeypatch.setenv("POETRY_PYPI_MIRROR_URL", own.url)
        assert resolve("pyproject.toml").pins == {"inhouse": "1.0"}
    assert not resolve.index.requests


def test_projects_with_different_indexes_are_not_resolved_together(checkout):
    checkout.write({"a/pyproject.toml": project("a", "inhouse", more=PRIMARY)})
    checkout.write({"b/pyproject.toml": project("b", "lamp", more=PRIMARY)})
    both = "a/pyproject.toml b/pyproject.toml"
    assert checkout.pins(both) == ["inhouse==1.0", "lamp==0.1"]
    checkout.write({"b/pyproject.toml": project("b", "lamp", more=PRIMARY + PYPI)})
    assert "resolve each project by itself" in checkout.error(both)
    assert not checkout.public.count("/simple/inhouse")
