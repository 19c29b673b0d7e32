"""What a wheelhouse has: the files of a snapshot as a folder that plain pip and uv read. Pure.

    flask-3.1.0-py3-none-any.whl, …    all packages, for `--find-links`
    requirements.txt                   pins and hashes; one file for each project and target
    python/BUILD/cpython-….tar.gz      with `--with-python`: a mirror for `uv python install`

A requirements file lists all that gets installed, and is used with `--no-deps`. So pip resolves
nothing: it follows no URL in a package's metadata, and cannot disagree with a lock file that has
overrides. The other files are for pip's builds, and for what else the user installs by name.

`wheelhouse_folder.py` writes all this to disk.
"""

from __future__ import annotations

import re
import shlex
from collections import Counter
from dataclasses import dataclass, field
from pathlib import PurePath, PurePosixPath
from typing import TYPE_CHECKING
from urllib.parse import quote

from dpip.base.errors import DpipError
from dpip.base.git_sources import is_repository_archive, repository_name
from dpip.features.prefetch import platforms
from dpip.simple.filenames import is_safe_filename, parse_version, release_of
from dpip.simple.model import SDIST_SUFFIXES
from dpip.tools.uv_pythons import PythonArchive

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

    from dpip.features.prefetch.planner import Plan, PlannedPackage
    from dpip.features.prefetch.projects import InstallTask
    from dpip.resolver.search.facts import CandidateFile
    from dpip.store.catalog.file_records import FileRecord

PYTHONS = "python"
"""The folder with the archives of Python."""
_MAX_NAME_PART = 80


class NotForWheelhouse(DpipError):
    """A project needs something that a folder of packages cannot hold, such as a git repository."""

    slug = "not-for-wheelhouse"


@dataclass(frozen=True, slots=True)
class RequirementsFile:
    """The pinned packages of one task. `needs_build` says that some are source archives.

    If extras or groups of the task exclude each other, it is for one of them: the `alternative`.
    """

    name: str
    task: InstallTask
    alternative: str
    pins: list[str]
    needs_build: bool

    @property
    def title(self) -> str:
        """What it is for, such as "uv.lock, Python 3.9 on Linux x86_64 (glibc)"."""
        system = platforms.platform_name(platforms.system_of(self.task.target))
        project = _project_name(self.task) + (
            f" with {self.alternative}" if self.alternative else ""
        )
        # A line break in a name would end the comment in which this is written.
        return " ".join(f"{project}, Python {self.task.python} on {system}".split())

    def pip_command(self, folder: PurePath) -> str:
        """Return the line that installs it with pip, from a wheelhouse at `folder`."""
        python = "python" if self._is_for_windows else "python3"
        # Without that option, an old pip runs a setup.py directly, which then tries to download
        # its `setup_requires`.
        build = " --use-pep517" if self.needs_build else ""
        return f"{python} -m pip install{build} {self._options(folder)}"

    def uv_command(self, folder: PurePath) -> str:
        """Return the same for uv, which must not apply the project's settings a second time."""
        return f"uv pip install --no-config {self._options(folder)}"

    def text(self) -> str:
        """Return the contents of the file."""
        head = [f"For {self.title}. To install it, run one of these in this folder:"]
        head += (f"  {each(PurePath())}" for each in (self.pip_command, self.uv_command))
        # An old pip reads the file in the encoding of its locale.
        comments = (f"# {line}".encode("ascii", "replace").decode() for line in head)
        return "".join(f"{line}\n" for line in (*comments, *self.pins))

    @property
    def _is_for_windows(self) -> bool:
        return self.task.target.variables["sys_platform"] == "win32"

    def _options(self, folder: PurePath) -> str:
        paths = [shlex.quote(path.as_posix()) for path in (folder, folder / self.name)]
        if self._is_for_windows:
            paths = [path.replace("'", '"') for path in paths]
        return f"--no-index --find-links {paths[0]} --no-deps --require-hashes -r {paths[1]}"


@dataclass(slots=True)
class Wheelhouse:
    """`archives` has the SHA-256 of each stored file, by its path below the folder."""

    archives: dict[str, str] = field(default_factory=dict)
    requirements: list[RequirementsFile] = field(default_factory=list)
    pythons: list[str] = field(default_factory=list)
    """The versions of Python that it has."""
    has_additions: bool = False

    def python_command(self, folder: PurePath) -> str:
        """Return the line with which uv installs its Pythons. uv needs an absolute URL."""
        mirror = folder / PYTHONS
        url = mirror.as_uri() if mirror.is_absolute() else f"file://$PWD/{quote(mirror.as_posix())}"
        return f'uv python install --mirror "{url}" {" ".join(self.pythons)}'

    def instructions(self, folder: PurePath) -> Iterator[str]:
        """Yield the commands for the closed machine, with comments as in a shell script."""
        if self.pythons:
            yield from ("# Python itself", self.python_command(folder))
        if len(self.requirements) > 1:
            yield "# Their versions may differ, so use a virtual environment for each of these:"
        for each in self.requirements:
            yield from (f"# {each.title}", each.pip_command(folder))
        if self.has_additions:
            # tox passes these variables on. uv has none that turns the index off.
            place = shlex.quote(folder.as_posix())
            place = place if folder.is_absolute() else f'"$PWD"/{place}'
            yield "# For tox, and other commands that install by themselves:"
            yield f"# export PIP_NO_INDEX=1 PIP_FIND_LINKS={place}"
            yield f"# export UV_OFFLINE=1 UV_FIND_LINKS={place}"
        if self.requirements:
            yield "# The line for uv is at the top of each requirements file."

    def about_local_packages(self, folder: PurePath) -> Iterator[str]:
        """Yield what the requirements files lack, because it is part of a project's folder."""
        tasks = [each.task for each in self.requirements]
        names = {name for task in tasks for name in task.needs.local_names}
        names |= {path.resolve().name for task in tasks for path in task.needs.built}
        if names:
            yield (
                f"local projects and archives are not included: {', '.join(sorted(names))}. Copy"
                " them, and install each one last, with `pip install --no-index --find-links"
                f" {shlex.quote(folder.as_posix())} --no-deps PATH`"
            )


def lay_out(
    records: Collection[FileRecord],
    planned: Sequence[tuple[InstallTask, Plan]],
    record_of: Mapping[CandidateFile, FileRecord],
) -> Wheelhouse:
    """Return the wheelhouse with stored files, and with a requirements file for each plan.

    `record_of` has the records for the files of the plans. Raises NotForWheelhouse.
    """
    _refuse_repositories(records)
    # The names of those files whose own names would mean nothing to pip or uv.
    renamed: dict[str | None, str] = {}
    house = Wheelhouse()
    for task, plan in planned:
        for file in plan.files if task.needs.downloads else ():
            if python := PythonArchive.parse(file.filename):
                renamed[record_of[file].sha256] = f"{PYTHONS}/{python.build}/{file.filename}"
                house.pythons = sorted({*house.pythons, python.version})
        for package in plan.packages:
            for file in package.files:
                if name := _new_name(package, file):
                    renamed[record_of[file].sha256] = name
    house.archives = _by_path((renamed.get(x.sha256, x.filename), x.sha256 or "") for x in records)
    # Additions get no requirements file: they may be of several environments, which differ.
    house.has_additions = any(task.project.is_additions for task, _ in planned)
    installs = [
        (task, alternative, packages)
        for task, plan in planned
        if not (task.needs.downloads or task.project.is_additions)
        for alternative, packages in _by_alternative(plan).items()
    ]
    releases = filter(None, map(release_of, house.archives))
    with_local = {name for name, version in releases if version.local}
    names = _file_names([each[0] for each in installs], [each[1] for each in installs])
    for name, (task, alternative, packages) in zip(names, installs, strict=True):
        pins = _pins(task, packages, record_of, with_local)
        needs_build = any(file.kind != "wheel" for each in packages for file in each.files)
        house.requirements.append(RequirementsFile(name, task, alternative, pins, needs_build))
    return house


def _by_alternative(plan: Plan) -> dict[str, list[PlannedPackage]]:
    """Return the packages that go with each extra or group; all under "" if they go together."""
    chosen = {
        name: [each for each in plan.packages if (each.name, each.version) in releases]
        for name, releases in plan.alternatives.items()
    }
    return chosen or {"": plan.packages}


def _refuse_repositories(records: Iterable[FileRecord]) -> None:
    """Raise NotForWheelhouse if there are git repositories among some files."""
    stored = {x.project for x in records if is_repository_archive(x.project, x.filename)}
    if names := sorted({repository_name(each) for each in stored}):
        raise NotForWheelhouse(
            f"a wheelhouse cannot hold git dependencies: {', '.join(names)}",
            hint="leave each out with --exclude NAME, and bring its wheel from `pip wheel --no-deps"
            " git+URL`; or use --format car, and dpip on the closed machine",
        )


def _version_of(package: PlannedPackage) -> str:
    """Return the valid version of a package. Raises NotForWheelhouse."""
    releases = filter(None, (release_of(file.filename) for file in package.files))
    of_files = [each for _, each in releases]
    version = parse_version(package.version) or next(iter(of_files), None)
    if version is None:
        raise NotForWheelhouse(
            f"the version of {package.name} is known only after a build",
            hint=f"leave it out with --exclude {package.name}, and bring a wheel of it",
        )
    if len(set(of_files)) == 1 and parse_version(of_files[0].public) == version:
        # For a wheel at a URL, pdm.lock says 2.0 although the file has the version 2.0+cpu.
        return str(of_files[0])
    return str(version)


def _new_name(package: PlannedPackage, file: CandidateFile) -> str:
    """Return a name for an archive at a URL such as `…/main.zip`; "" if it can keep its own."""
    if file.kind == "wheel" or file.index:
        return ""
    if package.subdirectory:
        # `--find-links` has no way to say that, and pip would build the project at the top.
        raise NotForWheelhouse(
            f"a wheelhouse cannot hold {package.name}, which is in a subdirectory of its archive",
            hint=f"leave it out with --exclude {package.name}, and bring its wheel from `pip wheel"
            " --no-deps URL`; or use --format car, and dpip on the closed machine",
        )
    version = _version_of(package)
    if release_of(file.filename) == (package.name, parse_version(version)):
        return ""
    suffix = next((each for each in SDIST_SUFFIXES if file.filename.endswith(each)), ".tar.gz")
    return f"{package.name.replace('-', '_')}-{version}{suffix}"


def _by_path(files: Iterable[tuple[str, str]]) -> dict[str, str]:
    """Return the hashes of files by their paths. Raises NotForWheelhouse for unusable ones."""
    # The drive or the closed machine may not tell upper from lower case.
    folded = {(path.lower(), sha256): path for path, sha256 in sorted(files)}
    if clashing := [path for path, count in Counter(x for x, _ in folded).items() if count > 1]:
        raise NotForWheelhouse(
            f"different files have the same name: {', '.join(clashing)}",
            hint="make a wheelhouse for each project, or use --format car",
        )
    for path in folded.values():
        name = PurePosixPath(path).name if path.startswith(f"{PYTHONS}/") else path
        if not is_safe_filename(name) or ".." in PurePosixPath(path).parts:
            raise NotForWheelhouse(f"{path!r} cannot be the name of a file")
    return {path: sha256 for (_, sha256), path in folded.items()}


def _pins(
    task: InstallTask,
    packages: Iterable[PlannedPackage],
    record_of: Mapping[CandidateFile, FileRecord],
    with_local: Collection[str],
) -> list[str]:
    """Return the lines for packages. `with_local` are the projects with a version like 2.0+cpu."""
    hashes: dict[str, dict[str, set[str | None]]] = {}
    for package in packages:
        of_release = hashes.setdefault(package.name, {}).setdefault(_version_of(package), set())
        of_release.update(record_of[file].sha256 for file in package.files)
    lines = []
    for name, by_version in sorted(hashes.items()):
        if len(by_version) > 1:
            raise NotForWheelhouse(
                f"{task.project} has extras or groups that exclude each other: they need {name}"
                f" {' and '.join(sorted(by_version))}",
                hint="write those that you want to a requirements file, as with `uv export --extra"
                " NAME -o requirements.txt`, and make the wheelhouse from that file",
            )
        [(version, allowed)] = by_version.items()
        # `==2.0` also matches 2.0+cpu. uv would choose that, and then refuse its hash.
        operator = "===" if name in with_local and "+" not in version else "=="
        options = sorted(f" \\\n    --hash=sha256:{each}" for each in allowed)
        lines.append(f"{name}{operator}{version}{''.join(options)}")
    return lines


def _file_names(tasks: Sequence[InstallTask], alternatives: Sequence[str]) -> list[str]:
    """Return a name for the requirements file of each task, with the parts in which they differ."""
    has_one_project = len({x.project for x in tasks if not x.project.requirement}) == 1
    has_one_python = len({task.python for task in tasks}) == 1
    systems = [platforms.platform_name(platforms.system_of(task.target)) for task in tasks]
    names: list[str] = []
    for task, alternative, system in zip(tasks, alternatives, systems, strict=True):
        project = re.sub(r"requirements|\.txt$", "", _project_name(task))
        parts = (
            "" if has_one_project and not task.project.requirement else project,
            alternative,
            "" if has_one_python else f"py{task.python}",
            "" if len(set(systems)) == 1 else system,
        )
        words = (
            re.sub(r"[^a-z0-9_.]+", "-", x.lower())[:_MAX_NAME_PART].strip("-.") for x in parts
        )
        stem = "-".join(["requirements", *filter(None, words)])
        name, number = f"{stem}.txt", 1
        while name in names:
            number += 1
            name = f"{stem}-{number}.txt"
        names.append(name)
    return names


def _project_name(task: InstallTask) -> str:
    """Return a project without the paths of this machine, and without URLs, which have secrets."""
    if requirement := task.project.requirement:
        name = re.split(r"\s*@|\w+://", requirement)[0]
        return f"--with {PurePath(name).name or 'URL'}"
    path = task.project.path
    return (PurePath(*path.parts[-2:]) if path.is_absolute() else path).as_posix()
