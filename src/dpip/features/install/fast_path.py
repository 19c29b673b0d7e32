"""The fast path: dpip chooses, downloads and installs what pip would have, without running pip.

`commands.py` calls `run` for `dpip install` and `dpip download`. An install has these steps:

1. Read the requirements and the installed packages (`choosing/`).
2. Have pip build the *direct* requirements, which are given as a path or a URL (`running_pip/`).
3. Find the files that pip would choose, download them and check their hashes (`choosing/`).
4. Check that the wheels have nothing unusual, on which versions of pip differ (`choosing/`).
5. Unpack and compile each wheel into a staged folder, its *tree* (`preparing/`). A wheel takes
   steps 4 and 5 as soon as it has arrived, or is found in the cache.
6. Remove old versions and move the trees into the environment, all or nothing (`placing/`), and
   print what pip would print (`messages.py`).

No result is printed before the end, and the last step can be undone. So any step may give up by
raising FallbackToPip, and pip then runs the command from the start. `run` turns most other errors
into FallbackToPip too. Only these end the command:

- A full disk, because pip would stop half-way through the install.
- A wheel that would write outside the environment, because older pips would install it.
- A blocked archive on the user's disk, of which the node would never hear.
- An invalid hash or an unsafe path in the user's own files.
- A failure to repair the environment (RepairFailed).

The resolver's result is one `PipChoice` for each project: its version and requirements
(`metadata`), and the `file` to download. A choice has no file if its installed version stays, or if
it is a direct requirement.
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
from dpip.base.http.urls import local_path, without_credentials
from dpip.base.packages.hashes import InvalidHash
from dpip.base.system.files import NO_SPACE, user_id
from dpip.base.system.names import UnsafePath
from dpip.base.system.places import expand_home
from dpip.base.units import counted, format_duration
from dpip.cli.streams import print_summary
from dpip.client.node.link import NodeLink
from dpip.features.install import messages
from dpip.features.install.choosing import spelling
from dpip.features.install.choosing.distributions import installed_in
from dpip.features.install.choosing.fetching import PipFetcher, progress
from dpip.features.install.choosing.requirements import WantedPackages
from dpip.features.install.choosing.wheels import UnsafeWheel, read_wheel
from dpip.features.install.mentions import is_first_mention
from dpip.features.install.pip_command import decision
from dpip.features.install.pip_command.environment import python_version
from dpip.features.install.pip_command.option_names import Option
from dpip.features.install.pip_command.options import FallbackToPip
from dpip.features.install.placing.destination import Destination, destination_of
from dpip.features.install.placing.order import installation_order
from dpip.features.install.placing.placing import (
    place_in_environment,
    place_in_target,
    save_downloads,
)
from dpip.features.install.placing.staging import FileTransaction, RepairFailed, staging
from dpip.features.install.placing.uninstalling import files_of
from dpip.features.install.preparing.preparing import Preparation, RetryWithoutCaching
from dpip.features.install.preparing.trees import NewWheel
from dpip.features.install.running_pip.builds import BuiltWheel, PipBuilds, archive_requirement
from dpip.installer import wheel_install
from dpip.resolver.errors import CannotWrite
from dpip.resolver.formats.requirements_txt import apply_names
from dpip.resolver.installing import PipMayDiffer, PipRequest, admits
from dpip.resolver.search.facts import Requirement
from dpip.settings import load as load_settings
from dpip.simple.filenames import release_of
from dpip.tools import pip_versions

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from dpip.features.install.choosing.distributions import PackageMetadata
    from dpip.features.install.pip_command.environment import ExaminedCommand, PipFacts
    from dpip.features.install.running_pip.with_pip import KeptBuilds
    from dpip.resolver import UserRequirement
    from dpip.resolver.installing import PipChoice
    from dpip.resolver.search.facts import CandidateFile, Dependencies

_ERRORS_LEFT_TO_PIP: tuple[type[Exception], ...] = (
    PipMayDiffer,
    wheel_install.BadWheel,
    ValueError,
    csv.Error,
    *wheel_install.ZIP_ERRORS,
)
VERBOSE, INFO, WARNING, ERROR = 1, 0, -1, -2
"""The lowest verbosity at which pip prints a message. Each `-q` is one less."""


def run(examined: ExaminedCommand, kept_builds: KeptBuilds) -> None:
    """Carry out a command that `decision.py` has accepted.

    `examined` has the command's options, and the facts about the user's Python and its pip.
    `kept_builds` keeps the wheels that pip builds, so that a fallback to pip need not build them
    again.

    Raises FallbackToPip, CannotWrite, RepairFailed, UnsafeWheel, InvalidHash, UnsafePath,
    PackageBlocked and NodeNeeded.
    """
    start_time = time.monotonic()
    options = examined.options
    # A download has no destination, only a folder to save files in.
    destination = destination_of(examined) if options.command == "install" else None
    target = destination.root if destination else expand_home(options.get(Option.DEST, "."))
    no_space = CannotWrite(
        f"no space left in {target}", hint="free disk space; nothing was changed"
    )
    try:
        wanted = WantedPackages(options, examined.pip, examined.command.environ)
        decision.check_options(wanted.options)
        decision.check_sources(wanted.options, examined.pip)
        examined = examined._replace(options=wanted.options)
        builds = PipBuilds(examined, kept_builds)
        # The builds come before the staging folder is created. The destination may be inside a
        # project, whose build must not find that folder among its files.
        built = _build_direct(examined, wanted, builds) if destination and wanted.direct else {}

        def attempt(*, may_write_cache: bool) -> tuple[_Job, int]:
            """Do the whole job or nothing; return it and the number of packages.

            `may_write_cache` says whether unpacked wheels may be added to the cache.
            """
            if destination is None:
                job = _Job(examined, wanted, kept_builds.new_folder(), builds)
                return job, job.download(target)
            # This line is shown for as long as `staging` waits for the destination's lock.
            waiting = progress(options, "waiting")
            waiting.show(0, 0, f"another install into {target}")
            is_environment = destination.kind in {"environment", "user"}
            with closing(waiting), staging(target, is_environment=is_environment) as transaction:
                waiting.close()
                job = _Job(examined, wanted, transaction.folder, builds)
                count = job.install(
                    transaction, destination, built, may_write_cache=may_write_cache
                )
                return job, count

        try:
            job, count = attempt(may_write_cache=True)
        except RetryWithoutCaching:
            # The disk ran full. Try once more, without adding unpacked wheels to the cache.
            job, count = attempt(may_write_cache=False)
        if destination is None or destination.kind == "target":
            target.mkdir(parents=True, exist_ok=True)  # pip does so even if it stays empty
    except (RepairFailed, UnsafeWheel, InvalidHash):
        raise
    except OSError as error:
        if error.errno in NO_SPACE:
            raise no_space from None
        raise FallbackToPip(str(error)) from None
    except CannotWrite as error:
        # A download or a build has found its disk full.
        raise CannotWrite(error.message, hint=no_space.hint) from None
    except DpipError as error:
        if _ends_command(error):
            raise
        raise FallbackToPip(error.message) from None
    except _ERRORS_LEFT_TO_PIP as error:
        raise FallbackToPip(str(error)) from None
    for text, level in job.messages:
        if options.verbosity >= level:
            (sys.stdout if level == INFO else sys.stderr).write(f"{text}\n")
    if count and options.verbosity >= INFO:
        summary = f"{options.command.title()}ed {counted(count, 'package')}"
        print_summary(f"{summary} in {format_duration(time.monotonic() - start_time)}")


def _ends_command(error: DpipError) -> bool:
    """Return whether pip must not take over after an error."""
    # The path comes from one of the user's files, and pip would use it unchecked.
    is_users_path = isinstance(error, UnsafePath) and "origin" in error.context
    # By its slug, because PackageBlocked is imported only if there are rules.
    return is_users_path or error.slug == "blocked"


def _refuse_blocked(examined: ExaminedCommand, urls: Iterable[str]) -> None:
    """Raise PackageBlocked if one of some URLs is that of a blocked archive on this machine."""
    paths = [local_path(url.partition("#")[0]) for url in urls if url.startswith("file:")]
    if paths and examined.command.home_with_rules:
        from dpip.features.guard.copies import local_archives  # noqa: PLC0415 - only with rules

        local_archives.refuse_blocked(NodeLink(load_settings(for_node=True)).admin, paths)


def _build_direct(
    examined: ExaminedCommand, packages: WantedPackages, builds: PipBuilds
) -> dict[str, BuiltWheel]:
    """Have pip build the direct requirements; return the wheels by project name.

    Builds take long, so the reasons to fall back to pip are checked first.
    """
    options, python, pip = examined.options, examined.python, examined.pip
    if options.get(Option.REQUIRE_HASHES) or options.has_platform_options:
        raise FallbackToPip("a path or a URL is wanted with hashes, or for another platform")
    always_builds = any(
        map(options.get, (Option.TARGET, Option.IGNORE_INSTALLED, Option.FORCE_REINSTALL))
    )
    requirements = [direct.parsed for direct in packages.direct]
    # Before the builds, which would run the code of a source archive.
    _refuse_blocked(examined, map(_url_of, requirements))
    remote_sources = [direct for direct in requirements if _is_remote_source(direct)]
    if remote_sources and not always_builds:
        installed = installed_in(python.path)
        if any(_is_installed(direct, installed) for direct in remote_sources):
            raise FallbackToPip("a project from a URL is installed, so pip may need no build")
    for direct in requirements:
        if direct.editable and not _makes_editable_wheel(direct.requirement.url, pip):
            raise FallbackToPip("an editable project is a repository, or has no pyproject.toml")
    return builds.build([direct.given for direct in packages.direct])


def _is_remote_source(direct: UserRequirement) -> bool:
    """Return whether a direct requirement is a repository or a source archive on a server."""
    url = _url_of(direct)
    return not url.startswith("file:") and not url.endswith(".whl")


def _is_installed(direct: UserRequirement, installed: Mapping[str, PackageMetadata]) -> bool:
    """Return whether an installed package has the name or the URL of a direct requirement."""
    installed_urls = [package.direct_url().url for package in installed.values()]
    url = _url_of(direct).removeprefix("git+")
    # Only the beginning is compared, because `url` may end with a revision such as "@main".
    has_same_url = any(url.startswith(prefix) for prefix in installed_urls if prefix)
    return has_same_url or direct.requirement.name in installed


def _makes_editable_wheel(url: str, pip: PipFacts) -> bool:
    """Return whether pip installs an editable requirement by building a wheel (PEP 660).

    If not, pip clones a repository into the environment, or runs `setup.py develop`.
    """
    if not url.startswith("file:"):
        return False
    if pip.release >= pip_versions.FIRST_WITHOUT_SETUP_PY_DEVELOP:
        return True
    return (local_path(url.partition("#")[0]) / "pyproject.toml").is_file()


class _Job:
    """One attempt at an install or a download, which prepares its files in a private `folder`.

    All dictionaries are keyed by normalized project name.
    """

    def __init__(
        self,
        examined: ExaminedCommand,
        wanted: WantedPackages,
        folder: Path,
        builds: PipBuilds,
    ) -> None:
        self._examined = examined
        self._command, self._options, self._python, self._pip = examined
        self._wanted = wanted
        self._folder = folder
        self._builds = builds
        self._installed: dict[str, PackageMetadata] = {}
        """The installed packages; empty with `--target` or `--ignore-installed`."""
        self._built: dict[str, PackageMetadata] = {}
        """The packages from pip's builds: direct requirements and source archives."""
        self._direct_urls: dict[str, str] = {}
        """The text of direct_url.json for each direct requirement that is to be installed."""
        self._direct_names: list[str] = []
        """The project names of the direct requirements, as pip spells them."""
        self._packages: dict[str, PackageMetadata] = {}
        """All metadata. A downloaded or built package replaces the installed one of its name."""
        self._spellings: dict[str, list[str]] = {}
        """How requirements spell each name, such as "Foo_Bar". pip's messages use the first."""
        self.messages: list[tuple[str, int]] = []
        """What to print after success, each with its level."""

    def download(self, target: Path) -> int:
        """Save the chosen files in the folder `target`, as `pip download`; return their number."""
        if self._wanted.direct:
            raise FallbackToPip("a path or a URL is to be downloaded")
        with closing(PipFetcher(self._examined, self._folder)) as fetcher:
            request = self._pip_request(self._wanted.named, fetcher.sources)
            fetcher.download_locked(request)
            choices = self._choose(fetcher, request)
            paths = fetcher.fetch_each(choices, partial(fetcher.download, dest=target))
        # The metadata of source archives has come from pip, and is in `self._built`.
        wheels = {
            name: read_wheel(path, to_install=False)
            for name, path in paths.items()
            if name not in self._built
        }
        self._check_metadata_and_add_warnings(choices, wheels)
        save_downloads([path for path in paths.values() if path.parent != target], target)
        for path in paths.values():
            outcome = "File was already downloaded" if path.parent == target else "Saved"
            self._add_message(f"{outcome} {_display_path(target / path.name)}")
        if choices:
            names = " ".join(self._display_name(choice) for choice in choices)
            self._add_message(f"Successfully downloaded {names}")
        return len(choices)

    def install(
        self,
        transaction: FileTransaction,
        destination: Destination,
        built: Mapping[str, BuiltWheel],
        *,
        may_write_cache: bool,
    ) -> int:
        """Install what is missing or has to be replaced; return the number of packages.

        `built` has the wheels of the direct requirements. `may_write_cache` says whether unpacked
        wheels may be added to the cache.
        """
        options = self._options
        self._check_destination(destination)
        environment = installed_in(self._python.path)
        if destination.kind != "target" and not options.get(Option.IGNORE_INSTALLED):
            self._installed = environment
        if destination.kind == "user" and not options.get(Option.USER):
            self._add_message(messages.DEFAULTING_TO_USER)
        with (
            closing(PipFetcher(self._examined, self._folder)) as fetcher,
            Preparation(
                self._examined, destination, self._folder, fetcher, may_write_cache=may_write_cache
            ) as preparation,
        ):
            requirements = [*self._wanted.named, *self._add_direct(built)]
            request = self._pip_request(requirements, fetcher.sources)
            # Start unpacking any wheel that is downloaded while resolving; most will be installed.
            preparation.start_early({required.requirement.name for required in requirements})
            fetcher.download_locked(request, preparation.is_prepared)
            choices = self._choose(fetcher, request)
            new = self._fetch_new(choices, fetcher, preparation)
            fetcher.close_cache()
            trees = preparation.finish(new, self._spellings)
        for choice in choices:
            name = choice.metadata.name
            if name not in new:
                location = _display_path(self._installed[name].path.parent)
                self._add_message(
                    f"Requirement already satisfied: {self._as_required(choice)}"
                    f" in {location} ({choice.metadata.version})"
                )
        if new:
            # The link mode says whether files were copied, cloned or hard-linked from the cache.
            self._add_message(f"dpip: link mode: {preparation.describe_link_mode()}", VERBOSE)
            if not options.get(Option.NO_DEPS) and options.get(Option.WARN_CONFLICTS, default="1"):
                afterwards = environment | {name: self._packages[name] for name in new}
                for line in messages.conflicts(afterwards, new, self._pip.markers):
                    self._add_message(line, ERROR)
            self._place_trees(transaction, trees, choices, destination)
            advice = preparation.advice() if options.verbosity >= INFO else ""
            if advice and is_first_mention("link-mode", self._command.environ):
                self._add_message(advice, WARNING)
        is_root = os.name == "posix" and user_id() == 0
        warns_about_root = options.get(Option.ROOT_USER_ACTION) != "ignore"
        if is_root and warns_about_root and not self._python.is_virtual:
            self._add_message(messages.AS_ROOT, WARNING)
        return len(new)

    def _check_destination(self, destination: Destination) -> None:
        """Raise FallbackToPip if the user's site has appeared since `sys.path` was read.

        dpip would not see the packages that are installed there.
        """
        if destination.kind == "user":
            # Python has the user's site on its path only if that folder existed at its start.
            imported = {Path(folder).resolve() for folder in self._python.path}
            if any(site.exists() and site not in imported for site in destination.sites()):
                raise FallbackToPip("another install has just created the user's site")

    # Choosing and downloading

    def _choose(self, fetcher: PipFetcher, request: PipRequest) -> list[PipChoice]:
        """Return pip's choices, unless a blocked file is among them, as from `--find-links`."""
        choices = fetcher.choose(request, self._build_sdists)
        _refuse_blocked(self._examined, [choice.file.url for choice in choices if choice.file])
        return choices

    def _fetch_new(
        self, choices: Sequence[PipChoice], fetcher: PipFetcher, preparation: Preparation
    ) -> dict[str, PipChoice]:
        """Hand the wheels that are to be installed to `preparation`; return their choices."""
        new = {}
        for choice in choices:
            name = choice.metadata.name
            if name in self._installed and self._installed[name].is_ambiguous:
                raise FallbackToPip(f"{name} is installed twice, or in an old way")
            if choice.file or name in self._direct_urls:
                new[name] = choice
        # The wheels that pip has built need no download.
        for name in new.keys() & self._built.keys():
            url = self._direct_urls.get(name, "")
            preparation.add(NewWheel(self._built[name], bool(new[name].by_user), direct_url=url))
        wheels = [choice for name, choice in new.items() if name not in self._built]
        self._check_metadata_and_add_warnings(
            choices, fetcher.fetch_each(wheels, preparation.fetch)
        )
        return new

    def _check_metadata_and_add_warnings(
        self, choices: Sequence[PipChoice], wheels: Mapping[str, PackageMetadata]
    ) -> None:
        """Store the metadata of the fetched wheels, check the extras, and add pip's warnings."""
        options = self._options
        self._packages = self._installed | self._built | dict(wheels)
        self._check_extras(choices)
        lines = [*self._direct_names, *self._wanted.lines]
        self._spellings = spelling.spellings(lines, choices, self._packages)

        for ignored in self._wanted.ignored:
            label = ignored.name or without_credentials(ignored.url)
            self._add_message(
                f"Ignoring {label}: markers '{ignored.marker}' don't match your environment"
            )
        warnings = messages.warnings(choices, with_extras=not options.get(Option.NO_DEPS))
        for line in (*self._builds.warnings.splitlines(), *warnings):
            self._add_message(line, WARNING)

    def _check_extras(self, choices: Sequence[PipChoice]) -> None:
        """Raise FallbackToPip if the user's pip is too old to resolve these extras as dpip has."""
        if self._pip.release < pip_versions.FIRST_TO_NORMALIZE_EXTRAS:
            direct = [each.given.value for each in self._wanted.direct]
            spelling.check_extras([*self._wanted.lines, *direct], choices, self._packages)
        has_extras = any(choice.extras for choice in choices)
        has_hashes_and_extras = self._options.get(Option.REQUIRE_HASHES) and has_extras
        if has_hashes_and_extras and self._pip.release < pip_versions.FIRST_TO_SPLIT_EXTRAS:
            raise FallbackToPip("this pip may miss the hashes of a project that has extras")

    def _pip_request(
        self, requirements: Sequence[UserRequirement], sources: tuple[str, ...]
    ) -> PipRequest:
        """Translate the command's options and the installed packages into the resolver's input."""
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
            # By default, pip upgrades only the projects that the user has named.
            to_upgrade &= {required.requirement.name for required in requirements}
        return PipRequest(
            requirements=tuple(requirements),
            constraints=tuple(self._wanted.constraints),
            sources=sources,
            # Also with --platform: pip evaluates markers for the Python that it runs in.
            markers=self._pip.markers,
            python=".".join(map(str, python_version(options) or self._python.version)),
            tags={tag: rank for rank, tag in enumerate(self._pip.tags)},
            # The resolver takes a built package as it is, and looks for no other version of it.
            present={name: package.parsed for name, package in self._built.items()},
            installed={name: package.parsed for name, package in installed.items()},
            to_upgrade=frozenset(to_upgrade),
            locked=self._wanted.locked,
            only_binary=frozenset(only_binary),
            no_binary=frozenset(no_binary),
            uploaded_before=_parse_upload_cutoff(options.get(Option.UPLOADED_PRIOR_TO)),
            pre=bool(options.get(Option.PRE)),
            prefer_binary=bool(options.get(Option.PREFER_BINARY)),
            no_dependencies=bool(options.get(Option.NO_DEPS)),
            require_hashes=bool(options.get(Option.REQUIRE_HASHES)),
            splits_extras=self._pip.release >= pip_versions.FIRST_TO_SPLIT_EXTRAS,
        )

    # What pip builds

    def _add_direct(self, built: Mapping[str, BuiltWheel]) -> list[UserRequirement]:
        """Register the wheels of the direct requirements; return a requirement by name for each.

        A requirement such as `./project` has no name. It is matched with its wheel by the URL that
        pip has written into `direct_url.json`.
        """
        name_by_url = {
            json.loads(wheel.direct_url)["url"].rstrip("/"): name for name, wheel in built.items()
        }
        requirements = []
        for direct, _ in self._wanted.direct:
            if len(built) == 1:
                # With only one wheel, there is nothing to match.
                (name,) = built
            else:
                name = direct.requirement.name or name_by_url.get(_url_of(direct), "")
            # Two subdirectories of one archive have the same URL.
            if name not in built or name in self._built:
                raise FallbackToPip("dpip cannot tell which package was built from which path")
            if any(named.requirement.name == name for named in self._wanted.named):
                # pip's result depends on the order here: if it processes the named requirement
                # first, it looks for the project on the index, and fails if no version matches.
                raise FallbackToPip(f"{name} is required both by name and by a path or a URL")
            self._built[name] = built[name].package
            self._direct_names.append(built[name].spelling)
            if not self._keeps_installed(direct, built[name].package.parsed):
                self._direct_urls[name] = built[name].direct_url
            by_name = Requirement(name, extras=direct.requirement.extras)
            requirements.append(replace(direct, requirement=by_name))
        return requirements

    def _keeps_installed(self, direct: UserRequirement, record: Dependencies) -> bool:
        """Return whether pip skips a direct requirement, because that version is installed."""
        installed = self._installed.get(record.name)
        if installed is None or self._options.get(Option.FORCE_REINSTALL):
            return False
        is_editable = installed.direct_url().is_editable
        url = _url_of(direct)
        is_local_source = url.startswith("file:") and not url.endswith(".whl")
        is_same_version = Version(installed.parsed.version) == Version(record.version)
        # pip always reinstalls a local project or source archive, and replaces an editable install.
        return is_same_version and not is_editable and not is_local_source

    def _build_sdists(self, files: Sequence[CandidateFile]) -> dict[CandidateFile, Dependencies]:
        """Have source archives from an index built; return their dependencies."""
        options = self._options
        # A release is the name and the version in a file's name.
        releases = {file: release for file in files if (release := release_of(file.filename))}
        lacks_hash = options.get(Option.REQUIRE_HASHES) and not all(file.sha256 for file in files)
        has_unparsed_filename = len(releases) != len(files)
        if has_unparsed_filename or lacks_hash or options.has_platform_options:
            raise FallbackToPip(f"dpip cannot have {files[0].filename} built")
        _refuse_blocked(self._examined, [file.url for file in files])
        requirements = [archive_requirement(name, file) for file, (name, _) in releases.items()]
        if options.command == "install":
            wheels = self._builds.build(requirements)
            self._built |= {name: wheel.package for name, wheel in wheels.items()}
        else:
            self._built |= self._builds.describe(requirements)
        for file, (name, version) in releases.items():
            built = self._built.get(name)
            if not built or not admits(Requirement(name, f"=={version}"), built.parsed.version):
                raise FallbackToPip(f"{file.filename} has another name or version inside")
        return {file: self._built[name].parsed for file, (name, _) in releases.items()}

    # Installing

    def _place_trees(
        self,
        transaction: FileTransaction,
        trees: Mapping[str, Path],
        choices: Sequence[PipChoice],
        destination: Destination,
    ) -> None:
        """Uninstall the old versions, and move the trees into the destination."""
        replaced = {
            name: package
            for name, package in self._installed.items()
            if name in trees and destination.uninstalls(package, self._python)
        }
        self._warn_about_scripts(trees.values(), destination)
        order = installation_order(choices, trees, self._pip.markers)
        if destination.kind == "target":
            upgrades = bool(self._options.get(Option.UPGRADE))
            warnings = place_in_target(transaction, destination, order, trees, upgrades=upgrades)
        else:
            assert self._python.compiler is not None, "`decision.py` has checked it"
            suffix = self._python.compiler.suffix
            removals = {
                name: files_of(package.path, destination, suffix)
                for name, package in replaced.items()
            }
            warnings = place_in_environment(transaction, destination, order, trees, removals)
        for warning in warnings:
            self._add_message(f"WARNING: {warning}", WARNING)
        for package in replaced.values():
            release = f"{package.raw.name}-{package.parsed.version}"
            self._add_message(f"Successfully uninstalled {release}")
        releases = sorted(
            (self._spellings[name][0], self._packages[name].parsed.version) for name in trees
        )
        listing = " ".join(f"{name}-{version}" for name, version in releases)
        self._add_message(f"Successfully installed {listing}")

    # Messages

    def _warn_about_scripts(self, trees: Iterable[Path], destination: Destination) -> None:
        """Add pip's warning if scripts are installed into a folder that is not on PATH."""
        if destination.kind in {"target", "prefix"}:
            return
        if not self._options.get(Option.WARN_SCRIPT_LOCATION, default="1"):
            return
        folder = destination.scheme.scripts
        staged_folders = filter(Path.is_dir, (tree / folder for tree in trees))
        names = {path.name for staged in staged_folders for path in staged.iterdir()}
        scripts = sorted(names - {"__pycache__"})
        # pip does not warn about the folder of Python itself, as in a venv that is not activated.
        python_folder = str(Path(self._python.executable).parent)
        search_path = [python_folder, *os.get_exec_path(self._command.environ)]
        scripts_path = os.path.realpath(destination.root / folder)
        if scripts and scripts_path not in map(os.path.realpath, search_path):
            self._add_message(messages.not_on_path(scripts, scripts_path), WARNING)

    def _display_name(self, choice: PipChoice) -> str:
        return self._spellings[choice.metadata.name][0]

    def _as_required(self, choice: PipChoice) -> str:
        """Return a project's name with the user's version specifier, if any, as in "flask>=3"."""
        specifier = choice.by_user[0].requirement.specifier if choice.by_user else ""
        return self._display_name(choice) + specifier

    def _add_message(self, text: str, level: int = INFO) -> None:
        self.messages.append((text, level))


def _parse_upload_cutoff(value: str) -> float | None:
    """Return the time that `--uploaded-prior-to` names, as in 2026-01-31 or P7D for a week ago."""
    if days := re.fullmatch(r"P([0-9]{1,4})D", value):
        return time.time() - int(days[1]) * 86400
    # As for pip, a time without a zone is local.
    return datetime.fromisoformat(value).timestamp() if value else None


def _url_of(direct: UserRequirement) -> str:
    """Return the URL of a direct requirement, as pip writes it into `direct_url.json`."""
    return direct.requirement.url.partition("#")[0].rstrip("/")


def _display_path(path: Path) -> str:
    """Return a path as pip shows it: relative if it is below the working directory."""
    absolute = path.absolute()
    if absolute.is_relative_to(Path.cwd()):
        return f".{os.sep}{absolute.relative_to(Path.cwd())}"
    return str(absolute)
