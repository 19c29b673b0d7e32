"""Tests can be found, stand alone, and look as CONTRIBUTING.md says."""

from __future__ import annotations

import ast
import re

import pytest
from tests.lib.programs import ROOT

TESTS = ROOT / "tests"
# The kit, the folders that docs/development/tests.md lists, and the suites for each store.
WITHOUT_PACKAGE = (
    "air_gap", "at_once", "attacks", "combinations", "contract", "docs", "faults",
    "ipfs/conformance", "lib", "logins", "mutation", "parity", "release", "repository",
    "servers",
)  # fmt: skip


def test_every_test_folder_mirrors_a_package() -> None:
    folders = {path.parent.relative_to(TESTS) for path in TESTS.rglob("*.py")}
    assert not [
        folder
        for folder in sorted(folders)
        if not (ROOT / "src/dpip" / folder / "__init__.py").exists()
        and not any(map(folder.is_relative_to, WITHOUT_PACKAGE))
    ]


def imported_tests(code: str) -> list[str]:
    """Return the names that a module imports from files of tests, and the files that it imports."""
    # Parsing all modules would take seconds.
    if not re.search(r"(?m)^\s*(from|import) .*\btest_|^\s+test_\w+( as \w+)?,", code):
        return []
    names = []
    for node in ast.walk(ast.parse(code)):
        if isinstance(node, ast.Import):
            names += [alias.name for alias in node.names]
        elif isinstance(node, ast.ImportFrom):
            names += [f"{node.module or ''}.{alias.name}" for alias in node.names]
    return [name for name in names if re.search(r"\btest_", name)]


@pytest.mark.parametrize(
    "code",
    [
        "import tests.cli.test_main",
        "from tests.cli.test_main import run",
        "from tests.cli import (\n    projects,\n    test_main as main,\n)",
        "from . import test_main",
        "def run():\n    from test_main import run",
    ],
)
def test_each_way_to_import_a_test_is_noticed(code: str) -> None:
    assert imported_tests(code)


# import-linter cannot check this: a wildcard of its contracts stands for a whole name of a module.
@pytest.mark.parametrize(
    "folder", ["tests", "benchmarks", "demo", "scripts", "koinode/tests", "koinode/benchmarks"]
)
def test_no_module_imports_a_file_of_tests(folder: str) -> None:
    found = {
        str(path.relative_to(ROOT)): imported_tests(path.read_text("utf-8"))
        for path in (ROOT / folder).rglob("*.py")
    }
    assert found
    wrong = {path: names for path, names in found.items() if names}
    assert not wrong, "move what they share into a module beside them, or into tests/lib/"


def test_the_examples_for_contributors_are_tests_that_run() -> None:
    page = (ROOT / "CONTRIBUTING.md").read_text("utf-8")
    files = [TESTS / "docs" / f"test_example_{name}.py" for name in ("command", "route")]
    shown = re.findall(r"```python\n(.*?)```", page, re.DOTALL)
    assert shown == [path.read_text("utf-8") for path in files]


def test_the_kit_names_each_of_its_modules() -> None:
    summary = (TESTS / "lib/__init__.py").read_text("utf-8")
    modules = {path.name for path in (TESTS / "lib").glob("[!_]*.py")}
    helpers = {name for name in modules if not name.startswith("test_")}
    assert set(re.findall(r"\w+\.py\b", summary)) == helpers
