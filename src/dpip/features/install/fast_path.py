"""The fast path: dpip chooses, downloads and installs what pip would have, without pip.

1. Read what is wanted (`requirements.py`) and what is installed (`distributions.py`).
2. Have pip build what is given as a path or a URL (`builds.py`).
3. Find the files that pip would choose, download them and check their hashes (`fetching.py`).
4. Check that the wheels are ordinary ones (`wheels.py`).
5. Unpack and compile each in a folder of its own (`preparing.py`, `bytecode.py`).
6. Move everything into place (`staging.py`), and say what pip would say (`messages.py`).

Nothing is changed or printed before the last step. So any step may find that pip has to do the job,
and every error means just that. The one exception is a full disk, where pip would stop half-way.
"""

from __future__ import annotations

import csv
import errno
import os
import sys
import time
from contextlib import closing
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec.structs import replace

from dpip.base.errors import DpipError
from dpip.base.http.urls import local_path
from dpip.base.units import counted, format_duration
from dpip.cli.streams import print_summary
from dpip.features.install import decision, messages, spelling
from dpip.features.install.builds import PipBuilds, archive_requirement
from dpip.features.install.bytecode import Compiler
from dpip.features.install.distributions import installed_in
from dpip.features.install.environment import python_version
from dpip.features.install.fetching import PipFetcher, progress
from dpip.features.install.options import FOR_TAGS, FallbackToPip
from dpip.features.install.preparing import PreparedTrees
from dpip.features.install.requirements import WantedPackages
from dpip.features.install.staging import commit, staging
from dpip.features.install.wheels import read_wheel
from dpip.features.install.workers import Workers
from dpip.installer import wheel_install
from dpip.resolver.errors import CannotWrite
from dpip.resolver.formats.requirements_txt import apply_names
from dpip.resolver.installing import PipMayDiffer, PipRequest, admits
from dpip.resolver.search.facts import Requirement
from dpip.simple.filenames import release_of

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from dpip.features.install.distributions import PackageMetadata
    from dpip.features.install.environment import ExaminedCommand
    from dpip.features.install.fetching import DownloadedFile
    from dpip.resolver import UserRequirement
    from dpip.resolver.installing import PipChoice
    from dpip.resolver.search.facts import CandidateFile, Dependencies

FIRST_PIP_TO_SPLIT_EXTRAS = (23, 3)
"""It applies the versions and hashes of `lamp[red]` to plain `lamp` too."""
FIRST_PIP_WITHOUT_SETUP_PY_DEVELOP = (25, 3)
_NO_SPACE = frozenset({errno.ENOSPC, errno.EDQUOT, errno.EFBIG})
_DOUBTS = (PipMayDiffer, wheel_install.BadWheel, ValueError, csv.Error, *wheel_install.ZIP_ERRORS)
INFO, WARNING, ERROR = 0, -1, -2
"""The lowest verbosity at which pip prints a message. Each `-q` is one less."""


def run(examined: ExaminedCommand) -> None:
    """Carry out a command that `decision.py` has accepted. Raises FallbackToPip, CannotWrite."""
    began, options = time.monotonic(), examined.options
    is_install = options.command == "install"
    target = Path(examined.python.prefix if is_install else options.get("dest", ".")).expanduser()
    no_space = CannotWrite(
        f"no space left in {target}", hint="free disk space; nothing was changed"
    )
    try:
        wanted = WantedPackages(options, examined.pip, examined.command.environ)
        decision.check_options(wanted.options)
        decision.check_sources(wanted.options, examined.pip)
        with staging(target) as folder:
            job = _Job(examined._replace(options=wanted.options), wanted, folder)
            count = job.install() if is_install else job.download(target)
    except OSError as error:
        if error.errno in _NO_SPACE:
            raise no_space from None
        raise FallbackToPip(str(error)) from None
    except CannotWrite as error:
        # A download has found the disk full.
        raise CannotWrite(error.message, hint=no_space.hint) from None
    except DpipError as error:
        raise FallbackToPip(error.message) from None
    except _DOUBTS as error:
        raise FallbackToPip(str(error)) from None
    for text, level in job.messages:
        if options.verbosity >= level:
            (sys.stdout if level == INFO else sys.stderr).write(f"{text}\n")
    if count and options.verbosity >= INFO:
        done = f"{options.command.title()}ed {counted(count, 'package')}"
        print_summary(f"{done} in {format_duration(time.monotonic() - began)}")


class _Job:
    """The steps of one command, which work in the staging `folder`."""

    def __init__(self, examined: ExaminedCommand, wanted: WantedPackages, folder: Path) -> None:
        self._examined = examined
        self._command, self._options, self._python, self._pip = examined
        self._wanted = wanted
        self._builds = PipBuilds(examined, folder)
        self._folder = folder
        self._installed: dict[str, PackageMetadata] = {}
        self._built: dict[str, PackageMetadata] = {}
        self._packages: dict[str, PackageMetadata] = {}
        """Those two, and the wheels."""
        self._spellings: dict[str, list[str]] = {}
        self.messages: list[tuple[str, int]] = []
        """What to print after success, each with its level."""

    def download(self, target: Path) -> int:
        """Save the files in a folder; return their number."""
        if self._wanted.direct:
            raise FallbackToPip("a path or a URL is to be downloaded")
        choices, files = self._fetch(have=target)
        commit([self._folder / "files-chosen"], target)
        for file in files.values():
            was_there = file.path.parent == target
            words = "File was already downloaded" if was_there else "Saved"
            self._say(f"{words} {_from_here(target / file.path.name)}")
        if choices:
            self._say(f"Successfully downloaded {' '.join(self._name(each) for each in choices)}")
        return len(choices)

    def install(self) -> int:
        """Install what the environment lacks; return the number of packages."""
        self._installed = installed_in(self._python.path)
        trees = PreparedTrees(self._python, self._pip, self._folder)
        choices, wheels = self._fetch(self._build_direct())
        new = {}
        for choice in choices:
            if installed := self._installed.get(choice.record.name):
                self._say(
                    f"Requirement already satisfied: {self._as_required(choice)}"
                    f" in {_from_here(installed.path.parent)} ({choice.record.version})"
                )
            else:
                new[choice.record.name] = choice
        if not new:
            return 0
        if not self._options.get("no-deps") and self._options.get("warn-conflicts", "1"):
            for line in messages.conflicts(self._packages, new, self._pip.markers):
                self._say(line, ERROR)
        self._prepare(new, wheels, trees)
        commit([*trees.of_wheels, *self._builds.trees], Path(self._python.prefix))
        listed = sorted((self._name(each), each.record.version) for each in new.values())
        self._say(f"Successfully installed {' '.join(map('-'.join, listed))}")
        return len(new)

    # Choosing and downloading

    def _fetch(
        self, direct: Sequence[UserRequirement] = (), have: Path | None = None
    ) -> tuple[list[PipChoice], dict[str, DownloadedFile]]:
        """Return pip's choices, and the files that were downloaded for them.

        `direct` are the paths and URLs, as `_build_direct` names them. The files in the folder
        `have` are not downloaded again.
        """
        options, is_install = self._options, self._options.command == "install"
        fetcher = PipFetcher(self._examined, self._folder)
        with closing(fetcher):
            request = self._request([*self._wanted.named, *direct], fetcher.sources)
            choices = fetcher.choose(request, self._build)
            # For an install, pip has downloaded the source archives itself.
            needed = [
                each
                for each in choices
                if each.file and not (is_install and each.file.kind == "sdist")
            ]
            files = fetcher.download(needed, self._folder / "files-chosen", have=have)
        self._packages = self._installed | self._built
        for name, file in files.items():
            if name not in self._built:
                self._packages[name] = read_wheel(file.path, to_install=is_install)
        self._check_extras(choices)
        names = [self._built[each.requirement.name].written.name for each in direct]
        self._spellings = spelling.spellings([*self._wanted.lines, *names], choices, self._packages)

        for each in self._wanted.ignored:
            self._say(f"Ignoring {each.name}: markers '{each.marker}' don't match your environment")
        warnings = messages.warnings(choices, with_extras=not options.get("no-deps"))
        for line in (*self._builds.warnings.splitlines(), *warnings):
            self._say(line, WARNING)
        return choices, files

    def _check_extras(self, choices: Sequence[PipChoice]) -> None:
        """Raise FallbackToPip if an older pip would stumble over the extras in a result."""
        if self._pip.release < spelling.FIRST_PIP_TO_NORMALIZE_EXTRAS:
            direct = [given.value for _, given in self._wanted.direct]
            spelling.check_extras([*self._wanted.lines, *direct], choices, self._packages)
        has_both = self._options.get("require-hashes") and any(each.extras for each in choices)
        if has_both and self._pip.release < FIRST_PIP_TO_SPLIT_EXTRAS:
            raise FallbackToPip("this pip may miss the hashes of a project that has extras")

    def _request(
        self, requirements: Sequence[UserRequirement], sources: tuple[str, ...]
    ) -> PipRequest:
        options = self._options
        only_binary: list[str] = []
        for value in options.values("only-binary"):
            apply_names(value, only_binary, [])
        to_upgrade = set(self._installed) if options.get("upgrade") else set()
        if options.get("upgrade-strategy") != "eager":
            to_upgrade &= {each.requirement.name for each in requirements}
        return PipRequest(
            requirements=tuple(requirements),
            constraints=tuple(self._wanted.constraints),
            sources=sources,
            # Also with --platform: pip evaluates markers for the Python that it runs in.
            markers=self._pip.markers,
            python=".".join(map(str, python_version(options) or self._python.version)),
            tags={tag: rank for rank, tag in enumerate(self._pip.tags)},
            present={name: each.record for name, each in (self._installed | self._built).items()},
            to_upgrade=frozenset(to_upgrade),
            locked=self._wanted.locked,
            only_binary=frozenset(only_binary),
            pre=bool(options.get("pre")),
            prefer_binary=bool(options.get("prefer-binary")),
            no_dependencies=bool(options.get("no-deps")),
            require_hashes=bool(options.get("require-hashes")),
            splits_extras=self._pip.release >= FIRST_PIP_TO_SPLIT_EXTRAS,
        )

    # What pip builds

    def _build_direct(self) -> list[UserRequirement]:
        """Have the paths and URLs built; return them as requirements with names."""
        direct, options = self._wanted.direct, self._options
        if not direct:
            return []
        if options.get("require-hashes") or (options.get("no-deps") and not self._wanted.named):
            raise FallbackToPip("paths or URLs are to be installed with hashes, or alone")
        # A build takes long, so this is checked beforehand as far as possible.
        known = {each.direct_url().rstrip("/") for each in self._installed.values()}
        for wanted, _ in direct:
            if _place(wanted) in known or wanted.requirement.name in self._installed:
                raise FallbackToPip("a project from a path or a URL is installed already")
            if wanted.editable and not self._makes_editable_wheel(wanted.requirement.url):
                raise FallbackToPip("an editable project is a repository, or has no pyproject.toml")
        built = self._builds.install([given for _, given in direct])
        if replaced := built.keys() & self._installed.keys():
            raise FallbackToPip(f"{min(replaced)} has to be replaced")
        self._built |= built
        by_place = {each.direct_url().rstrip("/"): name for name, each in built.items()}
        only = next(iter(built)) if len(built) == 1 else ""
        requirements = []
        for wanted, _ in direct:
            name = only or wanted.requirement.name or by_place.get(_place(wanted), "")
            if name not in built:
                raise FallbackToPip("dpip cannot tell which package was built from which path")
            named = Requirement(name, extras=wanted.requirement.extras)
            requirements.append(replace(wanted, requirement=named))
        return requirements

    def _makes_editable_wheel(self, url: str) -> bool:
        """Otherwise pip clones into the environment, or runs `setup.py develop`."""
        if not url.startswith("file:"):
            return False
        is_new = self._pip.release >= FIRST_PIP_WITHOUT_SETUP_PY_DEVELOP
        return is_new or (local_path(url.partition("#")[0]) / "pyproject.toml").is_file()

    def _build(self, files: Sequence[CandidateFile]) -> dict[CandidateFile, Dependencies]:
        """Have source archives from an index built; return their dependencies."""
        options = self._options
        releases = {file: release for file in files if (release := release_of(file.filename))}
        lacks_hash = options.get("require-hashes") and not all(file.sha256 for file in files)
        if len(releases) != len(files) or lacks_hash or any(map(options.get, FOR_TAGS)):
            raise FallbackToPip(f"dpip cannot have {files[0].filename} built")
        wanted = [archive_requirement(name, file) for file, (name, _) in releases.items()]
        build = self._builds.install if options.command == "install" else self._builds.describe
        self._built |= build(wanted)
        for file, (name, version) in releases.items():
            built = self._built.get(name)
            if not built or not admits(Requirement(name, f"=={version}"), built.record.version):
                raise FallbackToPip(f"{file.filename} has another name or version inside")
        return {file: self._built[name].record for file, (name, _) in releases.items()}

    # Installing

    def _prepare(
        self,
        new: Mapping[str, PipChoice],
        wheels: Mapping[str, DownloadedFile],
        trees: PreparedTrees,
    ) -> None:
        """Unpack and compile the new packages on all cores. Those without a wheel were built."""
        for name in wheels:
            if self._packages[name].has_headers and len(set(self._spellings[name])) > 1:
                raise FallbackToPip(
                    f"the folder for the headers of {name} depends on the order of pip's work"
                )
        environ, done = self._command.environ, list[str]()
        with (
            progress(self._options, "installing") as line,
            Workers(self._python.executable, environ) as workers,
        ):
            compiler = Compiler(workers, self._python, environ)

            def prepare(name: str) -> None:
                choice, wheel = new[name], wheels.get(name)
                if wheel:
                    files = trees.unpack(workers, choice, wheel.path, self._name(choice))
                else:
                    files = trees.take_built(choice, self._built[name].path)
                if self._options.get("compile", "1"):
                    compiler.compile(files, wheel.sha256 if wheel else "")
                done.append(name)
                line.show(len(new), len(done), name)

            # The largest first, so that it does not come last and alone.
            sizes = {name: wheel.path.stat().st_size for name, wheel in wheels.items()}
            workers.for_each(sorted(new, key=lambda name: -sizes.get(name, 0)), prepare)

    # Messages

    def _name(self, choice: PipChoice) -> str:
        return self._spellings[choice.record.name][0]

    def _as_required(self, choice: PipChoice) -> str:
        specifier = choice.by_user[0].requirement.specifier if choice.by_user else ""
        return self._name(choice) + specifier

    def _say(self, text: str, level: int = INFO) -> None:
        self.messages.append((text, level))


def _place(wanted: UserRequirement) -> str:
    """Return the URL of a direct reference, as pip writes it into `direct_url.json`."""
    return wanted.requirement.url.partition("#")[0].rstrip("/")


def _from_here(path: Path) -> str:
    """Return a path as pip shows it."""
    absolute = path.absolute()
    if absolute.is_relative_to(Path.cwd()):
        return f".{os.sep}{absolute.relative_to(Path.cwd())}"
    return str(absolute)
