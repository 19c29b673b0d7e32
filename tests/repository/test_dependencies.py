"""What is needed is declared, and what is declared is locked."""

from __future__ import annotations

import ast
import json
import re
import tomllib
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
    wanted += [*extras["object-store"], *in_groups()]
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
    modules = {"dnspython": "dns"}
    declared = {modules.get(name, name) for name in declared}
    assert not {name for name in declared if name.replace("-", "_") not in imported}
