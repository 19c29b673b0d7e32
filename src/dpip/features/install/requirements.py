"""What a command asks for: its arguments, requirements files and lock files, as pip reads them.

`dpip resolve` also accepts the forms of uv, and forgives what it can. Here anything that is not
plain is left to pip, and the options in files keep their order, on which pip's indexes depend.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec.structs import replace

from dpip.base import toml
from dpip.base.hashes import InvalidHash
from dpip.base.output import is_stream
from dpip.base.requirement_lines import VARIABLE
from dpip.base.system.names import UnsafePath
from dpip.features.install.option_names import FOR_TAGS, Option
from dpip.features.install.options import FallbackToPip, GivenOption, parse_argv
from dpip.resolver.formats.requirements_txt import (
    logical_lines,
    parse_hash,
    parse_requirement,
    split_argv,
)
from dpip.resolver.installing import applies
from dpip.resolver.project_files import ProjectFiles
from dpip.resolver.search.facts import CandidateFile
from dpip.tools import pip_versions

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from dpip.features.install.environment import PipFacts
    from dpip.features.install.options import PipOptions
    from dpip.resolver import UserRequirement
    from dpip.resolver.search.facts import Requirement

MAX_DEPTH = 16
"""How deeply files may include each other."""
_LOCK = re.compile(r"pylock(\.[^.]+)?\.toml")


class WantedPackages:
    """Reads all that a command names. Raises FallbackToPip, PipMayDiffer and UsageError.

    Of the last kind, InvalidHash and UnsafePath name their file as `origin`, and end the command.
    """

    def __init__(self, options: PipOptions, pip: PipFacts, environ: Mapping[str, str]) -> None:
        self._pip = pip
        self._environ = environ
        self._read = ProjectFiles().includes()
        self._in_files: list[GivenOption] = []
        self.named: list[UserRequirement] = []
        self.direct: list[tuple[UserRequirement, GivenOption]] = []
        """Paths and URLs, each as it was given."""
        self.constraints: list[Requirement] = []
        self.locked: dict[str, CandidateFile] = {}
        self.lines: list[str] = []
        """The requirements in `named`, as they were written."""
        self.ignored: list[Requirement] = []
        """Those whose marker is false."""

        naming_packages = (Option.EDITABLE, Option.REQUIREMENT, Option.GROUP)
        if not options.packages and not any(map(options.values, naming_packages)):
            raise FallbackToPip("nothing is required")
        for path in options.values(Option.CONSTRAINT):
            self._add_file(path, is_constraint=True)
        for value in options.packages:
            self._add(GivenOption("", value, "argument"))
        for value in options.values(Option.GROUP):
            self._add_group(value)
        for value in options.values(Option.EDITABLE):
            self._add(GivenOption(Option.EDITABLE, value, "argument"))
        for path in options.values(Option.REQUIREMENT):
            if _LOCK.fullmatch(Path(path).name) and "://" not in path:
                self._add_lock(Path(path), options)
            else:
                self._add_file(path, is_constraint=False)
        self.options = options._replace(given=[*options.given, *self._in_files])
        """Those of the command, and then those in its files."""
        if self.locked and any(map(self.options.get, (Option.NO_BINARY, Option.UPLOADED_PRIOR_TO))):
            raise FallbackToPip("dpip does not know how pip filters the files of a lock")

    def _add(
        self, given: GivenOption, hashes: Sequence[str] = (), *, is_constraint: bool = False
    ) -> None:
        is_editable = given.name == Option.EDITABLE
        wanted = parse_requirement(
            given.value, working_directory=str(Path.cwd()), editable=is_editable
        )
        requirement = wanted.requirement
        if hashes:
            # Even if its marker is false, a requirement with hashes makes pip require them.
            self._in_files.append(GivenOption(Option.REQUIRE_HASHES, "1", "file"))
        if is_constraint and (requirement.url or requirement.extras or hashes):
            raise FallbackToPip("a constraint has a URL, extras or hashes")
        if not applies(requirement, self._pip.markers, ()):
            self.ignored += [] if is_constraint else [requirement]
        elif is_constraint:
            self.constraints.append(requirement)
        elif requirement.url:
            self.direct.append((wanted, given))
        else:
            self.named.append(replace(wanted, hashes=tuple(hashes)))
            self.lines.append(given.value)

    def _add_group(self, value: str) -> None:
        """Add the dependency group `[PATH:]NAME`, with the library that pip uses for it."""
        from packaging import dependency_groups  # noqa: PLC0415 - slow, rarely needed

        path, colon, name = value.rpartition(":")
        if colon and Path(path).name != "pyproject.toml":
            raise FallbackToPip(f"the group {name} is not in a pyproject.toml")
        groups = toml.parse_as_pip(self._read(path or "pyproject.toml")).get("dependency-groups")
        if not isinstance(groups, dict):
            raise FallbackToPip("the project has no dependency groups")
        try:
            lines = dependency_groups.resolve_dependency_groups(groups, name)
        except (ExceptionGroup, TypeError, AttributeError):
            raise FallbackToPip(f"the group {name} is missing or invalid") from None
        try:
            for line in lines:
                self._add(GivenOption("", line, "file"))
        except (InvalidHash, UnsafePath) as error:
            raise _in_file(error, path or "pyproject.toml") from None

    def _add_file(self, path: str, *, is_constraint: bool, depth: int = 0) -> None:
        # What is read from a pipe would be missing for pip, should it have to do the job.
        is_url = "://" in path or path.startswith("file:")
        if is_url or is_stream(Path(path)) or path.endswith((".toml", "]")):
            raise FallbackToPip("a requirements file is no plain file")
        if depth > MAX_DEPTH:
            raise FallbackToPip("requirements files include each other too deeply")
        for number, written in logical_lines(self._read(path)):
            line = VARIABLE.sub(lambda match: self._environ.get(match[1]) or match[0], written)
            # The options begin at the first argument with a dash.
            text, rest = re.split(r"(?:^| )(?=-)|$", line, maxsplit=1)
            options = list(parse_argv(split_argv(rest), "file"))
            try:
                if text and all(each.name == Option.HASH for each in options):
                    hashes = _sha256_hashes(options)
                    self._add(GivenOption("", text, "file"), hashes, is_constraint=is_constraint)
                elif text or len(options) != 1 or not options[0].name:
                    raise FallbackToPip(
                        f"dpip does not handle the options in line {number} of {path}"
                    )
                else:
                    self._add_option(options[0], Path(path).parent, is_constraint, depth)
            except (InvalidHash, UnsafePath) as error:
                raise _in_file(error, f"{path}, line {number}") from None

    def _add_option(
        self, option: GivenOption, folder: Path, is_constraint: bool, depth: int
    ) -> None:
        beside = folder / option.value
        if option.name in {Option.REQUIREMENT, Option.CONSTRAINT}:
            # As a path, a URL would be unrecognizable, and its secrets would get into messages.
            path = option.value if "://" in option.value else str(beside)
            self._add_file(path, is_constraint=option.name == Option.CONSTRAINT, depth=depth + 1)
        elif option.name == Option.EDITABLE:
            self._add(option, is_constraint=is_constraint)
        elif option.name == Option.FIND_LINKS and beside.exists():
            self._in_files.append(option._replace(value=str(beside.absolute())))
        else:
            self._in_files.append(option)

    def _add_lock(self, path: Path, options: PipOptions) -> None:
        """Add the packages of a pylock.toml, as pins with hashes whose files are known."""
        from dpip.resolver.locking import select_as_pip  # noqa: PLC0415 - slow, rarely needed

        if self._pip.release < pip_versions.FIRST_WITH_PYLOCK or any(map(options.get, FOR_TAGS)):
            raise FallbackToPip(f"dpip does not know how this pip reads {path.name}")
        try:
            selected = select_as_pip(self._read(str(path)), self._pip.markers, self._pip.tags)
        except (InvalidHash, UnsafePath) as error:
            raise _in_file(error, str(path)) from None
        except (ValueError, RecursionError) as error:
            raise FallbackToPip(f"{path.name}: {error}") from None
        for package in selected:
            if (file := package.file) is None:
                raise FallbackToPip(
                    f"{path.name} has a folder, a repository or a URL for {package.name}"
                )
            if not package.version or "sha256" not in file.hashes:
                raise FallbackToPip(f"{path.name} has no version and SHA-256 for {package.name}")
            url = (path.parent / file.path).absolute().as_uri() if file.path else file.url
            sha256, is_wheel = file.hashes["sha256"], file.name.endswith(".whl")
            self.locked[package.name] = CandidateFile(
                file.name, url, "wheel" if is_wheel else "sdist", sha256, package.size
            )
            pin = GivenOption("", f"{package.name}=={package.version}", "file")
            self._add(pin, [f"sha256:{sha256}"])


def _sha256_hashes(options: Sequence[GivenOption]) -> list[str]:
    """Return the values of `--hash`, with their digits in lower case."""
    hashes = [parse_hash(each.value) for each in options]
    if not all(each.value.startswith("sha256:") for each in options):
        raise FallbackToPip("a requirement has another hash than SHA-256")
    return hashes


def _in_file(error: InvalidHash | UnsafePath, origin: str) -> InvalidHash | UnsafePath:
    """Return an error with its place, unless it has that of an included file."""
    if error.context.get("origin"):
        return error
    return type(error)(f"{origin}: {error.message}", origin=origin)
