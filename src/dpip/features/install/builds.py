"""Builds are pip's: it makes the projects in folders, at URLs and in source archives.

No command of pip hands over an editable wheel. So pip installs each of them, without its
dependencies, into an empty prefix in the staging folder. That also leaves `direct_url.json` to pip.
dpip reads the dependencies there, and in the end moves these files together with all others.

If a build fails, pip gets the whole job, and reports the failure in its own words.
"""

from __future__ import annotations

import json
import shlex
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.client.environment import Children
from dpip.client.target_environment import pip_process
from dpip.features.install.distributions import PackageMetadata, installed_in
from dpip.features.install.fetching import progress
from dpip.features.install.options import FOR_BUILDS, FallbackToPip, GivenOption
from dpip.features.install.signals import Stopped
from dpip.resolver.installing import CoreMetadata, dependencies_in

if TYPE_CHECKING:
    from collections.abc import Sequence

    from dpip.features.install.environment import ExaminedCommand
    from dpip.resolver.search.facts import CandidateFile


def archive_requirement(name: str, file: CandidateFile) -> GivenOption:
    """Return the requirement for exactly one file of an index, which pip checks by its hash."""
    algorithm, digest = (
        ("sha256", file.sha256) if file.sha256 else [*file.other_hashes, ("", "")][0]
    )
    fragment = f"#{algorithm}={digest}" if digest else ""
    # This becomes a line of a requirements file, where the URL must not add options or variables.
    if not file.url.isprintable() or not set(file.url + fragment).isdisjoint(" \\${"):
        raise FallbackToPip(f"{file.filename} has an unusual URL")
    return GivenOption("", f"{name} @ {file.url.partition('#')[0]}{fragment}", "file")


class PipBuilds:
    """Runs pip in the staging `folder`. Its methods raise FallbackToPip, Stopped and OSError."""

    def __init__(self, examined: ExaminedCommand, folder: Path) -> None:
        self._command, self._options, self._python, _ = examined
        self._folder = folder
        self.trees: list[Path] = []
        """The prefixes that pip has installed into."""
        self.warnings = ""
        """What pip has printed, such as that something is deprecated."""

    def install(self, wanted: Sequence[GivenOption]) -> dict[str, PackageMetadata]:
        """Install into a new prefix. Returns the packages by name."""
        assert self._python.layout is not None, "`decision.py` has checked it"
        tree = self._folder / f"built-{len(self.trees)}"
        self.trees.append(tree)
        self._run(wanted, "--no-compile", "--prefix", str(tree))
        built = installed_in([str(tree / self._python.layout[0])])
        if len(built) != len(wanted):
            raise FallbackToPip("a build has not given one ordinary package")
        return built

    def describe(self, wanted: Sequence[GivenOption]) -> dict[str, PackageMetadata]:
        """Return the metadata by name, building no more than `pip download` would."""
        report, described = self._folder / "report.json", {}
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

    def _run(self, wanted: Sequence[GivenOption], *more: str) -> None:
        given = [*(each for each in self._options.given if each.name in FOR_BUILDS), *wanted]
        # What was in a file stays in one: it may have a password, and all users can see arguments.
        lines = [
            shlex.join(each.argv()) if each.name else each.value
            for each in given
            if each.place == "file"
        ]
        arguments = [arg for each in given if each.place == "argument" for arg in each.argv()]
        with tempfile.TemporaryDirectory(dir=self._folder) as private:
            requirements = Path(private, "requirements.txt")
            requirements.write_text("\n".join(lines), "utf-8-sig")
            arguments += ["--no-deps", "--ignore-installed", "--quiet", "--no-input"]
            arguments += ["--disable-pip-version-check", "-r", str(requirements), *more]
            command = self._command
            argv, environ = pip_process([*command.start, "install", *arguments], command.environ)
            with (
                progress(self._options, "building"),
                Children() as children,
                subprocess.Popen(
                    argv, env=environ, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE
                ) as pip,
            ):
                children.add(pip)
                _, output = pip.communicate()
        if children.signals:
            raise Stopped(children.signals[0])
        if pip.returncode:
            raise FallbackToPip("a build has failed")
        self.warnings += output.decode(sys.getfilesystemencoding(), "replace")
