"""What is needed is declared, and what is declared is locked."""

from __future__ import annotations

import ast
import json
import pkgutil
import re
import sys
import tomllib
from collections.abc import Iterator
from functools import cache, partial
from pathlib import Path

import pytest
from packaging.markers import Marker
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name
from packaging.version import Version
from tests.programs import ROOT

PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text("utf-8"))
KOINODE = tomllib.loads((ROOT / "koinode" / "pyproject.toml").read_text("utf-8"))["project"]
LOCKS = ROOT / "locks"
PRIVATE = re.compile(r"(?:\.|def )(_[A-Za-z]\w*)")
PIN = re.compile(
    r"([a-z0-9][a-z0-9-]*)==([^ ]+)( ; [^\\]+)?(?: \\\n    --hash=sha256:[0-9a-f]{64})+\n"
)


def pins(lock: Path, marker: Marker | None = None) -> dict[str, set[Version]]:
    """Return the versions by name; with a marker, without those that have another one."""
    found: dict[str, set[Version]] = {}
    for name, version, own in PIN.findall(lock.read_text("utf-8")):
        if not (marker and own) or Marker(own.removeprefix(" ; ")) == marker:
            found.setdefault(name, set()).add(Version(version))
    return found


def dependencies() -> list[str]:
    return list(PROJECT["project"]["dependencies"])


def in_groups() -> list[str]:
    groups = PROJECT["dependency-groups"].values()
    return [text for group in groups for text in group if isinstance(text, str)]


def missing(wanted: list[str], lock: Path) -> list[str]:
    """Return the requirements that no pin of a lock meets."""
    locked = cache(partial(pins, lock))
    requirements = [Requirement(text) for text in wanted]
    return [
        str(requirement)
        for requirement in requirements
        for versions in [locked(requirement.marker).get(canonicalize_name(requirement.name), set())]
        if not versions or not all(map(requirement.specifier.contains, versions))
    ]


def test_the_lock_holds_what_the_project_asks_for() -> None:
    extras = PROJECT["project"]["optional-dependencies"]
    wanted = [*PROJECT["build-system"]["requires"], *dependencies()]
    wanted += [*extras["postgres"], *in_groups()]
    assert not missing(wanted, LOCKS / "dev.txt"), "run `make lock`"


def test_dpip_has_the_dependencies_of_the_library_in_its_wheel() -> None:
    assert set(KOINODE["dependencies"]) <= set(dependencies())


def test_no_index_is_asked_for_our_own_packages() -> None:
    wanted = [*dependencies(), *in_groups()]
    assert {"dpip", "koinode"}.isdisjoint(Requirement(text).name for text in wanted)


@pytest.mark.parametrize("asked", sorted((LOCKS / "peers").glob("*.in")), ids=lambda p: p.stem)
def test_the_lock_of_a_peer_holds_what_is_asked_for(asked: Path) -> None:
    wanted = [line for line in asked.read_text("utf-8").splitlines() if line[0] != "#"]
    assert not missing(wanted, asked.with_suffix(".txt")), "run `make lock`"


def test_locks_hold_versions_and_hashes_only() -> None:
    for lock in LOCKS.rglob("*.txt"):
        assert not PIN.sub("", lock.read_text("utf-8")), f"{lock.name} holds something else"
    packages = json.loads((LOCKS / "peers/helia/package-lock.json").read_bytes())["packages"]
    del packages[""]
    assert all("integrity" in one and "resolved" not in one for one in packages.values())


@pytest.mark.parametrize("source", ["src", "koinode/src"])
def test_every_dependency_is_imported(source: str) -> None:
    imported: set[str] = set()
    for path in (ROOT / source).rglob("*.py"):
        for node in ast.walk(ast.parse(path.read_text("utf-8"))):
            if isinstance(node, ast.Import):
                imported.update(alias.name.partition(".")[0] for alias in node.names)
            elif isinstance(node, ast.ImportFrom) and node.module and not node.level:
                imported.add(node.module.partition(".")[0])
    of_library = set(KOINODE["dependencies"])
    wanted = set(dependencies()) - of_library if source == "src" else of_library
    declared = {Requirement(text).name for text in wanted}
    declared -= {"pip"}  # run as a program
    declared -= {"httptools"}  # uvicorn parses with it where it is installed
    modules = {"dnspython": "dns", "markdown-it-py": "markdown_it", "pyjwt": "jwt"}
    declared = {modules.get(name, name) for name in declared}
    assert not {name for name in declared if name.replace("-", "_") not in imported}


def private_names_used() -> Iterator[tuple[str, str]]:
    """Yield (package, file) for imports of private names, and for those that a subclass uses.

    ruff finds the private attributes of other objects than `self` (SLF001).
    """
    # The workers of an install import dpip's own `wheel_install` under that bare name.
    not_dependencies = {*sys.stdlib_module_names, "dpip", "koinode", "wheel_install"}
    for path in (*(ROOT / "src").rglob("*.py"), *(ROOT / "koinode/src").rglob("*.py")):
        nodes = list(ast.walk(ast.parse(path.read_text("utf-8"))))
        imported = {
            alias: name
            for node in nodes
            for alias, name in names_imported_by(node).items()
            if name.partition(".")[0] not in not_dependencies
        }
        used = [name for name in imported.values() if PRIVATE.search(name)]
        for subclass in (node for node in nodes if isinstance(node, ast.ClassDef)):
            for base in subclass.bases:
                alias, dot, rest = ast.unparse(base).partition("[")[0].partition(".")
                if alias in imported and uses_private_name(subclass, imported[alias] + dot + rest):
                    used.append(imported[alias])
        yield from ((name.partition(".")[0], path.relative_to(ROOT).as_posix()) for name in used)


def names_imported_by(node: ast.AST) -> dict[str, str]:
    if isinstance(node, ast.Import):
        return {alias.asname or alias.name: alias.name for alias in node.names}
    if isinstance(node, ast.ImportFrom) and not node.level:
        return {alias.asname or alias.name: f"{node.module}.{alias.name}" for alias in node.names}
    return {}


def uses_private_name(subclass: ast.ClassDef, base: str) -> bool:
    names = PRIVATE.findall(ast.unparse(subclass))
    return any(hasattr(pkgutil.resolve_name(base), name) for name in names)


def bounded() -> set[str]:
    """Return the dependencies that have an upper bound on all platforms."""
    return {
        requirement.name
        for requirement in map(Requirement, dependencies())
        if not requirement.marker and any(each.operator == "<" for each in requirement.specifier)
    }


@pytest.mark.full
def test_a_dependency_has_an_upper_bound_if_its_private_names_are_used() -> None:
    # Users must be able to upgrade pip. If this script fails, pip does the install.
    with_fallback = {("pip", "src/dpip/features/install/probe.py")}
    used = set(private_names_used()) - with_fallback
    assert {package for package, _ in used} == bounded(), used


def test_make_newest_ignores_the_upper_bounds() -> None:
    lines = (LOCKS / "unbounded.in").read_text("utf-8").splitlines()
    assert {line for line in lines if not line.startswith("#")} == bounded()
