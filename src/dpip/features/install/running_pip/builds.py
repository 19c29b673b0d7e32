"""Has pip build wheels for the fast path (`fast_path.py`), where dpip installs without pip.

dpip builds nothing itself. For local projects, URLs and source archives, it runs
`pip install --no-deps` with the hooks of `pip_hooks.py`. These make pip copy each wheel and the
text of its `direct_url.json` to an output folder instead of installing it. dpip then installs that
wheel like any other.

If a build fails, FallbackToPip is raised: pip then runs the user's whole command, and reports the
failure itself.
"""

from __future__ import annotations

import json
import re
import subprocess
import sys
import tempfile
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from dpip.base.packages.hashes import DIGITS
from dpip.base.packages.requirement_lines import format_line, split_marker
from dpip.base.system.children import Children
from dpip.base.system.files import NO_SPACE
from dpip.cli.streams import verbatim
from dpip.features.install.choosing.distributions import PackageMetadata
from dpip.features.install.choosing.fetching import progress
from dpip.features.install.choosing.wheels import read_wheel
from dpip.features.install.pip_command.option_names import FOR_BUILDS
from dpip.features.install.pip_command.options import FallbackToPip, GivenOption
from dpip.features.install.placing.signals import Stopped
from dpip.resolver.errors import CannotWrite
from dpip.resolver.installing import CoreMetadata, dependencies_in, wheel_metadata

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from dpip.features.install.pip_command.environment import ExaminedCommand
    from dpip.features.install.running_pip.with_pip import KeptBuilds
    from dpip.resolver.search.facts import CandidateFile


def archive_requirement(name: str, file: CandidateFile) -> GivenOption:
    """Return the requirement `NAME @ URL#sha256=…`, which makes pip build exactly this file.

    Raises UnsafeLine if the URL or the hash would add options or lines to a requirements file.
    """
    if file.sha256:
        algorithm, digest = "sha256", file.sha256
    elif file.other_hashes:
        algorithm, digest = file.other_hashes[0]
        if algorithm not in DIGITS:
            raise FallbackToPip(f"pip would not check the {algorithm} hash in a URL")
    else:
        algorithm, digest = "", ""
    fragment = f"#{algorithm}={digest}" if digest else ""
    line = format_line(f"{name} @ {file.url.partition('#')[0]}{fragment}")
    return GivenOption.package(line, "file")


class BuiltWheel(NamedTuple):
    """A wheel that pip has built, or has taken from a path or a URL."""

    package: PackageMetadata
    direct_url: str
    """The text of direct_url.json."""
    spelling: str
    """The project's name as pip spells it, from the requirement, the file name or the metadata."""


@contextmanager
def _in_temporary_folder() -> Iterator[None]:
    """Raise CannotWrite for a full disk, which is often not that of the environment."""
    try:
        yield
    except OSError as error:
        if error.errno in NO_SPACE:
            raise CannotWrite(f"no space left in {tempfile.gettempdir()}") from None
        raise


class PipBuilds:
    """Runs pip's builds for one command, in temporary folders.

    A requirement is passed as a `GivenOption`, which also tells whether it was an argument or a
    line of a file. The methods raise FallbackToPip, CannotWrite, UnsafeLine, Stopped and OSError.
    """

    def __init__(self, examined: ExaminedCommand, kept: KeptBuilds) -> None:
        self._command = examined.command
        self._options = examined.options
        self._is_verbose = examined.options.verbosity > 0
        self._kept = kept
        """The command's temporary folder, which keeps the wheels in case pip has to take over."""
        self.warnings = ""
        """What pip has written to stderr, such as deprecation warnings."""

    @_in_temporary_folder()
    def build(self, requirements: Sequence[GivenOption]) -> dict[str, BuiltWheel]:
        """Build a wheel for each requirement, and return the wheels by project name."""
        output = self._kept.new_folder()
        self._run_pip(requirements, output=output)
        built = {}
        for path in output.glob("*.whl"):
            package = read_wheel(path, to_install=True)
            # This raises for an ambiguous zip archive, which installers would read differently.
            wheel_metadata(path, path.name)
            # The hooks have written these two files beside the wheel.
            direct_url = path.with_suffix(".json").read_text("utf-8")
            spelling = path.with_suffix(".name").read_text("utf-8")
            built[package.parsed.name] = BuiltWheel(package, direct_url, spelling)
        if len(built) != len(requirements):
            raise FallbackToPip("a build has not given one ordinary package")
        return built

    @_in_temporary_folder()
    def describe(self, requirements: Sequence[GivenOption]) -> dict[str, PackageMetadata]:
        """Return the metadata of each requirement by project name, from pip's `--report`.

        This is for `dpip download`, which like `pip download` needs no wheels.
        """
        report = self._kept.new_folder() / "report.json"
        self._run_pip(requirements, "--dry-run", "--report", str(report))
        described = {}
        for item in json.loads(report.read_bytes())["install"]:
            fields = item["metadata"]
            raw = CoreMetadata(
                metadata_version=fields["metadata_version"],
                name=fields["name"],
                version=fields["version"],
                requires_dist=tuple(fields.get("requires_dist", ())),
                requires_python=fields.get("requires_python"),
                provides_extra=tuple(fields.get("provides_extra", ())),
            )
            parsed = dependencies_in(raw, raw.name)
            described[parsed.name] = PackageMetadata(raw=raw, parsed=parsed, path=report)
        return described

    def _run_pip(
        self, requirements: Sequence[GivenOption], *extra_arguments: str, output: Path | None = None
    ) -> None:
        """Run `pip install` for the requirements, with the user's options that affect builds."""
        build_options = [option for option in self._options.given if option.name in FOR_BUILDS]
        # What came from a requirements file is passed in a file again: it may have a password, and
        # all users of the machine can see arguments. pip reads its settings by itself.
        lines: list[str] = []
        arguments: list[str] = []
        for given in (*build_options, *requirements):
            if given.source == "file":
                lines.append(_requirements_line(given))
            elif given.source == "argument":
                arguments += given.argv()
        # With -v, pip shows what a build prints: that is how people watch a compiler.
        arguments.append("--verbose" if self._is_verbose else "--quiet")
        with tempfile.TemporaryDirectory(prefix="dpip-") as temporary:
            requirements_file = Path(temporary, "requirements.txt")
            # The byte order mark makes pip read the file as UTF-8 in any locale.
            requirements_file.write_text("\n".join(lines), "utf-8-sig")
            arguments += ["--no-deps", "--ignore-installed", "--no-input"]
            arguments += ["--disable-pip-version-check", "-r", str(requirements_file)]
            arguments += extra_arguments
            # The hooks keep pip from installing. Should they have no effect, these options make pip
            # install into the temporary folder, whatever its settings are.
            arguments += ["--no-user", "--target=", "--prefix", temporary]
            arguments.append("--root-user-action=ignore")
            # This starts the proxy through which pip reaches dpip's cache. The proxy must not be a
            # forked process, which would keep the install's lock and its workers' pipes open.
            environ = self._command.session.environ_for_tools(may_fork=False)
            argv = self._kept.pip_argv(self._command, ["install", *arguments], output)
            self._run_process(argv, environ, requirements)

    def _run_process(
        self, argv: Sequence[str], environ: Mapping[str, str], requirements: Sequence[GivenOption]
    ) -> None:
        """Start pip and wait for it. Its stderr is shown with -v, and else added to `warnings`."""
        with (
            progress(self._options, "building") as line,
            Children() as children,
            subprocess.Popen(
                argv,
                env=environ,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.PIPE,
            ) as pip,
        ):
            children.add(pip)
            assert pip.stderr is not None
            encoding = sys.getfilesystemencoding()
            errors = (raw_line.decode(encoding, "replace") for raw_line in pip.stderr)
            if self._is_verbose:
                for text in errors:
                    verbatim(sys.stderr).write(text)
            else:
                line.show(0, 0, ", ".join(map(_display_name, requirements)))
                self.warnings += "".join(errors)
        if children.signals:
            raise Stopped(children.signals[0])
        if pip.returncode:
            raise FallbackToPip("a build has failed")


def _requirements_line(given: GivenOption) -> str:
    """Return an option or a requirement as a line of a requirements file.

    Raises UnsafeLine, also if it contains `${VARIABLE}`. The variables in the user's files have
    been expanded already, and pip must not get to expand a second time.
    """
    if not given.is_package:
        option, *value = given.argv()
        return format_line(options=[(option, "".join(value))])
    requirement, marker = split_marker(given.value)
    return format_line(requirement, marker=marker)


def _display_name(requirement: GivenOption) -> str:
    """Return the name of a requirement, else its path or its URL."""
    if match := re.match(r"([\w.-]+)(\[.*?\])?\s*@", requirement.value):
        return match[1]
    return requirement.value
