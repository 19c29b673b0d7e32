"""Builds are pip's: it makes the projects in folders, at URLs and in source archives.

pip is told to install each of them without its dependencies, but hands over the wheel and the text
of `direct_url.json` instead (`pip_hooks.py`). dpip then installs that wheel like any other.

If a build fails, pip gets the whole job, and reports the failure in its own words.
"""

from __future__ import annotations

import json
import re
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from dpip.base.http.urls import without_credentials
from dpip.base.requirement_lines import format_line, split_marker
from dpip.base.system.children import Children
from dpip.features.install.distributions import PackageMetadata
from dpip.features.install.fetching import progress
from dpip.features.install.option_names import FOR_BUILDS
from dpip.features.install.options import FallbackToPip, GivenOption
from dpip.features.install.signals import Stopped
from dpip.features.install.wheels import read_wheel
from dpip.resolver.installing import CoreMetadata, dependencies_in, wheel_metadata

if TYPE_CHECKING:
    from collections.abc import Sequence

    from dpip.features.install.environment import ExaminedCommand
    from dpip.features.install.with_pip import KeptBuilds
    from dpip.resolver.search.facts import CandidateFile


def archive_requirement(name: str, file: CandidateFile) -> GivenOption:
    """Return the requirement for exactly one file of an index, which pip checks by its hash.

    Raises UnsafeLine if its URL or its hash would be more than that in a requirements file.
    """
    algorithm, digest = (
        ("sha256", file.sha256) if file.sha256 else [*file.other_hashes, ("", "")][0]
    )
    fragment = f"#{algorithm}={digest}" if digest else ""
    line = format_line(f"{name} @ {file.url.partition('#')[0]}{fragment}")
    return GivenOption("", line, "file")


class BuiltWheel(NamedTuple):
    """A wheel that pip has built, or has taken from a path or a URL."""

    package: PackageMetadata
    direct_url: str
    """The text of direct_url.json."""
    spelling: str
    """What pip calls it, which may come from the requirement, the file name or the metadata."""


class PipBuilds:
    """Runs pip in temporary folders. Raises FallbackToPip, UnsafeLine, Stopped and OSError."""

    def __init__(self, examined: ExaminedCommand, kept: KeptBuilds) -> None:
        self._command, self._options, _, _ = examined
        self._kept = kept
        self.warnings = ""
        """What pip has printed, such as that something is deprecated."""

    def build(self, wanted: Sequence[GivenOption]) -> dict[str, BuiltWheel]:
        """Return the wheels for some requirements, by the names of their projects."""
        output = self._kept.new_folder()
        self._run(wanted, output=output)
        built = {}
        for path in output.glob("*.whl"):
            package = read_wheel(path, to_install=True)
            # As for the wheels of an index: this refuses what programs would read differently.
            wheel_metadata(path, path.name)
            direct_url = path.with_suffix(".json").read_text("utf-8")
            spelling = path.with_suffix(".name").read_text("utf-8")
            built[package.record.name] = BuiltWheel(package, direct_url, spelling)
        if len(built) != len(wanted):
            raise FallbackToPip("a build has not given one ordinary package")
        return built

    def describe(self, wanted: Sequence[GivenOption]) -> dict[str, PackageMetadata]:
        """Return the metadata by name, building no more than `pip download` would."""
        report, described = self._kept.new_folder() / "report.json", {}
        self._run(wanted, "--dry-run", "--report", str(report))
        for fields in (each["metadata"] for each in json.loads(report.read_bytes())["install"]):
            written = CoreMetadata(
                fields["metadata_version"], fields["name"], fields["version"],
                tuple(fields.get("requires_dist", ())), fields.get("requires_python"),
                tuple(fields.get("provides_extra", ())),
            )  # fmt: skip
            record = dependencies_in(written, written.name)
            described[record.name] = PackageMetadata(written=written, record=record, path=report)
        return described

    def _run(self, wanted: Sequence[GivenOption], *more: str, output: Path | None = None) -> None:
        given = [*(each for each in self._options.given if each.name in FOR_BUILDS), *wanted]
        # What was in a file stays in one: it may have a password, and all users can see arguments.
        lines = [_line(each) for each in given if each.source == "file"]
        arguments = [arg for each in given if each.source == "argument" for arg in each.argv()]
        # With -v, pip shows what a build prints: that is how people watch a compiler.
        is_verbose = self._options.verbosity > 0
        arguments.append("--verbose" if is_verbose else "--quiet")
        with tempfile.TemporaryDirectory(prefix="dpip-") as private:
            requirements = Path(private, "requirements.txt")
            requirements.write_text("\n".join(lines), "utf-8-sig")
            arguments += ["--no-deps", "--ignore-installed", "--no-input"]
            arguments += ["--disable-pip-version-check", "-r", str(requirements), *more]
            # Whatever its settings are, and even if a hook has no effect, pip changes nothing.
            arguments += [
                "--no-user",
                "--target=",
                "--prefix",
                private,
                "--root-user-action=ignore",
            ]
            # The install is under way, with its lock and its workers.
            environ = self._command.session.environ_for_tools(may_fork=False)
            argv = self._kept.pip_argv(self._command, ["install", *arguments], output)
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
                errors = (x.decode(sys.getfilesystemencoding(), "replace") for x in pip.stderr)
                if is_verbose:
                    for text in errors:
                        sys.stderr.write(text)
                else:
                    line.show(0, 0, ", ".join(map(_shown, wanted)))
                    self.warnings += "".join(errors)
        if children.signals:
            raise Stopped(children.signals[0])
        if pip.returncode:
            raise FallbackToPip("a build has failed")


def _line(given: GivenOption) -> str:
    """Return a line of a requirements file. Raises UnsafeLine, also for any variable.

    Those in the user's files have been expanded, and pip would not expand others.
    """
    if given.name:
        option, *value = given.argv()
        return format_line(options=[(option, "".join(value))])
    requirement, marker = split_marker(given.value)
    return format_line(requirement, marker=marker)


def _shown(requirement: GivenOption) -> str:
    """Return the name of a requirement, else its path or its URL without a password."""
    if named := re.match(r"([\w.-]+)(\[.*?\])?\s*@", requirement.value):
        return named[1]
    return without_credentials(requirement.value)
