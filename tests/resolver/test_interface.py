"""The resolver's interface is what `resolver/__init__.py` says."""

from __future__ import annotations

import ast
import doctest
import re
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest
from tests.lib.fixture_index import FixtureIndex
from tests.lib.programs import ROOT
from tests.lib.wheels import wheel

from dpip import resolver

INTRODUCTION = resolver.__doc__ or ""


def test_the_example_runs(tmp_path: Path) -> None:
    with FixtureIndex() as index:
        index.add("lamp", wheel("lamp", "1.0"), wheel("lamp", "2.0", requires=["bulb"]))
        index.add("bulb", wheel("bulb", "1.0"))
        given = {"index_url": index.url, "directory": tmp_path}
        example = doctest.DocTestParser().get_doctest(INTRODUCTION, given, "resolver", None, 0)
        runner = doctest.DocTestRunner(verbose=False, optionflags=doctest.NORMALIZE_WHITESPACE)
        result = runner.run(example)
    assert result.attempted
    assert not result.failed


def test_type_checkers_see_the_names_that_programs_get() -> None:
    stub = ast.parse(Path(resolver.__file__).with_suffix(".pyi").read_text("utf-8"))
    imports = [node for node in stub.body if isinstance(node, ast.ImportFrom)]
    declared = {alias.name: node.module for node in imports for alias in node.names}
    assert declared == {name: getattr(resolver, name).__module__ for name in resolver.__all__}


def test_the_contract_allows_the_modules_that_are_described() -> None:
    settings = tomllib.loads((ROOT / "import-contracts.toml").read_text("utf-8"))
    contracts = settings["tool"]["importlinter"]["contracts"]
    [contract] = [each for each in contracts if each.get("protected_modules") == ["dpip.resolver"]]
    allowed = {line.removeprefix("dpip.** -> ") for line in contract["ignored_imports"]}
    described = re.findall(r"(?m)^ *([a-z][a-z_.]+)  +[a-z]", INTRODUCTION)
    assert allowed == {"dpip.resolver", *(f"dpip.resolver.{name}" for name in described)}
    assert len(allowed) <= 12


@pytest.mark.process
def test_a_look_at_project_files_does_not_import_the_solver() -> None:
    code = "import sys, dpip.projects.files, dpip.projects.indexes; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", code], text=True).split()
    slow = ("packaging", "dpip.resolver.search", "dpip.resolver.solver")
    assert not [name for name in loaded if name.startswith(slow)]
