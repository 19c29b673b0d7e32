"""The indexes of a project count as for its own tool, or a warning says that they do not."""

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
    printed = resolve("pyproject.toml")
    if is_default:
        assert (printed.pins, resolve.index.requests) == ({"inhouse": "1.0"}, [])
    else:
        assert "a newer version on an index wins" in printed.err


def test_a_primary_source_beside_another_default_index(checkout: Checkout) -> None:
    checkout.write({"pyproject.toml": project("app", "inhouse", more=PRIMARY)})
    checkout.write({"dev.in": f"--index-url {checkout.public.url}"})
    assert checkout.pins("dev.in pyproject.toml") == ["inhouse==1.0"]
    checkout.pins("pyproject.toml dev.in")
    assert f"{checkout.own.url} is ignored as the default index" in checkout.stderr
    mirror = (
        f'[[tool.poetry.source]]\nname = "m"\nurl = "{checkout.public.url}"\npriority = "default"\n'
    )
    checkout.write({"pyproject.toml": project("app", "inhouse", more=mirror + PRIMARY)})
    assert checkout.pins("pyproject.toml") == ["inhouse==1.0"]
    checkout.write({"dev.in": "--index-url OWN_INDEX"})
    checkout.pins("dev.in pyproject.toml")
    assert "is ignored as the default index" in checkout.stderr


@pytest.mark.parametrize("priority", ["primary", "explicit"])
def test_a_package_that_poetry_takes_from_pypi(checkout: Checkout, priority: str) -> None:
    tables = f'{PRIMARY}{PYPI}priority = "{priority}"\n'
    tables += '[tool.poetry.dependencies]\nlamp = {source = "pypi"}'
    checkout.write({"pyproject.toml": project("app", "lamp", "inhouse", more=tables)})
    assert checkout.pins("pyproject.toml") == ["inhouse==1.0", "lamp==2.0"]
    assert ("priority is ignored" in checkout.stderr) == (priority == "explicit")


def test_an_explicit_pypi_is_not_asked_for_other_packages(resolve: Resolve) -> None:
    resolve.index.add("lamp", wheel("lamp", "1.0"))
    with FixtureIndex() as own:
        tables = f'{PRIMARY.replace("OWN_INDEX", own.url)}{PYPI}priority = "explicit"'
        Path("pyproject.toml").write_text(project("app", "lamp", more=tables))
        resolve("pyproject.toml", code=1)
    assert not resolve.index.requests
