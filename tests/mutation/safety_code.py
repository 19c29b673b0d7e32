"""Reads `safety_code.toml`, the list of the code that protects users."""

from __future__ import annotations

import ast
import tomllib
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
FOLDERS = {"dpip": ROOT, "koinode": ROOT / "koinode"}
"""Where each package has its `src/` and its `tests/`."""

Function = ast.FunctionDef | ast.AsyncFunctionDef


@dataclass(frozen=True)
class Subject:
    """One table of the list."""

    tests: list[str]
    """Files and folders below `tests/`."""
    code: list[str]
    """Each entry is a module of the package, alone or followed by names in it."""
    package: str = "dpip"

    @property
    def source(self) -> Path:
        """The folder of the package."""
        return FOLDERS[self.package] / "src" / self.package

    def modules(self) -> dict[str, list[str]]:
        """Return the listed names by module. No names stand for the whole module."""
        modules = {}
        for entry in self.code:
            module, *names = entry.split()
            modules[module] = names
        return modules


def subjects() -> dict[str, Subject]:
    """Return the subjects by name."""
    tables = tomllib.loads(Path(__file__).with_suffix(".toml").read_text(encoding="utf-8"))
    return {name: Subject(**table) for name, table in tables.items()}


def functions(module: ast.Module, names: list[str]) -> list[tuple[str, Function]]:
    """Return the functions and methods that `names` select, with their qualified names."""
    found: list[tuple[str, Function]] = []
    for statement in module.body:
        if isinstance(statement, Function):
            found.append((statement.name, statement))
        elif isinstance(statement, ast.ClassDef):
            methods = [member for member in statement.body if isinstance(member, Function)]
            found += [(f"{statement.name}.{method.name}", method) for method in methods]
    if not names:
        return found
    return [(name, function) for name, function in found if set(name.split(".")) & set(names)]
