"""The fast path: dpip chooses, downloads and installs what pip would have, without pip.

1. Read what is wanted (`requirements.py`) and what is installed (`distributions.py`).
2. Have pip build what is given as a path or a URL (`builds.py`).
3. Find the files that pip would choose, download them and check their hashes (`fetching.py`).
4. Check that the wheels are ordinary ones (`wheels.py`).
5. Unpack and compile each in a folder of its own (`preparing.py`, `trees.py`). A wheel takes
   steps 4 and 5 as soon as it has arrived, or is found prepared in the cache (`reuse.py`).
6. Remove old versions and move the new ones into place (`placing.py`), all or nothing
   (`staging.py`), and say what pip would say (`messages.py`).

No result is printed before the end, and the last step can be undone. So any step may find that pip
has to do the job, and every error means just that. There are three exceptions: a full disk, where
pip would stop half-way; a hostile wheel, which older pips would install; and an invalid hash in the
user's own files.
"""

from __future__ import annotations

import csv
import json
import os
import re
import sys
import time
from contextlib import closing
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec.structs import replace
from packaging.version import Version

from dpip.base.errors import DpipError
from dpip.base.hashes import InvalidHash
from dpip.base.http.urls import local_path, without_credentials
from dpip.base.system.files import user_id
from dpip.base.system.names import UnsafePath
from dpip.base.units import counted, format_duration
from dpip.cli.streams import print_summary
from dpip.features.install import decision, messages, spelling
from dpip.features.install.builds import BuiltWheel, PipBuilds, archive_requirement
from dpip.features.install.destination import Destination, destination_of
from dpip.features.install.distributions import installed_in
from dpip.features.install.environment import python_version
from dpip.features.install.fetching import PipFetcher, progress
from dpip.features.install.option_names import FOR_TAGS, Option
from dpip.features.install.options import FallbackToPip
from dpip.features.install.order import installation_order
from dpip.features.install.placing import place_in_environment, place_in_target
from dpip.features.install.preparing import NO_SPACE, CacheTookSpace, Preparation
from dpip.features.install.requirements import WantedPackages
from dpip.features.install.staging import FileTransaction, RepairFailed, staging
from dpip.features.install.trees import NewWheel
from dpip.features.install.uninstalling import files_of
from dpip.features.install.wheels import UnsafeWheel, read_wheel
from dpip.installer import wheel_install
from dpip.resolver.errors import CannotWrite
from dpip.resolver.formats.requirements_txt import apply_names
from dpip.resolver.installing import PipMayDiffer, PipRequest, admits
from dpip.resolver.search.facts import Requirement
from dpip.simple.filenames import release_of
from dpip.tools import pip_versions

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from dpip.features.install.distributions import PackageMetadata
    from dpip.features.install.environment import ExaminedCommand, PipFacts
    from dpip.features.install.with_pip import KeptBuilds
    from dpip.resolver import UserRequirement
    from dpip.resolver.installing import PipChoice
    from dpip.resolver.search.facts import CandidateFile, Dependencies

_DOUBTS = (PipMayDiffer, wheel_install.BadWheel, ValueError, csv.Error, *wheel_install.ZIP_ERRORS)
VERBOSE, INFO, WARNING, ERROR = 1, 0, -1, -2
"""The lowest verbosity at which pip prints a message. Each `-q` is one less."""


def run(examined: ExaminedCommand, kept: KeptBuilds) -> None:
    """Carry out a command that `decision.py` has accepted.

    Raises FallbackToPip, CannotWrite, RepairFailed, UnsafeWheel, InvalidHash and UnsafePath.
    """
    began, options = time.monotonic(), examined.options
    destination = destination_of(examined) if options.command == "install" else None
    target = destination.root if destination else Path(options.get(Option.DEST, ".")).expanduser()
    no_space = CannotWrite(
        f"no space left in {target}", hint="free disk space; nothing was changed"
    )
    try:
        wanted = WantedPackages(options, examined.pip, examined.command.environ)
        decision.check_options(wanted.options)
        decision.check_sources(wanted.options, examined.pip)
        examined = examined._replace(options=wanted.options)
        builds = PipBuilds(examined, kept)
        # The destination may be inside a project, whose build must not find dpip's folders there.
        built = _build_direct(examined, wanted, builds) if destination and wanted.direct else {}

        def attempt(*, may_keep: bool) -> tuple[_Job, int]:
            waiting = progress(options, "waiting")
            waiting.show(0, 0, f"another install into {target}")
            with closing(waiting), staging(target) as transaction:
                waiting.close()
                job = _Job(examined, wanted, transaction, builds)
                if destination is None:
                    return job, job.download(target)
                return job, job.install(destination, built, may_keep=may_keep)

        try:
            job, count = attempt(may_keep=True)
        except CacheTookSpace:
            job, count = attempt(may_keep=False)
        if destination is None or destination.kind == "target":
            target.mkdir(parents=True, exist_ok=True)  # pip does so even if it stays empty
    except (RepairFailed, UnsafeWheel, InvalidHash):
        raise
    except OSError as error:
        if error.errno in NO_SPACE:
            raise no_space from None
        raise FallbackToPip(str(error)) from None
    except CannotWrite as error:
        # A download has found the disk full.
        raise CannotWrite(error.message, hint=no_space.hint) from None
    except DpipError as error:
        if isinstance(error, UnsafePath) and "origin" in error.context:
            raise  # It is in a file of the user's, from which pip would take it unchecked.
        raise FallbackToPip(error.message) from None
    except _DOUBTS as error:
        raise FallbackToPip(str(error)) from None
    for text, level in job.messages:
        if options.verbosity >= level:
            (sys.stdout if level == INFO else sys.stderr).write(f"{text}\n")
    if count and options.verbosity >= INFO:
        done = f"{options.command.title()}ed {counted(count, 'package')}"
        print_summary(f"{done} in {format_duration(time.monotonic() - began)}")


def _build_direct(
    examined: ExaminedCommand, packages: WantedPackages, builds: PipBuilds
) -> dict[str, BuiltWheel]:
    """Have the paths and URLs built. That takes long, so what can be checked is checked first."""
    _, options, python, pip = examined
    if options.get(Option.REQUIRE_HASHES) or any(map(options.get, FOR_TAGS)):
        raise FallbackToPip("a path or a URL is wanted with hashes, or for another platform")
    always_builds = any(
        map(options.get, (Option.TARGET, Option.IGNORE_INSTALLED, Option.FORCE_REINSTALL))
    )
    remote = [wanted for wanted, _ in packages.direct if _is_remote_source(wanted)]
    if remote and not always_builds:
        installed = installed_in(python.path)
        if any(_is_among(wanted, installed) for wanted in remote):
            raise FallbackToPip("a project from a URL is installed, so pip may need no build")
    for wanted, _ in packages.direct:
        if wanted.editable and not _makes_editable_wheel(wanted.requirement.url, pip):
            raise FallbackToPip("an editable project is a repository, or has no pyproject.toml")
    return builds.build([given for _, given in packages.direct])


def _is_remote_source(wanted: UserRequirement) -> bool:
    place = _place(wanted)
    return not place.startswith("file:") and not place.endswith(".whl")


def _is_among(wanted: UserRequirement, installed: Mapping[str, PackageMetadata]) -> bool:
    """Return whether a package with the name or the origin of a URL is installed."""
    origins = tuple(url for each in installed.values() if (url := each.direct_url()[0]))
    has_origin = _place(wanted).removeprefix("git+").startswith(origins)
    return has_origin or wanted.requirement.name in installed


def _makes_editable_wheel(url: str, pip: PipFacts) -> bool:
    """Otherwise pip clones into the environment, or runs `setup.py develop`."""
    if not url.startswith("file:"):
        return False
    is_new = pip.release >= pip_versions.FIRST_WITHOUT_SETUP_PY_DEVELOP
    return is_new or (local_path(url.partition("#")[0]) / "pyproject.toml").is_file()


class _Job:
    """The steps of one command, which work in the folder of a transaction."""

    def __init__(
        self,
        examined: ExaminedCommand,
        wanted: WantedPackages,
        transaction: FileTransaction,
        builds: PipBuilds,
    ) -> None:
        self._examined = examined
        self._command, self._options, self._python, self._pip = examined
        self._wanted = wanted
        self._transaction = transaction
        self._folder = transaction.folder
        self._builds = builds
        self._installed: dict[str, PackageMetadata] = {}
        """Empty if pip is told to ignore what is installed."""
        self._built: dict[str, PackageMetadata] = {}
        self._direct_urls: dict[str, str] = {}
        """The text of direct_url.json for each path or URL that is to be installed."""
        self._direct_names: list[str] = []
        """What pip calls the paths and URLs, however other requirements spell them."""
        self._packages: dict[str, PackageMetadata] = {}
        """The installed and built packages, and the downloaded wheels. The last of these count."""
        self._spellings: dict[str, list[str]] = {}
        self.messages: list[tuple[str, int]] = []
        """What to print after success, each with its level."""

    def download(self, target: Path) -> int:
        """Save the files in a folder; return their number."""
        if self._wanted.direct:
            raise FallbackToPip("a path or a URL is to be downloaded")
        with closing(PipFetcher(self._examined, self._folder)) as fetcher:
            request = self._request(self._wanted.named, fetcher.sources)
            fetcher.download_locked(request)
            choices = fetcher.choose(request, self._build)
            paths = fetcher.fetch_each(choices, partial(fetcher.download, have=target))
        # pip has described the source archives.
        wheels = {name: path for name, path in paths.items() if name not in self._built}
        self._describe(choices, {x: read_wheel(wheels[x], to_install=False) for x in wheels})
        fetcher.chosen_folder.mkdir(exist_ok=True)
        self._transaction.add(fetcher.chosen_folder)
        for path in paths.values():
            words = "File was already downloaded" if path.parent == target else "Saved"
            self._say(f"{words} {_from_here(target / path.name)}")
        if choices:
            self._say(f"Successfully downloaded {' '.join(self._name(each) for each in choices)}")
        return len(choices)

    def install(
        self, destination: Destination, built: Mapping[str, BuiltWheel], *, may_keep: bool
    ) -> int:
        """Install what is missing or has to be replaced; return the number of packages."""
        options = self._options
        self._check_destination(destination)
        environment = installed_in(self._python.path)
        if destination.kind != "target" and not options.get(Option.IGNORE_INSTALLED):
            self._installed = environment
        if destination.kind == "user" and not options.get(Option.USER):
            self._say(messages.DEFAULTING_TO_USER)
        with (
            closing(PipFetcher(self._examined, self._folder)) as fetcher,
            Preparation(
                self._examined, destination, self._folder, fetcher, may_keep=may_keep
            ) as preparation,
        ):
            requirements = [*self._wanted.named, *self._add_direct(built)]
            request = self._request(requirements, fetcher.sources)
            preparation.start_early({each.requirement.name for each in requirements})
            fetcher.download_locked(request, preparation.is_prepared)
            choices = fetcher.choose(request, self._build)
            new = self._fetch_new(choices, fetcher, preparation)
            trees = preparation.finish(new, self._spellings)
        for choice in choices:
            if (name := choice.record.name) not in new:
                self._say(
                    f"Requirement already satisfied: {self._as_required(choice)}"
                    f" in {_from_here(self._installed[name].path.parent)} ({choice.record.version})"
                )
        if new:
            self._say(f"dpip: link mode: {preparation.describe_link_mode()}", VERBOSE)
            if not options.get(Option.NO_DEPS) and options.get(Option.WARN_CONFLICTS, "1"):
                afterwards = environment | {name: self._packages[name] for name in new}
                for line in messages.conflicts(afterwards, new, self._pip.markers):
                    self._say(line, ERROR)
            self._place_trees(trees, choices, destination)
        is_root = os.name == "posix" and user_id() == 0
        if (
            is_root
            and not self._python.is_virtual
            and options.get(Option.ROOT_USER_ACTION) != "ignore"
        ):
            self._say(messages.AS_ROOT, WARNING)
        return len(new)

    def _check_destination(self, destination: Destination) -> None:
        """Raise FallbackToPip if the probe's answer is outdated."""
        if destination.kind == "user":
            # Python has the user's site on its path only if that folder existed at its start.
            imported = {Path(folder).resolve() for folder in self._python.path}
            if any(site.exists() and site not in imported for site in destination.sites()):
                raise FallbackToPip("another install has just created the user's site")

    # Choosing and downloading

    def _fetch_new(
        self, choices: Sequence[PipChoice], fetcher: PipFetcher, preparation: Preparation
    ) -> dict[str, PipChoice]:
        """Hand the wheels that are to be installed to `preparation`; return their choices."""
        new = {}
        for choice in choices:
            name = choice.record.name
            if name in self._installed and self._installed[name].is_unclear:
                raise FallbackToPip(f"{name} is installed twice, or in an old way")
            if choice.file or name in self._direct_urls:
                new[name] = choice
        # pip has downloaded the source archives itself.
        for name in new.keys() & self._built.keys():
            url = self._direct_urls.get(name, "")
            preparation.add(NewWheel(self._built[name], bool(new[name].by_user), direct_url=url))
        wheels = [choice for name, choice in new.items() if name not in self._built]
        self._describe(choices, fetcher.fetch_each(wheels, preparation.fetch))
        return new

    def _describe(
        self, choices: Sequence[PipChoice], wheels: Mapping[str, PackageMetadata]
    ) -> None:
        """Take the metadata of the fetched wheels, check it, and note pip's warnings."""
        options = self._options
        self._packages = self._installed | self._built | dict(wheels)
        self._check_extras(choices)
        lines = [*self._direct_names, *self._wanted.lines]
        self._spellings = spelling.spellings(lines, choices, self._packages)

        for each in self._wanted.ignored:
            shown = each.name or without_credentials(each.url)
            self._say(f"Ignoring {shown}: markers '{each.marker}' don't match your environment")
        warnings = messages.warnings(choices, with_extras=not options.get(Option.NO_DEPS))
        for line in (*self._builds.warnings.splitlines(), *warnings):
            self._say(line, WARNING)

    def _check_extras(self, choices: Sequence[PipChoice]) -> None:
        """Raise FallbackToPip if an older pip would stumble over the extras in a result."""
        if self._pip.release < pip_versions.FIRST_TO_NORMALIZE_EXTRAS:
            direct = [given.value for _, given in self._wanted.direct]
            spelling.check_extras([*self._wanted.lines, *direct], choices, self._packages)
        has_both = self._options.get(Option.REQUIRE_HASHES) and any(each.extras for each in choices)
        if has_both and self._pip.release < pip_versions.FIRST_TO_SPLIT_EXTRAS:
            raise FallbackToPip("this pip may miss the hashes of a project that has extras")

    def _request(
        self, requirements: Sequence[UserRequirement], sources: tuple[str, ...]
    ) -> PipRequest:
        options = self._options
        only_binary: list[str] = []
        no_binary: list[str] = []
        for option in options.given:
            if option.name == Option.ONLY_BINARY:
                apply_names(option.value, only_binary, no_binary)
            elif option.name == Option.NO_BINARY:
                apply_names(option.value, no_binary, only_binary)
        installed = {} if options.get(Option.FORCE_REINSTALL) else self._installed
        to_upgrade = set(installed) if options.get(Option.UPGRADE) else set()
        if options.get(Option.UPGRADE_STRATEGY) != "eager":
            to_upgrade &= {each.requirement.name for each in requirements}
        return PipRequest(
            requirements=tuple(requirements),
            constraints=tuple(self._wanted.constraints),
            sources=sources,
            # Also with --platform: pip evaluates markers for the Python that it runs in.
            markers=self._pip.markers,
            python=".".join(map(str, python_version(options) or self._python.version)),
            tags={tag: rank for rank, tag in enumerate(self._pip.tags)},
            present={name: each.record for name, each in self._built.items()},
            installed={name: each.record for name, each in installed.items()},
            to_upgrade=frozenset(to_upgrade),
            locked=self._wanted.locked,
            only_binary=frozenset(only_binary),
            no_binary=frozenset(no_binary),
            uploaded_before=_moment(options.get(Option.UPLOADED_PRIOR_TO)),
            pre=bool(options.get(Option.PRE)),
            prefer_binary=bool(options.get(Option.PREFER_BINARY)),
            no_dependencies=bool(options.get(Option.NO_DEPS)),
            require_hashes=bool(options.get(Option.REQUIRE_HASHES)),
            splits_extras=self._pip.release >= pip_versions.FIRST_TO_SPLIT_EXTRAS,
        )

    # What pip builds

    def _add_direct(self, built: Mapping[str, BuiltWheel]) -> list[UserRequirement]:
        """Take the wheels of the paths and URLs; return those as requirements with names."""
        by_place = {json.loads(x.direct_url)["url"].rstrip("/"): name for name, x in built.items()}
        only = next(iter(built)) if len(built) == 1 else ""
        requirements = []
        for wanted, _ in self._wanted.direct:
            name = only or wanted.requirement.name or by_place.get(_place(wanted), "")
            if name not in built:
                raise FallbackToPip("dpip cannot tell which package was built from which path")
            if any(each.requirement.name == name for each in self._wanted.named):
                # If pip meets the name first, it fails unless an index has a matching version.
                raise FallbackToPip(f"{name} is required both by name and by a path or a URL")
            self._built[name] = built[name].package
            self._direct_names.append(built[name].spelling)
            if not self._keeps_installed(wanted, built[name].package.record):
                self._direct_urls[name] = built[name].direct_url
            named = Requirement(name, extras=wanted.requirement.extras)
            requirements.append(replace(wanted, requirement=named))
        return requirements

    def _keeps_installed(self, wanted: UserRequirement, record: Dependencies) -> bool:
        """Return whether pip skips a path or a URL, because that version is installed."""
        installed = self._installed.get(record.name)
        if installed is None or self._options.get(Option.FORCE_REINSTALL):
            return False
        _, is_editable = installed.direct_url()
        is_local_source = _place(wanted).startswith("file:") and not _place(wanted).endswith(".whl")
        is_same = Version(installed.record.version) == Version(record.version)
        return is_same and not is_editable and not is_local_source

    def _build(self, files: Sequence[CandidateFile]) -> dict[CandidateFile, Dependencies]:
        """Have source archives from an index built; return their dependencies."""
        options = self._options
        releases = {file: release for file in files if (release := release_of(file.filename))}
        lacks_hash = options.get(Option.REQUIRE_HASHES) and not all(file.sha256 for file in files)
        if len(releases) != len(files) or lacks_hash or any(map(options.get, FOR_TAGS)):
            raise FallbackToPip(f"dpip cannot have {files[0].filename} built")
        wanted = [archive_requirement(name, file) for file, (name, _) in releases.items()]
        if options.command == "install":
            self._built |= {name: each.package for name, each in self._builds.build(wanted).items()}
        else:
            self._built |= self._builds.describe(wanted)
        for file, (name, version) in releases.items():
            built = self._built.get(name)
            if not built or not admits(Requirement(name, f"=={version}"), built.record.version):
                raise FallbackToPip(f"{file.filename} has another name or version inside")
        return {file: self._built[name].record for file, (name, _) in releases.items()}

    # Installing

    def _place_trees(
        self, trees: Mapping[str, Path], choices: Sequence[PipChoice], destination: Destination
    ) -> None:
        old = {
            name: package
            for name, package in self._installed.items()
            if name in trees and destination.uninstalls(package, self._python)
        }
        self._warn_about_scripts(trees.values(), destination)
        order = installation_order(choices, trees, self._pip.markers)
        if destination.kind == "target":
            upgrades = bool(self._options.get(Option.UPGRADE))
            warnings = place_in_target(
                self._transaction, destination, order, trees, upgrades=upgrades
            )
        else:
            assert self._python.compiler is not None, "`decision.py` has checked it"
            suffix = self._python.compiler.suffix
            removals = {
                name: files_of(each.path, destination, suffix) for name, each in old.items()
            }
            warnings = place_in_environment(self._transaction, destination, order, trees, removals)
        for warning in warnings:
            self._say(f"WARNING: {warning}", WARNING)
        for package in old.values():
            self._say(f"Successfully uninstalled {package.written.name}-{package.record.version}")
        listed = sorted((self._spellings[x][0], self._packages[x].record.version) for x in trees)
        self._say(f"Successfully installed {' '.join(map('-'.join, listed))}")

    # Messages

    def _warn_about_scripts(self, trees: Iterable[Path], destination: Destination) -> None:
        if destination.kind in {"target", "prefix"} or self._options.get(
            Option.NO_WARN_SCRIPT_LOCATION
        ):
            return
        folder = destination.scheme.scripts
        scripts = sorted({path.name for tree in trees for path in (tree / folder).glob("[!_]*")})
        usual = [
            str(Path(self._python.executable).parent),
            *os.get_exec_path(self._command.environ),
        ]
        place = os.path.realpath(destination.root / folder)
        if scripts and place not in map(os.path.realpath, usual):
            self._say(messages.not_on_path(scripts, place), WARNING)

    def _name(self, choice: PipChoice) -> str:
        return self._spellings[choice.record.name][0]

    def _as_required(self, choice: PipChoice) -> str:
        specifier = choice.by_user[0].requirement.specifier if choice.by_user else ""
        return self._name(choice) + specifier

    def _say(self, text: str, level: int = INFO) -> None:
        self.messages.append((text, level))


def _moment(value: str) -> float | None:
    """Return the time that `--uploaded-prior-to` names, as in 2026-01-31 or P7D for a week ago."""
    if days := re.fullmatch(r"P([0-9]{1,4})D", value):
        return time.time() - int(days[1]) * 86400
    # As for pip, a time without a zone is local.
    return datetime.fromisoformat(value).timestamp() if value else None


def _place(wanted: UserRequirement) -> str:
    """Return the URL of a direct reference, as pip writes it into `direct_url.json`."""
    return wanted.requirement.url.partition("#")[0].rstrip("/")


def _from_here(path: Path) -> str:
    """Return a path as pip shows it."""
    absolute = path.absolute()
    if absolute.is_relative_to(Path.cwd()):
        return f".{os.sep}{absolute.relative_to(Path.cwd())}"
    return str(absolute)
