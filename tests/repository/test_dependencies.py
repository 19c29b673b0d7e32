"""What is needed is declared, and what is declared is locked."""

from __future__ import annotations

import ast
import json
import pkgutil
import re
import sys
import tomllib
from collections.abc import Iterable, Iterator
from functools import cache, partial
from pathlib import Path

import pytest
from packaging.markers import Marker
from packaging.requirements import Requirement
from packaging.specifiers import SpecifierSet
from packaging.utils import canonicalize_name
from packaging.version import Version
from tests.lib.nodes import node_process
from tests.lib.programs import ROOT
from tests.lib.waiting import until
from tests.repository.declared import PROJECT, dependencies

KOINODE = tomllib.loads((ROOT / "koinode" / "pyproject.toml").read_text("utf-8"))["project"]
LOCKS = ROOT / "locks"
OWN_MODULES = {"dpip", "koinode"}
FOR_KOINODES_SERVERS = {"httptools", "uvicorn"}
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
    lacking = set(KOINODE["dependencies"]) - set(dependencies())
    assert modules_of(lacking) == FOR_KOINODES_SERVERS
    assert lacking <= set(in_groups())


@pytest.mark.process
def test_a_node_runs_without_the_dependencies_of_koinodes_servers(tmp_path: Path) -> None:
    for name in FOR_KOINODES_SERVERS:
        (tmp_path / f"{name}.py").write_text("import os; os._exit(1)")
    with node_process(tmp_path / "home", "--offline", PYTHONPATH=str(tmp_path)) as running:
        until(lambda: running.ask("/koi-net/openapi.json").status == 200)
        assert running.ask("/healthz").json()["status"] == "ok"


WITH_ADVISORIES = {
    "aiohttp": "3.14.2",
    "cryptography": "49.0.0",
    "docutils": "0.23.1",
    "h11": "0.15.0",
    "idna": "3.14",
    "jinja2": "3.1.5",
    "markdown-it-py": "4.3.0",
    "nh3": "0.3.6",
    "pyjwt": "2.14.0",
    "python-multipart": "0.0.30",
    "starlette": "1.3.0",
    "urllib3": "2.8.0",
    "zeroconf": "0.149.15",
}
"""For packages that read data from the network: the last release with a known vulnerability."""


@pytest.mark.parametrize("platform", ["linux", "darwin"])
def test_no_release_with_a_known_advisory_is_allowed(platform: str) -> None:
    machine = {"sys_platform": platform, "platform_machine": "x86_64"}
    vulnerable = dict(WITH_ADVISORIES)
    if platform == "darwin":
        # 48.0.1 has the last wheel. Its advisories are about PKCS #7 and the verification of
        # certificate chains, neither of which dpip uses.
        vulnerable["cryptography"] = "48.0.0"
    for project in (PROJECT["project"], KOINODE):
        allowed: dict[str, SpecifierSet] = {}
        for each in map(Requirement, project["dependencies"]):
            if each.name in vulnerable and (each.marker is None or each.marker.evaluate(machine)):
                allowed[each.name] = allowed.get(each.name, SpecifierSet()) & each.specifier
        for name, specifiers in allowed.items():
            floors = [Version(one.version) for one in specifiers if one.operator == ">="]
            assert max(floors) > Version(vulnerable[name]), name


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


MODULES = {
    "dnspython": ["dns"],
    "markdown-it-py": ["markdown_it"],
    # pydantic pins its core exactly, and documents it as a part of its own interface.
    "pydantic": ["pydantic", "pydantic_core"],
    "pyjwt": ["jwt"],
    "python-dotenv": ["dotenv"],
    "ruamel.yaml": ["ruamel"],
}
"""The modules of the packages that do not have their module's name."""


def modules_of(requirements: Iterable[str]) -> set[str]:
    modules = set()
    for name in (Requirement(text).name for text in requirements):
        modules.update(MODULES.get(name, [name.replace("-", "_")]))
    return modules


def imports_in(code: str) -> Iterator[str]:
    """Yield the top-level modules that some code imports, also inside its functions."""
    for node in ast.walk(ast.parse(code)):
        names = list(names_imported_by(node).values())
        match node:
            case ast.Call(func=ast.Name(id=called) | ast.Attribute(attr=called), args=[first, *_]):
                if called in {"import_module", "__import__"} and isinstance(first, ast.Constant):
                    names.append(str(first.value))
        yield from filter(None, (name.partition(".")[0] for name in names))


def test_imports_are_found_wherever_they_are() -> None:
    code = "import a.b as c\nfrom . import d\ndef f():\n from e.f import g\n import_module('h.i')"
    assert set(imports_in(code)) == {"a", "e", "h"}


@pytest.mark.parametrize("name", ["dpip", "koinode"])
def test_imports_and_dependencies_are_the_same(name: str) -> None:
    project, source, own = KOINODE, ROOT / "koinode/src", {"koinode"}
    if name == "dpip":
        project, source, own = PROJECT["project"], ROOT / "src", OWN_MODULES
    imported: dict[str, Path] = {}
    for path in source.rglob("*.py"):
        imported |= dict.fromkeys(imports_in(path.read_text("utf-8")), path)

    required = modules_of(project["dependencies"])
    declared = {*sys.stdlib_module_names, *own, *required}
    for extra, requirements in project["optional-dependencies"].items():
        if extra != "test":
            declared |= modules_of(requirements)
    undeclared = {module: path for module, path in imported.items() if module not in declared}
    assert not undeclared, "add them to the dependencies in pyproject.toml, or to an extra"

    unused = required - imported.keys()
    unused -= {"httptools"}  # uvicorn parses with it where it is installed
    unused -= {"idna"}  # yarl allows releases with advisories
    if name == "dpip":
        unused -= modules_of(KOINODE["dependencies"])
    assert not unused


def private_names_used() -> Iterator[tuple[str, str]]:
    """Yield (package, file) for imports of private names, and for those that a subclass uses.

    ruff finds the private attributes of other objects than `self` (SLF001).
    """
    not_dependencies = {*sys.stdlib_module_names, *OWN_MODULES}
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
    with_fallback = {("pip", "src/dpip/features/install/pip_command/probe.py")}
    used = set(private_names_used()) - with_fallback
    assert {package for package, _ in used} == bounded(), used


def test_make_newest_ignores_the_upper_bounds() -> None:
    lines = (LOCKS / "unbounded.in").read_text("utf-8").splitlines()
    assert {line for line in lines if not line.startswith("#")} == bounded()
