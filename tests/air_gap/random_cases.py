"""The cases of `oracle.py`: for each seed, an index, a project, and what its user does."""

from __future__ import annotations

import io
import json
import random
import zipfile
from dataclasses import dataclass, replace
from email import message_from_bytes
from typing import Any

from packaging.requirements import Requirement
from packaging.specifiers import SpecifierSet
from packaging.version import Version
from tests.features.install.oracle import (
    NAMES,
    SPECIFIERS,
    VERSIONS,
    random_requirement,
    random_wheel,
)
from tests.lib import programs
from tests.lib.fixture_index import FixtureIndex
from tests.lib.network import COMPANY, FORGE, PUBLIC_FILES, Request, Response
from tests.lib.network_index import JSON
from tests.lib.wheels import Archive, tar_bytes, wheel

PYTHONS = ("3.11", "3.13")
LOCKING = ("uv", "poetry")
RECORDED = "owl"
"""A package that no project needs. Only a recorded command installs it."""
ADDED = "yak"
"""A package that only a later edit of the project, or of a branch, asks for."""
OUTSIDER = "gnu"
"""A package that is on no index. It requires `hay`, which is."""
WITH_PRERELEASE = "ibis"
"""A package with the releases 1.0 and 1.5b1."""
PRERELEASE_SPECIFIERS = ("<2.0rc1", ">0.9rc1", "<=2.0rc1", ">=1.0rc1", "!=2.0rc1")
"""The first two get the pre-release only from a new pip, and the next two from any."""
LINKS = f"https://{COMPANY}/links/"
REPOSITORY = f"herd/{OUTSIDER}"
SECOND_FILE = "docs-requirements.txt"
CUTOFF = "2026-01-04T12:00:00Z"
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


def add_setuptools(index: FixtureIndex) -> None:
    """Add the real setuptools that comes with Python 3.11, and `wheel`, which older pips need."""
    folder = programs.require("python-3.11", "python-3.11/lib/python3.11/ensurepip/_bundled")
    [path] = folder.glob("setuptools-*.whl")
    with zipfile.ZipFile(path) as archive:
        metadata = archive.read(path.name.partition("-py3")[0] + ".dist-info/METADATA")
    index.add("setuptools", Archive(path.name, path.read_bytes(), metadata, upload_time=OLD))
    index.add("wheel", old_wheel("wheel", "1.0"))


def for_macos(archive: Archive) -> Archive:
    """Return another wheel of the same release, which no machine of the tests installs."""
    content = io.BytesIO(archive.content)
    with zipfile.ZipFile(content, "a") as file:
        file.comment = b"for macOS"
    filename = archive.filename.replace("-py3-none-any", "-cp38-abi3-macosx_10_9_universal2")
    return replace(archive, filename=filename, content=content.getvalue())


def with_wheels_for_macos(index: FixtureIndex) -> None:
    """Give each release with a wheel a second one, which comes first, as on PyPI."""
    for archives in index.projects.values():
        archives[:0] = [for_macos(x) for x in archives if x.filename.endswith("-py3-none-any.whl")]


def outsider(*more: str) -> Archive:
    return old_wheel(OUTSIDER, "1.0", requires=["hay", *more])


def host_with_links(request: Request) -> Response:
    """Answer with the page at LINKS, or with the wheel on it."""
    archive = outsider()
    if request.path == f"/links/{archive.filename}":
        return Response(200, archive.content)
    if request.path == "/links/":
        page = f'<!DOCTYPE html><a href="{archive.filename}">{archive.filename}</a>'
        return Response(200, page.encode(), {"Content-Type": "text/html"})
    return Response(404)


def source_tree(built: Archive, *, asked: list[str], saws: tuple[str, ...]) -> dict[str, str]:
    """Return the source of a wheel. It builds with these versions of `saw`, and asks for more."""
    filename = f"{built.filename.partition('-')[0]}-{built.version}-py3-none-any.whl"
    system = "[build-system]\nrequires = ['saw']\nbuild-backend = 'backend'\nbackend-path = ['.']\n"
    backend = _BACKEND.format(saws=saws, asked=asked, filename=filename, content=built.content)
    return {"pyproject.toml": system, "backend.py": backend}


def source_archive(
    built: Archive, *, hides_dependencies: bool, asked: list[str], saws: tuple[str, ...]
) -> Archive:
    """Return the archive of a `source_tree`."""
    name = built.filename.partition("-")[0]
    base = f"{name}-{built.version}"
    metadata = built.metadata or b""
    if hides_dependencies:
        metadata = f"Metadata-Version: 1.1\nName: {name}\nVersion: {built.version}\n".encode()
    members = {f"{base}/PKG-INFO": metadata}
    for path, text in source_tree(built, asked=asked, saws=saws).items():
        members[f"{base}/{path}"] = text.encode()
    return replace(built, filename=f"{base}.tar.gz", content=tar_bytes(members))


class PublicIndex(FixtureIndex):
    """Answers in the place of PyPI, as a host of an `AirGap`."""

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
    """With "setup.py", pip installs a project that reads deps.txt. Its group is an extra."""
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
    source: str
    """Where the project gets OUTSIDER from: "URL", "find-links" or "git"."""
    second_file: list[str]
    """The requirements of another file, which pip installs by itself."""
    edit: str
    """What gets a new dependency after all locks and recordings: the "project", or the "branch"."""
    has_old_pip: bool = False
    locks_again: bool = False
    """Whether uv has to update its lock file offline, on an index without metadata files."""

    def __str__(self) -> str:
        words = [self.tool, self.format, self.source, self.setting, self.recording, self.change]
        if self.is_locked:
            words.append("locked")
        if self.second_file:
            words.append("second file")
        if self.has_old_pip:
            words.append("old pip")
        if self.locks_again:
            words.append("locks again")
        if self.edit:
            words.append(f"edited {self.edit}")
        return ", ".join(filter(None, words))

    def allows(self, archive: Archive) -> bool:
        """Return whether its Python and its settings let a tool choose a file."""
        if archive.yanked is not None or "-py2-" in archive.filename:
            return False
        if self.setting == "only-binary" and not archive.filename.endswith(".whl"):
            return False
        if self.setting == "uploaded-prior-to" and archive.upload_time > CUTOFF:
            return False
        return f"{self.python}.1" in SpecifierSet(archive.requires_python or "")

    def files(self) -> dict[str, str]:
        """Return the project before it is locked."""
        files = self._main_files()
        if self.second_file:
            files[SECOND_FILE] = "\n".join(self.second_file)
        return files

    def _main_files(self) -> dict[str, str]:
        lines = list(self.dependencies)
        if self.tool == "pip":
            if self.source == "find-links":
                lines.append(f"--find-links {LINKS}")
            return {"requirements.txt": "\n".join(lines)}
        if self.tool == "setup.py":
            text = "from setuptools import setup\n"
            text += "setup(name='room', install_requires=open('deps.txt').read(),"
            text += f" extras_require=dict(dev={self.group}))\n"
            return {"setup.py": text, "deps.txt": "\n".join(lines)}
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
        if self.source == "find-links":
            text += f"[tool.uv]\nfind-links = ['{LINKS}']\n"
        return {"pyproject.toml": text}


def random_case(chance: random.Random) -> tuple[Case, PublicIndex]:
    """Return a case that has a solution, until its `change` happens."""
    story = _random_story(chance)
    # Only the packages are drawn again, or the stories with strict settings would become rare.
    while True:
        releases = {name: sorted(chance.sample(VERSIONS, chance.randint(2, 5))) for name in NAMES}
        case = _with_packages(chance, story, releases)
        index = _random_index(chance, case, releases)
        lines = case.dependencies + case.group + case.second_file + case.constraints
        wanted = [each for each in map(Requirement, lines) if each.name != OUTSIDER]
        if _has_solution(wanted, {}, case, index):
            break
    if case.tool == "pip":
        case = _with_prereleases(chance, case, index)
    if case.tool == "uv" and case.is_locked and not case.change and chance.random() < 0.7:
        case = replace(case, locks_again=True)
        index.switches.metadata = False
        with_wheels_for_macos(index)
    return case, index


def _with_prereleases(chance: random.Random, case: Case, index: PublicIndex) -> Case:
    """Perhaps add a specifier that names a pre-release, and let an old pip install the project."""
    if chance.random() < 0.3:
        return case
    index.add(WITH_PRERELEASE, *(old_wheel(WITH_PRERELEASE, each) for each in ("1.0", "1.5b1")))
    line = WITH_PRERELEASE + chance.choice(PRERELEASE_SPECIFIERS)
    if chance.random() < 0.3:
        index.add("herder", old_wheel("herder", "1.0", requires=[line]))
        line = "herder"
    case = replace(case, dependencies=[*case.dependencies, line])
    # The old pip lacks these settings, and a wheelhouse pins the choice of a new one.
    if case.format == "wheelhouse" or case.setting in {"build-constraint", "uploaded-prior-to"}:
        return case
    # It does not run on a newer Python.
    return replace(case, has_old_pip=case.python == "3.11")


def _has_solution(
    wanted: list[Requirement], chosen: dict[str, str], case: Case, index: PublicIndex
) -> bool:
    """Search for one that all tools accept: of final releases, and whatever the markers say."""
    if not wanted:
        return True
    first, *rest = wanted
    if first.name in chosen:
        return chosen[first.name] in first.specifier and _has_solution(rest, chosen, case, index)
    for archive in filter(case.allows, index.projects[first.name]):
        if Version(archive.version).is_prerelease or archive.version not in first.specifier:
            continue
        # A lock file must also hold for the oldest Python of its project.
        if case.tool in LOCKING and case.python not in SpecifierSet(archive.requires_python or ""):
            continue
        more = [*rest, *map(Requirement, requirements_of(archive))]
        if _has_solution(more, chosen | {first.name: archive.version}, case, index):
            return True
    return False


def _random_story(chance: random.Random) -> Case:
    """Return a case without its packages."""
    # A build with pip takes seconds, and one with the real setuptools even longer.
    tool = chance.choices(["pip", "uv", "poetry", "setup.py"], [30, 48, 17, 5])[0]
    is_locked = tool in LOCKING and chance.random() < 0.6
    setting, source, change, edit = "", "", "", ""
    if tool == "pip" and chance.random() < 0.6:
        setting = chance.choice(
            ["constraint", "build-constraint", "only-binary", "pre", "uploaded-prior-to"]
        )
    # Files outside an index have no upload time.
    if tool in {"pip", "uv"} and setting != "uploaded-prior-to" and chance.random() < 0.45:
        source = chance.choice(["URL", "find-links", "git"])
    recording = chance.choices(["", "build", "command"], [3, 3, 2])[0]
    if (is_locked or recording == "build") and chance.random() < 0.4:
        edit = "project"
        if source == "git":
            edit = "branch"
    elif recording:
        change = chance.choice(["", "release", "delete", "yank", "quarantine", "block", "private"])
    if change == "private" and recording == "build" and tool in LOCKING and not is_locked:
        # A tool that locks gets a private package only from an index that its project names, so
        # there would be no install to compare with.
        change = "block"
    formats = ["car"]
    if source != "git":
        formats.append("wheelhouse")
    return Case(
        tool=tool,
        is_locked=is_locked,
        dependencies=[],
        group=[],
        python=chance.choice(PYTHONS),
        names_python=chance.random() < 0.5,
        setting=setting,
        constraints=[],
        recording=recording,
        change=change,
        format=chance.choice(formats),
        source=source,
        second_file=[],
        edit=edit,
    )


def _with_packages(chance: random.Random, case: Case, releases: dict[str, list[str]]) -> Case:
    wanted = chance.sample(NAMES, chance.randint(2, 3))
    if case.tool != "poetry":
        wanted = [random_requirement(chance, name, releases) for name in wanted]
    if case.tool != "pip" and chance.random() < 0.5:
        case = replace(case, group=[wanted.pop()])
    if case.setting == "constraint":
        limits = [name + chance.choice(SPECIFIERS) for name in chance.sample(NAMES, 2)]
        case = replace(case, constraints=limits)
    if chance.random() < 0.25:
        case = replace(
            case, second_file=[random_requirement(chance, chance.choice(NAMES), releases)]
        )
    if case.source == "URL":
        wanted.append(f"{OUTSIDER} @ {LINKS}{outsider().filename}")
    elif case.source == "git":
        wanted.append(f"{OUTSIDER} @ git+https://{FORGE}/{REPOSITORY}.git@main")
    elif case.source == "find-links":
        wanted.append(OUTSIDER)
    return replace(case, dependencies=wanted)


def _random_index(chance: random.Random, case: Case, releases: dict[str, list[str]]) -> PublicIndex:
    index = PublicIndex()
    for name in ("saw", "glue", "hay", ADDED, RECORDED):
        index.add(name, old_wheel(name, "1.0"), old_wheel(name, "2.0"))
    if case.tool == "setup.py":
        add_setuptools(index)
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
    name, requires = model.filename.partition("-")[0], requirements_of(model)
    if case.tool == "poetry":
        # It gives up at a package that requires itself.
        requires = [line for line in requires if Requirement(line).name != name]
    made = wheel(
        name,
        model.version,
        requires=requires,
        extras=["red", "big"],
        requires_python=requires_python,
    )
    if case.tool == "poetry":
        # It locks a release whose only wheel is for Python 2, and then cannot install it.
        model = replace(model, filename=made.filename)
    return replace(
        model, content=made.content, metadata=made.metadata, requires_python=requires_python
    )
