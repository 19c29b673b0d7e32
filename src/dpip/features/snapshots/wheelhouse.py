"""What a wheelhouse has: the files of a snapshot as a folder that plain pip and uv read. Pure.

    flask-3.1.0-py3-none-any.whl, …    all packages, for `--find-links`
    requirements.txt                   pins and hashes; one file for each project and target
    requirements-production.txt        the same without extras and groups
    python/BUILD/cpython-….tar.gz      with `--with-python`: a mirror for `uv python install`

A requirements file lists all that gets installed, and is used with `--no-deps`. So pip resolves
nothing: it follows no URL in a package's metadata, and cannot disagree with a lock file that has
overrides. The other files are for pip's builds, and for what else the user installs by name.

`wheelhouse_folder.py` writes all this to disk, for the *closed machine*, which has no network.

From `features/prefetch/`: a *task* is one project for one Python and platform, and its *plan* has
the packages that it needs, in *sets* that are installed together. *Additions* are the files that
`dpip prefetch -- COMMAND` has recorded.
"""

from __future__ import annotations

import re
import shlex
from collections import Counter
from dataclasses import dataclass
from pathlib import PurePath, PurePosixPath
from typing import TYPE_CHECKING
from urllib.parse import quote

from packaging.specifiers import SpecifierSet

from dpip.base.archive_suffixes import SDIST_SUFFIXES
from dpip.base.errors import DpipError
from dpip.base.git.sources import is_repository_archive, repository_name
from dpip.base.packages.requirement_lines import format_line
from dpip.base.packages.requires_python import RequiresPython
from dpip.features.prefetch.concerns import ConcernKind
from dpip.features.prefetch.platforms import platform_of
from dpip.simple.filenames import has_standard_name, is_safe_filename, parse_version, release_of
from dpip.tools.uv_pythons import PythonArchive

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

    from dpip.features.prefetch.planning.plan import PackageSet, PlannedPackage
    from dpip.features.prefetch.reading.needs import InstallTask, LocalProject
    from dpip.features.prefetch.report import TaskResult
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
    """The pinned packages of one task: all of them, or those for one choice of extras."""

    name: str
    task: InstallTask
    packages: PackageSet
    pins: Sequence[str]

    @property
    def title(self) -> str:
        """What the file is for, such as "uv.lock, Python 3.9 on Linux x86_64 (glibc)"."""
        project = _project_name(self.task)
        if self.packages.is_production:
            project += " without extras and groups"
        elif self.packages.alternative:
            project += f" with {self.packages.alternative}"
        title = f"{project}, Python {self.task.python} on {platform_of(self.task.target)}"
        # A line break in a name would end the comment in which this is written.
        return " ".join(title.split())

    @property
    def source_archives(self) -> list[str]:
        """The names of the packages that the closed machine must build."""
        return _built_among(self.packages.packages)

    def pip_command(self, folder: PurePath) -> str:
        """Return the line that installs the file with pip, from a wheelhouse at `folder`."""
        command = "python3 -m pip install"
        if self._is_for_windows:
            command = "python -m pip install"
        if self.source_archives:
            # Without this option, an old pip runs a setup.py directly, which then tries to download
            # its `setup_requires`.
            command += " --use-pep517"
        files = (file for package in self.packages.packages for file in package.files)
        bounds = (RequiresPython.parse(file.requires_python) for file in files)
        if not all(bound.admits_as_pip(self.task.target.python) for bound in bounds):
            # The project's tool has ignored an upper bound, as uv does.
            command += " --ignore-requires-python"
        return f"{command} {self._options(folder)}"

    def uv_command(self, folder: PurePath) -> str:
        """Return the line for uv, which must not apply the project's settings a second time."""
        return f"uv pip install --no-config {self._options(folder)}"

    def text(self) -> str:
        """Return the contents of the file."""
        head = [
            f"For {self.title}. To install it, run one of these in this folder:",
            f"  {self.pip_command(PurePath())}",
            f"  {self.uv_command(PurePath())}",
        ]
        # An old pip reads the file in the encoding of its locale.
        comments = (format_line(comment=line).encode("ascii", "replace").decode() for line in head)
        return "".join(f"{line}\n" for line in (*comments, *self.pins))

    @property
    def _is_for_windows(self) -> bool:
        return self.task.target.variables["sys_platform"] == "win32"

    def _options(self, folder: PurePath) -> str:
        paths = [shlex.quote(path.as_posix()) for path in (folder, folder / self.name)]
        if self._is_for_windows:
            paths = [path.replace("'", '"') for path in paths]
        return f"--no-index --find-links {paths[0]} --no-deps --require-hashes -r {paths[1]}"


@dataclass(frozen=True, slots=True)
class Wheelhouse:
    """The contents of a wheelhouse, and the instructions for installing from it."""

    archives: dict[str, str]
    """The SHA-256 of each stored file, by its path below the folder."""
    requirements: Sequence[RequirementsFile] = ()
    pythons: Sequence[str] = ()
    """The versions of Python whose archives are included."""
    installs: Sequence[TaskResult] = ()

    def python_command(self, folder: PurePath) -> str:
        """Return the line with which uv installs the included Pythons."""
        mirror = folder / PYTHONS
        # uv needs an absolute URL.
        url = mirror.as_uri() if mirror.is_absolute() else f"file://$PWD/{quote(mirror.as_posix())}"
        return f'uv python install --mirror "{url}" {" ".join(self.pythons)}'

    def instructions(self, folder: PurePath) -> Iterator[str]:
        """Yield the commands for the closed machine, with comments as in a shell script."""
        if self.pythons:
            yield "# Python itself"
            yield self.python_command(folder)
        if len(self.requirements) > 1:
            yield "# Their versions may differ, so use a virtual environment for each of these:"
        for file in self.requirements:
            yield f"# {file.title}"
            yield file.pip_command(folder)
        if any(install.task.project.is_additions for install in self.installs):
            # tox passes these variables on. uv has none that turns the index off.
            place = shlex.quote(folder.as_posix())
            if not folder.is_absolute():
                place = f'"$PWD"/{place}'
            yield "# For tox, and other commands that install by themselves:"
            yield f"# export PIP_NO_INDEX=1 PIP_FIND_LINKS={place}"
            yield f"# export UV_OFFLINE=1 UV_FIND_LINKS={place}"
        if self.requirements:
            yield "# The line for uv is at the top of each requirements file."

    def notes(self, folder: PurePath) -> Iterator[str]:
        """Yield what the closed machine needs besides the wheelhouse and its lines."""
        plans = [install.plan for install in self.installs if install.has_known_dependencies]
        yield from dict.fromkeys(self._without_production_file())
        if local := sorted({name for plan in plans for name in plan.local_packages}):
            listed = ", ".join(f"`{path}`" for path in local)
            yield (
                f"note: local projects and archives are not included: {listed}. Copy"
                " them, and install each one last, with `pip install --no-index --find-links"
                f" {shlex.quote(folder.as_posix())} --no-deps PATH`. A project that takes its"
                " version from git needs its .git folder for that"
            )
        if built := _built_among(package for plan in plans for package in plan.packages):
            yield (
                "note: the closed machine must build these source archives, which may need a"
                f" compiler and header files there: {', '.join(built)}. To build them beforehand,"
                " see docs/manual/snapshots.md#without-a-compiler"
            )
            for file in self.requirements:
                if file.packages.is_production and file.source_archives != built:
                    needed = ", ".join(file.source_archives) or "none"
                    yield f"note: of those, {file.name} needs {needed}"
        if not (local or built):
            return  # The closed machine builds nothing.
        if unmet := sorted(set(self._unmet_build_constraints())):
            yield (
                "warning: give pip your build constraints on the closed machine too, because the"
                f" wheelhouse also has releases that do not meet them: {', '.join(unmet)}"
            )

    def _without_production_file(self) -> Iterator[str]:
        """Yield a note for each project that has no lock file, and so no file for production.

        Its packages are known only from `dpip prefetch --build`, which does not tell their groups.
        """
        for install in self.installs:
            needs = install.task.needs
            if needs.builds or needs.requirements or not install.has_known_dependencies:
                continue
            for concern in needs.concerns:
                if concern.kind is ConcernKind.NO_LOCK:
                    yield (
                        f"note: {install.task.project} gets no requirements file for production,"
                        f" because {concern}"
                    )

    def _unmet_build_constraints(self) -> Iterator[str]:
        """Yield each build constraint that some release in the wheelhouse does not meet."""
        releases = list(filter(None, map(release_of, self.archives)))
        for install in self.installs:
            for given in install.task.needs.limits.build_constraints:
                limit = given.requirement
                allowed = SpecifierSet(limit.specifier, prereleases=True)
                if any(name == limit.name and version not in allowed for name, version in releases):
                    yield f"{limit.name}{limit.specifier}"


def _built_among(packages: Iterable[PlannedPackage]) -> list[str]:
    """Return the names of the packages that have a source archive among their files."""
    built = (package for package in packages if any(file.kind != "wheel" for file in package.files))
    return sorted({package.name for package in built})


def lay_out(
    records: Collection[FileRecord],
    installs: Sequence[TaskResult],
    record_of: Mapping[CandidateFile, FileRecord],
    skipped: Iterable[LocalProject],
) -> Wheelhouse:
    """Return the wheelhouse with stored files, and the requirements files for some installs.

    `record_of` has the records for the files of their plans. `skipped` are the projects that the
    user may not read. Raises NotForWheelhouse.
    """
    _refuse_repositories(records, installs)
    # Each set gets a requirements file. Additions have none: they may be of several environments.
    sets = [
        (install.task, package_set)
        for install in installs
        if install.has_known_dependencies
        for package_set in install.plan.sets
    ]
    # By SHA-256: the paths of the files whose own names would mean nothing to pip or uv.
    new_paths: dict[str | None, str] = {}
    pythons = set()
    for _, plan, _ in installs:
        for file in plan.other_files:
            if python := PythonArchive.parse(file.filename):
                new_paths[record_of[file].sha256] = f"{PYTHONS}/{python.build}/{file.filename}"
                pythons.add(python.version)
        in_sets = (package_set.packages for package_set in plan.sets)
        for package in set(plan.packages).union(*in_sets):
            for file in package.files:
                if name := _new_name(package, file):
                    new_paths[record_of[file].sha256] = name
    archives = _by_path(
        (new_paths.get(record.sha256, record.filename), record.sha256 or "") for record in records
    )

    releases = filter(None, map(release_of, archives))
    with_local = {name for name, version in releases if version.local}
    left_out = {install.task.project for install in installs if not install.has_known_dependencies}
    left_out.update(skipped)
    requirements = []
    for name, (task, package_set) in zip(_file_names(sets, left_out), sets, strict=True):
        pins = _pins(task, package_set.packages, record_of, with_local)
        pins += _source_options(task, package_set.packages, archives)
        requirements.append(RequirementsFile(name, task, package_set, pins))
    return Wheelhouse(archives, requirements, sorted(pythons), installs)


def _refuse_repositories(records: Iterable[FileRecord], installs: Iterable[TaskResult]) -> None:
    """Raise NotForWheelhouse if there are git repositories among some files."""
    archives = (file for file in records if is_repository_archive(file.project, file.filename))
    names = sorted({repository_name(archive.project) for archive in archives})
    if not names:
        return
    hint = (
        "leave each out with --exclude NAME, and bring it and its dependencies from `pip wheel"
        " git+URL`; or use --format car, and dpip on the closed machine"
    )
    for task, _, _ in installs:
        if task.project.is_additions and any(file.repository for file in task.recorded_files()):
            forget = task.project.forget_command()
            hint += f". `{forget}` drops those that a command such as pre-commit has added"
            break
    raise NotForWheelhouse(
        f"a wheelhouse cannot hold git dependencies: {', '.join(names)}", hint=hint
    )


def _version_of(package: PlannedPackage) -> str:
    """Return a package's version, or else that in the name of a file. Raises NotForWheelhouse."""
    releases = filter(None, (release_of(file.filename) for file in package.files))
    of_files = [file_version for _, file_version in releases]
    version = parse_version(package.version) or next(iter(of_files), None)
    if version is None:
        raise NotForWheelhouse(
            f"the version of {package.name} is known only after a build",
            hint=f"leave it out with --exclude {package.name}, and bring a wheel of it",
        )
    if len(set(of_files)) == 1 and parse_version(of_files[0].public) == version:
        # The file's version wins: for a wheel at a URL, pdm.lock says 2.0 where that is 2.0+cpu.
        return str(of_files[0])
    return str(version)


def _new_name(package: PlannedPackage, file: CandidateFile) -> str | None:
    """Return a name for an archive at a URL such as `…/main.zip`; None if it can keep its own."""
    if file.kind == "wheel" or file.index:
        return None
    if package.subdirectory:
        # `--find-links` has no way to say that, and pip would build the project at the top.
        raise NotForWheelhouse(
            f"a wheelhouse cannot hold {package.name}, which is in a subdirectory of its archive",
            hint=f"leave it out with --exclude {package.name}, and bring it and its dependencies"
            " from `pip wheel URL`; or use --format car, and dpip on the closed machine",
        )
    version = _version_of(package)
    is_named_right = release_of(file.filename) == (package.name, parse_version(version))
    if is_named_right and has_standard_name(file.filename):
        return None
    suffix = next(filter(file.filename.endswith, SDIST_SUFFIXES), ".tar.gz")
    return f"{package.name.replace('-', '_')}-{version}{suffix}"


def _by_path(files: Iterable[tuple[str, str]]) -> dict[str, str]:
    """Return the hashes of files by their paths. Raises NotForWheelhouse for unusable ones."""
    # The drive or the closed machine may not tell upper from lower case.
    folded = {(path.lower(), sha256): path for path, sha256 in sorted(files)}
    counts = Counter(lower_case for lower_case, _ in folded)
    if clashing := [path for path, count in counts.items() if count > 1]:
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
                " NAME` or `pipenv requirements`, and make the wheelhouse from that file",
            )
        [(version, allowed)] = by_version.items()
        # `==2.0` also matches 2.0+cpu. uv would choose that, and then refuse its hash.
        operator = "===" if name in with_local and "+" not in version else "=="
        options = sorted(("--hash", f"sha256:{sha256}") for sha256 in allowed)
        lines.append(format_line(f"{name}{operator}{version}", options))
    return lines


def _source_options(
    task: InstallTask, packages: Iterable[PlannedPackage], paths: Iterable[str]
) -> list[str]:
    """Return the lines that keep pip from a wheel that is in the folder for something else.

    pip would prefer it to the source archive of the same release, and then refuse its hash.
    """
    wheels = (path for path in paths if path.endswith(".whl"))
    fitting = {release_of(path) for path in wheels if task.target.rank(path) is not None}
    names = set()
    for package in packages:
        if any(file.kind == "wheel" for file in package.files):
            continue
        if (package.name, parse_version(_version_of(package))) in fitting:
            names.add(package.name)
    return [format_line(options=[("--no-binary", name)]) for name in sorted(names)]


def _file_names(
    sets: Sequence[tuple[InstallTask, PackageSet]], left_out: set[LocalProject]
) -> list[str]:
    """Return a name for each requirements file, with the parts in which they differ."""
    # Projects that are `left_out` count too. If only docs/ could be read, its file must not be a
    # plain requirements.txt, which would pass for that of the application.
    projects = left_out | {task.project for task, _ in sets if not task.project.requirement}
    pythons = {task.python for task, _ in sets}
    systems = {platform_of(task.target) for task, _ in sets}
    names: list[str] = []
    for task, packages in sets:
        parts = []
        if projects != {task.project}:
            parts.append(re.sub(r"requirements|\.txt$", "", _project_name(task)))
        if packages.is_production:
            parts.append("production")
        if packages.alternative:
            parts.append(packages.alternative)
        if len(pythons) > 1:
            parts.append(f"py{task.python}")
        if len(systems) > 1:
            parts.append(platform_of(task.target))
        stem = "-".join(["requirements", *filter(None, map(_as_part_of_name, parts))])
        name, number = f"{stem}.txt", 1
        while name in names:
            number += 1
            name = f"{stem}-{number}.txt"
        names.append(name)
    return names


def _as_part_of_name(text: str) -> str:
    """Return a text in the characters, and the length, that are safe in the name of a file."""
    return re.sub(r"[^a-z0-9_.]+", "-", text.lower())[:_MAX_NAME_PART].strip("-.")


def _project_name(task: InstallTask) -> str:
    """Return a project without the paths of this machine, and without URLs, which have secrets."""
    if requirement := task.project.requirement:
        name = re.split(r"\s*@|\w+://", requirement)[0]
        return f"--with {PurePath(name).name or 'URL'}"
    path = task.project.path
    return (PurePath(*path.parts[-2:]) if path.is_absolute() else path).as_posix()
