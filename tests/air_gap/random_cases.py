"""The cases of `oracle.py`: for each seed, an index, a project, and what its user does."""

from __future__ import annotations

import json
import random
from dataclasses import dataclass, replace
from email import message_from_bytes
from typing import Any

from packaging.requirements import Requirement
from tests.features.install.oracle import (
    NAMES,
    SPECIFIERS,
    VERSIONS,
    random_requirement,
    random_wheel,
)
from tests.parity.indexes import JSON
from tests.parity.network import PUBLIC_FILES, Request, Response
from tests.simple.fixture_index import Archive, FixtureIndex, _tar_bytes, wheel

PYTHONS = ("3.11", "3.13")
RECORDED = "owl"
"""A package that no project needs. Only a recorded command installs it."""
OLD = "2026-01-01T00:00:00Z"
_BACKEND = """
import pathlib, saw
assert saw.__version__ in {saws!r}
def get_requires_for_build_wheel(config_settings=None):
    return {asked!r}
def build_wheel(folder, config_settings=None, metadata_directory=None):
    for name in {asked!r}:
        __import__(name)
    pathlib.Path(folder, {filename!r}).write_bytes({content!r})
    return {filename!r}
"""


def requirements_of(archive: Archive) -> list[str]:
    return message_from_bytes(archive.metadata or b"").get_all("Requires-Dist", [])


def old_wheel(name: str, version: str, **options: Any) -> Archive:
    """Return a wheel that no limit on upload times excludes."""
    return replace(wheel(name, version, **options), upload_time=OLD)


def source_archive(
    built: Archive, *, hides_dependencies: bool, asked: list[str], saws: tuple[str, ...]
) -> Archive:
    """Return the source of a wheel. It builds with these versions of `saw`, and asks for more."""
    name = built.filename.partition("-")[0]
    base = f"{name}-{built.version}"
    metadata = built.metadata or b""
    if hides_dependencies:
        metadata = f"Metadata-Version: 1.1\nName: {name}\nVersion: {built.version}\n".encode()
    system = "[build-system]\nrequires = ['saw']\nbuild-backend = 'backend'\nbackend-path = ['.']\n"
    backend = _BACKEND.format(
        saws=saws, asked=asked, filename=f"{base}-py3-none-any.whl", content=built.content
    )
    members = {
        f"{base}/PKG-INFO": metadata,
        f"{base}/pyproject.toml": system.encode(),
        f"{base}/backend.py": backend.encode(),
    }
    return replace(built, filename=f"{base}.tar.gz", content=_tar_bytes(members))


class PublicIndex(FixtureIndex):
    """Answers in the place of PyPI, as a host of a `World`."""

    def __call__(self, request: Request) -> Response:
        match request.path.split("/")[1:]:
            case ["simple", name, ""] if name in self.projects:
                return Response(200, self.page(name)[1], {"Content-Type": JSON})
            case ["packages", name] if archive := self.file(name):
                return Response(200, archive.content)
            case ["packages", name] if archive := self.file(name.removesuffix(".metadata")):
                return Response(200, archive.metadata or b"")
            case ["pypi", name, version, "json"] if archive := self.release(name, version):
                return self._for_poetry(name, archive)
        return Response(404)

    def release(self, name: str, version: str) -> Archive | None:
        return next((x for x in self.projects.get(name, ()) if x.version == version), None)

    def _file_url(self, archive: Archive) -> str:
        return f"https://{PUBLIC_FILES}/packages/{archive.filename}"

    def _row(self, archive: Archive) -> dict[str, Any]:
        if archive.filename.endswith(".whl"):
            return super()._row(archive)
        return super()._row(replace(archive, metadata=None))

    def _for_poetry(self, name: str, archive: Archive) -> Response:
        yanked = {"yanked": archive.yanked is not None, "yanked_reason": archive.yanked}
        row = self._row(archive) | yanked
        row["digests"], row["upload_time_iso_8601"] = row["hashes"], archive.upload_time
        row["packagetype"] = "bdist_wheel" if archive.filename.endswith(".whl") else "sdist"
        info = {
            "name": name,
            "version": archive.version,
            "summary": "",
            "requires_dist": requirements_of(archive),
            "requires_python": archive.requires_python,
        }
        body = json.dumps({"info": info | yanked, "urls": [row]}).encode()
        return Response(200, body, {"Content-Type": "application/json"})


@dataclass(frozen=True)
class Case:
    """What a user has and does. An empty string means "none"."""

    tool: str
    is_locked: bool
    dependencies: list[str]
    group: list[str]
    python: str
    names_python: bool
    setting: str
    """One of pip's."""
    constraints: list[str]
    recording: str
    change: str
    """What happens to a recorded package before the snapshot is made."""
    format: str

    def files(self) -> dict[str, str]:
        """Return the project before it is locked."""
        if self.tool == "pip":
            return {"requirements.txt": "\n".join(self.dependencies)}
        if self.tool == "poetry":
            text = "[tool.poetry]\npackage-mode = false\n"
            text += f"[tool.poetry.dependencies]\npython = '~{self.python}'\n"
            text += "".join(f"{name} = '*'\n" for name in self.dependencies)
            if self.group:
                text += f"[tool.poetry.group.dev.dependencies]\n{self.group[0]} = '*'\n"
            return {"pyproject.toml": text}
        text = f"[project]\nname = 'room'\nversion = '1'\nrequires-python = '>={self.python}'\n"
        text += f"dependencies = {self.dependencies}\n"
        if self.group:
            text += f"[dependency-groups]\ndev = {self.group}\n"
        return {"pyproject.toml": text}


def random_case(chance: random.Random) -> tuple[Case, PublicIndex]:
    """Return a case that is not plainly impossible. Conflicts and settings may still make it so."""
    while True:
        case, index = _any_case(chance)
        if all(_is_available(line, index, depth=3) for line in case.dependencies + case.group):
            return case, index


def _is_available(line: str, index: PublicIndex, depth: int) -> bool:
    wanted = Requirement(line)
    if depth == 0 or (wanted.marker and not wanted.marker.evaluate({"extra": ""})):
        return True
    for archive in index.projects[wanted.name]:
        if archive.requires_python == ">=4" or "-py2-" in archive.filename:
            continue
        if not wanted.specifier.contains(archive.version, prereleases=True):
            continue
        if all(_is_available(each, index, depth - 1) for each in requirements_of(archive)):
            return True
    return False


def _any_case(chance: random.Random) -> tuple[Case, PublicIndex]:
    releases = {name: sorted(chance.sample(VERSIONS, chance.randint(2, 5))) for name in NAMES}
    tool = chance.choices(["pip", "uv", "poetry"], [5, 5, 1])[0]
    wanted = chance.sample(NAMES, chance.randint(2, 3))
    if tool != "poetry":
        wanted = [random_requirement(chance, name, releases) for name in wanted]
    group, setting, change = [], "", ""
    if tool != "pip" and chance.random() < 0.5:
        group = [wanted.pop()]
    if tool == "pip" and chance.random() < 0.6:
        setting = chance.choice(
            ["constraint", "build-constraint", "only-binary", "pre", "uploaded-prior-to"]
        )
    recording = chance.choices(["", "build", "command"], [3, 2, 3])[0]
    if recording:
        change = chance.choice(["", "release", "delete", "yank", "quarantine", "block", "private"])
    case = Case(
        tool=tool,
        is_locked=tool != "pip" and chance.random() < 0.6,
        dependencies=wanted,
        group=group,
        python=chance.choice(PYTHONS),
        names_python=chance.random() < 0.5,
        setting=setting,
        constraints=[name + chance.choice(SPECIFIERS) for name in chance.sample(NAMES, 2)],
        recording=recording,
        change=change,
        format=chance.choice(["car", "wheelhouse"]),
    )
    return case, _random_index(chance, case, releases)


def _random_index(chance: random.Random, case: Case, releases: dict[str, list[str]]) -> PublicIndex:
    index = PublicIndex()
    for name in ("saw", "glue", RECORDED):
        index.add(name, old_wheel(name, "1.0"), old_wheel(name, "2.0"))
    saws: tuple[str, ...] = ("1.0", "2.0")
    share_of_sources = chance.choice([0, 0.3])
    if case.setting == "build-constraint":
        saws, share_of_sources = ("1.0",), 0.3
    for name, versions in releases.items():
        for version in versions:
            archive = _wheel_like(chance, case, random_wheel(chance, name, version, releases))
            if chance.random() < share_of_sources:
                archive = source_archive(
                    archive,
                    # poetry would need the real `build` from PyPI to find them.
                    hides_dependencies=case.tool != "poetry" and chance.random() < 0.6,
                    asked=chance.choice([[], ["glue"]]),
                    saws=saws,
                )
            index.add(name, archive)
    return index


def _wheel_like(chance: random.Random, case: Case, model: Archive) -> Archive:
    """Return a wheel like `model` that shares no files, and may need a current Python."""
    requires_python = model.requires_python
    if chance.random() < 0.15:
        requires_python = f">={case.python}.1"
    made = wheel(
        model.filename.partition("-")[0],
        model.version,
        requires=requirements_of(model),
        extras=["red", "big"],
        requires_python=requires_python,
    )
    return replace(
        model, content=made.content, metadata=made.metadata, requires_python=requires_python
    )
