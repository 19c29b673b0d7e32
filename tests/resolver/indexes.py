"""Small in-memory indexes for solver tests: handwritten, from scenarios, or from recorded data."""

from __future__ import annotations

import json
import lzma
import tomllib
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import cache
from typing import TYPE_CHECKING, Any

import pytest
from packaging.version import Version

from dpip.resolver import names
from dpip.resolver.formats.requirement import parse
from dpip.resolver.markers import environment
from dpip.resolver.search import diagnosis
from dpip.resolver.search.facts import (
    CandidateFile,
    Dependencies,
    DirectReference,
    ProjectPage,
    UnavailableFact,
)
from dpip.resolver.search.request import ResolveRequest, UserRequirement
from dpip.resolver.search.result import Impossible, Solution
from dpip.resolver.search.session import run_search
from dpip.simple.filenames import release_of

if TYPE_CHECKING:
    from pathlib import Path

    from dpip.resolver.search.facts import FactRequest

LINUX = environment.target("3.12", "linux")


class InMemoryFacts:
    """Facts in three dictionaries that the caller fills."""

    def __init__(self) -> None:
        self.projects: dict[str, ProjectPage | UnavailableFact] = {}
        self.metadata: dict[str, Dependencies | UnavailableFact] = {}
        """By file name."""
        self.direct_references: dict[str, DirectReference | UnavailableFact] = {}

    def project(self, name: str) -> ProjectPage | UnavailableFact | None:
        """Return the page in `projects`."""
        return self.projects.get(name)

    def dependencies(self, file: CandidateFile) -> Dependencies | UnavailableFact | None:
        """Return the record in `metadata`."""
        return self.metadata.get(file.filename)

    def direct(self, url: str) -> DirectReference | UnavailableFact | None:
        """Return the record in `direct_references`."""
        return self.direct_references.get(url)


def given(*strings: str) -> tuple[UserRequirement, ...]:
    return tuple(UserRequirement(parse(text)) for text in strings)


def solve_with_hints(
    request: ResolveRequest,
    facts: InMemoryFacts,
    fetch: Callable[[FactRequest], None] = lambda needed: pytest.fail(f"{needed} is not known"),
    *,
    is_late: bool = False,
) -> Solution | Impossible:
    """Resolve as the command does, but without a clock."""
    outcome = run_search(request, facts, fetch)
    if isinstance(outcome, Solution):
        return outcome
    first = outcome.explanation
    return Impossible(diagnosis.explain(request, first, facts, fetch, lambda: is_late))


@dataclass
class LazyIndex:
    """An index of which a solver sees only what it asks for."""

    facts: InMemoryFacts = field(default_factory=InMemoryFacts)
    rounds: int = 0
    asked: list[str] = field(default_factory=list)

    def release(
        self,
        name: str,
        version: str,
        requires: tuple[str, ...] | list[str] = (),
        *,
        requires_python: str = "",
        yanked: str | None = None,
        tags: tuple[str, ...] = ("py3-none-any",),
        sdist: bool = True,
        upload_time: float | None = 1_700_000_000.0,
        extras: dict[str, list[str]] | None = None,
    ) -> None:
        stem = f"{name.replace('-', '_')}-{version}"
        files = [f"{stem}-{tag}.whl" for tag in tags] + ([f"{stem}.tar.gz"] if sdist else [])
        page = self.facts.projects.get(name)
        held = (
            dict(zip(page.versions, page.files, strict=True))
            if isinstance(page, ProjectPage)
            else {}
        )
        held[str(Version(version))] = tuple(
            CandidateFile(
                file,
                f"http://index/{file}",
                "wheel" if file.endswith(".whl") else "sdist",
                sha256=f"{hash(file) & (2**64 - 1):064x}",
                requires_python=requires_python,
                yanked=yanked,
                upload_time=upload_time,
            )
            for file in files
        )
        order = sorted(held, key=Version, reverse=True)
        self.facts.projects[name] = ProjectPage(name, tuple(order), [held[each] for each in order])
        lines = list(requires)
        for extra, wanted in (extras or {}).items():
            lines += [_under_extra(each, extra) for each in wanted]
        record = Dependencies(
            name,
            str(Version(version)),
            tuple(parse(line) for line in lines),
            tuple(extras or ()),
            requires_python,
        )
        for file in files:
            self.facts.metadata[file] = record

    def solve(self, request: ResolveRequest) -> Solution | Impossible:
        """Resolve, giving facts only when they are asked for."""
        known = InMemoryFacts()

        def fetch(needed: FactRequest) -> None:
            self.rounds += 1
            self.give(known, needed)

        return solve_with_hints(request, known, fetch)

    def give(self, known: InMemoryFacts, wants: FactRequest) -> None:
        nothing = UnavailableFact("not-found")
        assert wants
        for name in wants.projects:
            self.asked.append(name)
            known.projects[name] = self.facts.projects.get(name, nothing)
        for file in (*wants.metadata, *wants.ahead):
            self.asked.append(file.filename)
            known.metadata[file.filename] = self.facts.metadata.get(file.filename, nothing)
        for url in (each.url for each in wants.direct):
            known.direct_references[url] = self.facts.direct_references.get(url, nothing)


def _under_extra(text: str, extra: str) -> str:
    wanted, _, marker = text.partition(";")
    return f"{wanted} ; {f'({marker}) and ' if marker else ''}extra == '{extra}'"


def pins(outcome: Solution | Impossible) -> dict[str, str] | None:
    if isinstance(outcome, Impossible):
        return None
    return {pin.name: pin.version for pin in outcome.pins}


def scenario_world(scenario: dict[str, Any]) -> LazyIndex:
    """Build the index of a scenario in packse's format."""
    world = LazyIndex()
    for name, project in scenario.get("packages", {}).items():
        for version, given_ in project.get("versions", {}).items():
            wheel = given_.get("wheel", True)
            world.release(
                names.normalize(name),
                version,
                given_.get("requires", []),
                requires_python=given_.get("requires_python", ">=3.12"),
                yanked="" if given_.get("yanked") else None,
                tags=tuple(given_.get("wheel_tags") or ["py3-none-any"]) if wheel else (),
                sdist=given_.get("sdist", True),
                extras=given_.get("extras"),
            )
    return world


def load_scenario(path: Path) -> dict[str, Any]:
    return tomllib.loads(path.read_text("utf-8"))


@cache
def replay(data: Path) -> InMemoryFacts:
    """Read the recording of a real index."""
    facts = InMemoryFacts()
    for row in _rows(data / "metadata.jsonl.xz"):
        facts.metadata[row["f"]] = _read_metadata(row["head"])
    for row in _rows(data / "projects.jsonl.xz"):
        facts.projects[row["name"]] = _read_page(row)
    return facts


def _rows(path: Path) -> list[dict[str, Any]]:
    with lzma.open(path, "rt") as lines:
        return [json.loads(line) for line in lines]


def _read_metadata(head: str) -> Dependencies:
    fields: dict[str, list[str]] = {}
    for line in head.splitlines():
        key, _, value = line.partition(": ")
        fields.setdefault(key, []).append(value)
    return Dependencies(
        names.normalize(fields["Name"][0]),
        str(Version(fields["Version"][0])),
        tuple(parse(each) for each in fields.get("Requires-Dist", ())),
        tuple(names.normalize(each) for each in fields.get("Provides-Extra", ())),
        fields.get("Requires-Python", [""])[0],
    )


def _read_page(row: dict[str, Any]) -> ProjectPage:
    yanked = {each if isinstance(each, int) else each[0] for each in row["y"]}
    versions: dict[Version, list[CandidateFile]] = {}
    for place, filename in enumerate(row["names"]):
        release = release_of(filename, row["name"])
        version = release[1] if release else None
        if version is None:
            continue
        python = row["r"][place]
        file = CandidateFile(
            filename,
            f"http://index/{filename}",
            "wheel" if filename.endswith(".whl") else "sdist",
            row["h"][place * 64 : place * 64 + 64],
            requires_python=row["rp"][python] if python >= 0 else "",
            yanked="" if place in yanked else None,
        )
        versions.setdefault(version, []).append(file)
    order = sorted(versions, reverse=True)
    return ProjectPage(
        row["name"], tuple(map(str, order)), [tuple(versions[version]) for version in order]
    )
