"""Reads the requirements of a pip command: its arguments, requirements files and lock files.

`fast_path.py`, which installs without pip, needs exactly the requirements that pip would read. So
this reader is strict, unlike that of `dpip resolve`, which also accepts uv's syntax and repairs
what it can. Anything unusual raises FallbackToPip, which hands the command to pip. The options in
files keep their order, because pip's list of indexes depends on it.
"""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import replace

from dpip.base.files import toml
from dpip.base.files.output import is_stream
from dpip.base.packages.hashes import InvalidHash
from dpip.base.secrets.url_secrets import expand_variables
from dpip.base.system.names import UnsafePath
from dpip.features.install.pip_command.option_names import Option
from dpip.features.install.pip_command.options import FallbackToPip, GivenOption, options_in_line
from dpip.projects.files import ProjectFiles
from dpip.resolver.formats.requirements_txt import (
    logical_lines,
    parse_hash,
    parse_requirement,
    split_argv,
)
from dpip.resolver.installing import applies
from dpip.resolver.search.facts import CandidateFile
from dpip.tools import pip_versions

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from dpip.features.install.pip_command.environment import PipFacts
    from dpip.features.install.pip_command.options import PipOptions
    from dpip.resolver import UserRequirement
    from dpip.resolver.search.facts import Requirement

MAX_DEPTH = 16
"""How deeply files may include each other."""
_LOCK = re.compile(r"pylock(\.[^.]+)?\.toml")


class DirectRequirement(NamedTuple):
    """A requirement that is given as a path or a URL, such as "./project"."""

    parsed: UserRequirement
    given: GivenOption
    """As the user has written it, to be passed on to the pip that builds it."""


class WantedPackages:
    """The requirements, constraints and options of a command, including those in its files.

    The constructor reads them all. It raises FallbackToPip, the resolver's PipMayDiffer, and
    UsageError. `fast_path.py` hands the command to pip after any of them, except for two kinds of
    UsageError: InvalidHash and UnsafePath end the command, and name the user's file as `origin`.
    """

    def __init__(self, options: PipOptions, pip: PipFacts, environ: Mapping[str, str]) -> None:
        self._pip = pip
        self._environ = environ
        self._read_file = ProjectFiles().includes()
        """Returns the text of the file at a path."""
        self._file_options: list[GivenOption] = []
        self.named: list[UserRequirement] = []
        """The requirements by name, such as "flask>=3"."""
        self.direct: list[DirectRequirement] = []
        """The requirements by path or URL."""
        self.constraints: list[Requirement] = []
        self.locked: dict[str, CandidateFile] = {}
        """The file that a pylock.toml gives for each project."""
        self.lines: list[str] = []
        """The requirements in `named`, as they were written."""
        self.ignored: list[Requirement] = []
        """The requirements whose marker is false."""

        package_options = (Option.EDITABLE, Option.REQUIREMENT, Option.GROUP)
        if not options.packages and not any(map(options.values, package_options)):
            raise FallbackToPip("nothing is required")
        for path in options.values(Option.CONSTRAINT):
            self._add_file(path, is_constraint=True)
        for value in options.packages:
            self._add(GivenOption.package(value, "argument"))
        for value in options.values(Option.GROUP):
            self._add_group(value)
        for value in options.values(Option.EDITABLE):
            self._add(GivenOption(Option.EDITABLE, value, "argument"))
        for path in options.values(Option.REQUIREMENT):
            if _LOCK.fullmatch(Path(path).name) and "://" not in path:
                self._add_lock(Path(path), options)
            else:
                self._add_file(path, is_constraint=False)
        self.options = options._replace(given=[*options.given, *self._file_options])
        """The options of the command, followed by the options in its requirements files."""
        filters_files = any(map(self.options.get, (Option.NO_BINARY, Option.UPLOADED_PRIOR_TO)))
        if self.locked and filters_files:
            raise FallbackToPip("dpip does not know how pip filters the files of a lock")

    def _add(
        self, given: GivenOption, hashes: Sequence[str] = (), *, is_constraint: bool = False
    ) -> None:
        """Parse one requirement or constraint, and add it to the list that it belongs in."""
        is_editable = given.name == Option.EDITABLE
        parsed = parse_requirement(
            given.value, working_directory=str(Path.cwd()), editable=is_editable
        )
        requirement = parsed.requirement
        if hashes:
            # Even if its marker is false, a requirement with hashes makes pip require them.
            self._file_options.append(GivenOption(Option.REQUIRE_HASHES, "1", "file"))
        if is_constraint and (requirement.url or requirement.extras or hashes):
            raise FallbackToPip("a constraint has a URL, extras or hashes")
        if not applies(requirement, self._pip.markers, ()):
            if not is_constraint:
                self.ignored.append(requirement)
        elif is_constraint:
            self.constraints.append(requirement)
        elif requirement.url:
            self.direct.append(DirectRequirement(parsed, given))
        else:
            self.named.append(replace(parsed, hashes=tuple(hashes)))
            self.lines.append(given.value)

    def _add_group(self, value: str) -> None:
        """Add the dependency group `[PATH:]NAME`, with the library that pip uses for it."""
        from packaging import dependency_groups  # noqa: PLC0415 - slow, rarely needed

        path, colon, name = value.rpartition(":")
        if colon and Path(path).name != "pyproject.toml":
            raise FallbackToPip(f"the group {name} is not in a pyproject.toml")
        text = self._read_file(file := path or "pyproject.toml")
        if Path(file).read_bytes() != text.encode():
            raise FallbackToPip(f"{file} has a byte order mark")
        pyproject = toml.parse_as_pip(text)
        groups = pyproject.get("dependency-groups")
        if not isinstance(groups, dict):
            raise FallbackToPip("the project has no dependency groups")
        try:
            lines = dependency_groups.resolve_dependency_groups(groups, name)
        except (ExceptionGroup, TypeError, AttributeError):
            raise FallbackToPip(f"the group {name} is missing or invalid") from None
        try:
            for line in lines:
                self._add(GivenOption.package(line, "file"))
        except (InvalidHash, UnsafePath) as error:
            raise _with_origin(error, path or "pyproject.toml") from None

    def _add_file(self, path: str, *, is_constraint: bool, depth: int = 0) -> None:
        """Add the lines of a requirements file or a constraints file."""
        is_url = "://" in path or path.startswith("file:")
        # A stream, such as a pipe, can be read only once: pip would find it empty if it took over.
        # A name such as `pyproject.toml` or `pyproject.toml[test]` is no requirements file.
        if is_url or is_stream(Path(path)) or path.endswith((".toml", "]")):
            raise FallbackToPip("a requirements file is no plain file")
        if depth > MAX_DEPTH:
            raise FallbackToPip("requirements files include each other too deeply")
        for number, written in logical_lines(self._read_file(path)):
            # As in pip, `${NAME}` is expanded, unless that variable is unset or empty.
            line = expand_variables(written, self._environ)
            # The options begin at the first word with a dash. A line may be a requirement with
            # only --hash options, or one option alone.
            requirement, option_text = re.split(r"(?:^| )(?=-)|$", line, maxsplit=1)
            options = options_in_line(split_argv(option_text))
            has_only_hashes = all(option.name == Option.HASH for option in options)
            is_one_option = len(options) == 1 and not options[0].is_package
            try:
                if requirement and has_only_hashes:
                    hashes = _sha256_hashes(options)
                    given = GivenOption.package(requirement, "file")
                    self._add(given, hashes, is_constraint=is_constraint)
                elif not requirement and is_one_option:
                    self._add_option(options[0], Path(path).parent, is_constraint, depth)
                else:
                    raise FallbackToPip(
                        f"dpip does not handle the options in line {number} of {path}"
                    )
            except (InvalidHash, UnsafePath) as error:
                raise _with_origin(error, f"{path}, line {number}") from None

    def _add_option(
        self, option: GivenOption, folder: Path, is_constraint: bool, depth: int
    ) -> None:
        """Apply an option from a requirements file. Its paths are relative to the file's folder."""
        local_path = folder / option.value
        if option.name in {Option.REQUIREMENT, Option.CONSTRAINT}:
            # A URL is not joined to the folder. `_add_file` would no longer recognize it, and an
            # error about the missing file would show its password.
            path = option.value if "://" in option.value else str(local_path)
            if os.path.realpath(path) != os.path.realpath(os.path.normpath(path)):
                raise FallbackToPip("versions of pip differ on a path with `..` after a link")
            self._add_file(path, is_constraint=option.name == Option.CONSTRAINT, depth=depth + 1)
        elif option.name == Option.EDITABLE:
            self._add(option, is_constraint=is_constraint)
        elif option.name == Option.FIND_LINKS and local_path.exists():
            self._file_options.append(option._replace(value=str(local_path.absolute())))
        else:
            self._file_options.append(option)

    def _add_lock(self, path: Path, options: PipOptions) -> None:
        """Add the packages of a pylock.toml, as pins with hashes whose files are known."""
        from dpip.resolver.locking import select_as_pip  # noqa: PLC0415 - slow, rarely needed

        if self._pip.release < pip_versions.FIRST_WITH_PYLOCK or options.has_platform_options:
            raise FallbackToPip(f"dpip does not know how this pip reads {path.name}")
        try:
            selected = select_as_pip(self._read_file(str(path)), self._pip.markers, self._pip.tags)
        except (InvalidHash, UnsafePath) as error:
            raise _with_origin(error, str(path)) from None
        except (ValueError, RecursionError) as error:
            raise FallbackToPip(f"{path.name}: {error}") from None
        for package in selected:
            file = package.file
            if file is None:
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
            pin = GivenOption.package(f"{package.name}=={package.version}", "file")
            self._add(pin, [f"sha256:{sha256}"])


def _sha256_hashes(options: Sequence[GivenOption]) -> list[str]:
    """Return the values of `--hash`, with their digits in lower case."""
    hashes = [parse_hash(option.value) for option in options]
    if not all(option.value.startswith("sha256:") for option in options):
        raise FallbackToPip("a requirement has another hash than SHA-256")
    return hashes


def _with_origin(error: InvalidHash | UnsafePath, origin: str) -> InvalidHash | UnsafePath:
    """Return the error with `origin`, such as "requirements.txt, line 3", before its message.

    An error from an included file has its origin already, and is returned as it is.
    """
    if error.context.get("origin"):
        return error
    return type(error)(f"{origin}: {error.message}", origin=origin)
