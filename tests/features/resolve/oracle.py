"""pip-compile and pip are the oracles of `dpip resolve`.

    python -m tests.features.resolve.oracle [--count 200] [--seed 1]

Each seed gives the random packages of `install/oracle.py`, some as source archives, on two indexes
and in a folder. It also gives settings of pip, in its file, its variables, the input or the command
line. Both tools lock the input. Then newer releases appear, the input changes, and both
update dpip's lock.

Two solvers may both be right, so their versions are not compared. What must hold is:

- Both find a solution, or neither does.
- If pip-compile keeps all earlier pins, so does dpip. It names each pin that it moves.
- dpip builds and requests nothing that the settings forbid.
- With the same settings, pip installs exactly the output, from allowed files.

docs/reference/pip-compile.md lists the deliberate differences.
The trials avoid some of them, and count the cases that the others explain.
"""

from __future__ import annotations

import argparse
import json
import os
import random
import subprocess
import sys
import tempfile
from collections import Counter
from pathlib import Path

from packaging.version import Version
from tests.features.install.oracle import (
    NAMES,
    SPECIFIERS,
    random_releases,
    random_requirement,
    random_wheel,
)
from tests.features.resolve.resolving import built_sdist, pins_in
from tests.lib import programs
from tests.lib.fixture_index import FixtureIndex
from tests.lib.isolation import isolate
from tests.lib.warm_start import DPIP
from tests.lib.wheels import Archive, wheel

IN_FILES = {"extra-index-url", "find-links", "no-index", "only-binary", "no-binary", "pre"}
"""The settings that may be lines of the input instead."""
EMITTED_BY = {"extra-index-url": "--emit-index-url", "find-links": "--emit-find-links"}
"""The settings that may be on the command line, each with the option that writes it."""
PLUGIN = "gnu"
SOLVED = "both have a solution"


class Trial:
    """The packages, the settings and the input of one seed."""

    def __init__(self, seed: int, folder: Path, main: FixtureIndex, extra: FixtureIndex) -> None:
        self.chance = chance = random.Random(seed)
        self.folder, self.main, self.extra = folder, main, extra
        self.pip_compile = programs.require("pip-compile", "pip-tools/bin/pip-compile")
        self.builds = folder / "builds"
        self.releases = random_releases(chance)
        self.settings = self._random_settings()
        self.files = {name: self._random_files(name) for name in NAMES}
        # No project is on both indexes, where the rule of the first index would differ from pip's.
        self.on_extra, self.in_folder = chance.sample(NAMES, 2), chance.sample(NAMES, 2)
        self.wanted = [
            random_requirement(chance, x, self.releases) for x in chance.sample(NAMES, 2)
        ]
        self.option_lines: list[str] = []
        self.arguments: list[str] = chance.choice([[], ["-i", main.url], ["--generate-hashes"]])
        own = ("PIP_", "DPIP_", "XDG_", "VIRTUAL_ENV", "CONDA_")
        self.environ = {name: text for name, text in os.environ.items() if not name.startswith(own)}
        self.environ |= {
            "HOME": str(folder),
            "PIP_CONFIG_FILE": str(folder / "pip.conf"),
            "PIP_DISABLE_PIP_VERSION_CHECK": "1",
            "DPIP_TIMEOUTS": "all=3600",
        }
        self._configure(uses_command_line=seed % 2 == 0)

    def _random_settings(self) -> dict[str, str]:
        chance = self.chance
        first, second = chance.sample(NAMES, 2)
        (self.folder / "c.txt").write_text(chance.choice(NAMES) + chance.choice(SPECIFIERS))
        possible = [
            (0.3, {"only-binary": chance.choice([":all:", first])}),
            (0.1, {"no-binary": second}),
            (0.1, {"prefer-binary": "yes"}),
            (0.2, chance.choice([{"pre": "yes"}, {"only-final": ":all:"}])),
            (0.2, {"uploaded-prior-to": f"2026-01-0{chance.randint(4, 6)}T00:00:00Z"}),
            (0.15, {"constraint": "c.txt"}),
            (0.3, {"extra-index-url": self.extra.url}),
            (0.15, {"find-links": "links"}),
            (0.1, {"find-links": "links", "no-index": "yes"}),
        ]
        settings: dict[str, str] = {}
        for probability, values in possible:
            if chance.random() < probability:
                settings |= values
        if settings.get("only-binary") == ":all:":
            settings.pop("no-binary", None)  # so that `is_allowed` need not know their order
        return settings

    def _random_files(self, name: str) -> list[Archive]:
        files = []
        for version in self.releases[name]:
            made = random_wheel(self.chance, name, version, self.releases)
            while made.requires_python == "<3.5":
                # dpip only warns of an upper bound, and nothing else could be compared then.
                made = random_wheel(self.chance, name, version, self.releases)
            source = built_sdist(made, self.builds)
            if self.settings.get("no-binary") == name:
                files += [made, source]
            else:
                files += self.chance.choices([[made], [made, source], [source]], [8, 1, 1])[0]
        return files

    def _configure(self, *, uses_command_line: bool) -> None:
        sections = {"global": f"index-url = {self.main.url}\n", "install": ""}
        for key, value in self.settings.items():
            place = self.chance.choice(["global", "install", "variable", "input"])
            if uses_command_line and key in EMITTED_BY:
                self.arguments += [f"--{key}", value, EMITTED_BY[key]]
            elif place in sections:
                sections[place] += f"{key} = {value}\n"
            elif place == "input" and key in IN_FILES:
                self.option_lines.append(f"--{key} {value}".removesuffix(" yes"))
            else:
                self.environ[f"PIP_{key.upper().replace('-', '_')}"] = value
        text = "".join(f"[{name}]\n{lines}" for name, lines in sections.items())
        (self.folder / "pip.conf").write_text(text)

    def publish(self, *, everything: bool) -> None:
        """Fill the indexes and the folder, at first without some of the newest releases."""
        self.main.projects, self.extra.projects = {}, {}
        (self.folder / "links").mkdir(exist_ok=True)
        for name, versions in self.releases.items():
            count = len(versions)
            is_bounded = any(each.startswith(name) and each != name for each in self.wanted)
            if not (everything or is_bounded):
                count = self.chance.randint(1, count)
            files = [each for each in self.files[name] if each.version in versions[:count]]
            self._add(name, files)

    def _add(self, name: str, files: list[Archive]) -> None:
        if self._is_linked(name):
            for each in files:
                (self.folder / "links" / each.filename).write_bytes(each.content)
        elif "extra-index-url" in self.settings and name in self.on_extra:
            self.extra.add(name, *files)
        else:
            self.main.add(name, *files)

    def _is_linked(self, name: str) -> bool:
        if "no-index" in self.settings:
            return True
        return "find-links" in self.settings and name in self.in_folder

    def change_input(self) -> None:
        """Add a package, and perhaps drop one."""
        if self.chance.random() < 0.3:
            self.wanted.pop()
        pinned = pins_in((self.folder / "ours.txt").read_text())
        name = self.chance.choice(NAMES)
        added = random_requirement(self.chance, name, self.releases)
        if pinned and self.chance.random() < 0.4:
            added = self._publish_plugin(self.chance.choice(list(pinned)))
        self.wanted.insert(0, added)

    def _publish_plugin(self, host: str) -> str:
        """Add a project whose releases each need that release of `host`, or a later one.

        Real projects often have this shape, which puts pins to the test. Random ones rarely do.
        """
        versions = self.releases[host]
        self.files[PLUGIN] = [wheel(PLUGIN, x, requires=[f"{host}>={x}"]) for x in versions]
        self._add(PLUGIN, self.files[PLUGIN])
        return PLUGIN

    def is_allowed(self, filename: str) -> bool:
        name = filename.partition("-")[0]
        [file] = [each for each in self.files[name] if each.filename == filename]
        limit = self.settings.get("uploaded-prior-to")
        if limit and file.upload_time >= limit and not self._is_linked(name):
            return False
        if "only-final" in self.settings and Version(file.version).is_prerelease:
            return False
        if filename.endswith(".whl"):
            return self.settings.get("no-binary") != name
        return self.settings.get("only-binary") not in {name, ":all:"}

    def _run(self, *argv: str | Path) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            argv, cwd=self.folder, env=self.environ, capture_output=True, text=True, check=False
        )

    def compare(self) -> str:
        """Lock the input with both tools, and return the outcome. Raises AssertionError."""
        (self.folder / "r.in").write_text("\n".join([*self.option_lines, *self.wanted]))
        our_file, their_file = self.folder / "ours.txt", self.folder / "theirs.txt"
        our_file.touch()
        their_file.write_text(our_file.read_text())
        earlier = pins_in(our_file.read_text())
        ours = self._run_dpip()
        command = (str(self.pip_compile), "r.in", "-o", "theirs.txt", *self.arguments)
        if "constraint" in self.settings:
            command += ("-c", "c.txt")  # Unlike pip and dpip, it ignores this setting.
        theirs = self._run(*command)
        if theirs.returncode and earlier:
            # It may give up if pins have to move, although there is a solution.
            theirs = self._run(*command, "--upgrade")
        our_pins, their_pins = pins_in(our_file.read_text()), pins_in(their_file.read_text())

        if ours.returncode:
            assert "no solution found" in ours.stderr, f"dpip fails: {ours.stderr}"
            if theirs.returncode:
                return "neither has a solution"
            assert self._has_yanked(their_pins), f"only pip-compile has a solution: {ours.stderr}"
            return "deliberate: a dependency cannot pin a yanked version"
        moved = _moved(earlier, our_pins)
        if moved and not theirs.returncode:
            assert _moved(earlier, their_pins), f"only dpip moves a pin: {moved}"
        for name in moved:
            line = f"Updated {name} {earlier[name]} -> {our_pins[name]}"
            assert line in ours.stderr, f"a pin moves in silence: {name}"
            if not any(each.startswith(name) and each != name for each in self.wanted):
                assert f"warning: {name} moves" in ours.stderr, f"no warning for {name}"
        self._check_install(our_pins)
        if not theirs.returncode:
            return SOLVED
        if "RecursionError" in theirs.stderr:
            # Its resolver trips over some cycles. pip has just installed dpip's solution.
            return "pip-compile crashes"
        has_prerelease = any(Version(each).is_prerelease for each in our_pins.values())
        is_last_resort = has_prerelease and "pre" not in self.settings
        assert is_last_resort, f"only dpip has a solution: {our_pins}\n{theirs.stderr[-800:]}"
        return "deliberate: a pre-release is the last resort"

    def _has_yanked(self, pins: dict[str, str]) -> bool:
        files = [each for name in pins for each in self.files[name] if each.version == pins[name]]
        return any(each.yanked is not None for each in files)

    def _run_dpip(self) -> subprocess.CompletedProcess[str]:
        self.main.requests.clear()
        self.extra.requests.clear()
        self.builds.write_text("")
        command = ["resolve", "-r", "r.in", "-o", "ours.txt", *self.arguments]
        done = self._run(*DPIP, *command)
        for filename in self.builds.read_text().split():
            assert self.is_allowed(filename), f"a forbidden file is built: {filename}"
        for seen in (*self.main.requests, *self.extra.requests):
            assert "no-index" not in self.settings, f"an index is asked: {seen.path}"
            if seen.path.startswith("/packages/"):
                filename = seen.path.removeprefix("/packages/").removesuffix(".metadata")
                if done.returncode and seen.path.endswith(".whl.metadata"):
                    continue  # deliberate: hints try out whether lifting a limit would help
                assert self.is_allowed(filename), f"a forbidden file is requested: {filename}"
        return done

    def _check_install(self, pins: dict[str, str]) -> None:
        pip: list[str | Path] = [self.pip_compile.with_name("pip"), "install", "-qr", "ours.txt"]
        if "--generate-hashes" not in self.arguments:
            # pip then also checks that the output meets them.
            pip += self.wanted
            if any(Version(each).is_prerelease for each in pins.values()):
                # pip reads these before the pins, and would fail if all final releases are yanked.
                pip.append("--pre")
        with tempfile.TemporaryDirectory() as target:
            done = self._run(*pip, "--target", target, "--no-compile", "--report", "-")
        assert not done.returncode, f"pip refuses the output: {pins}\n{done.stderr[-800:]}"
        installed = {}
        for each in json.loads(done.stdout)["install"]:
            installed[each["metadata"]["name"]] = each["metadata"]["version"]
            filename = each["download_info"]["url"].rpartition("/")[2]
            assert self.is_allowed(filename), f"pip installs a forbidden file: {filename}"
        assert installed == pins, f"pip installs something else: {installed}, not {pins}"


def _moved(earlier: dict[str, str], pins: dict[str, str]) -> list[str]:
    return [name for name in pins if name in earlier and pins[name] != earlier[name]]


def try_seed(seed: int, folder: Path) -> list[str]:
    """Return the outcomes of both runs. Raises AssertionError for a difference."""
    with FixtureIndex() as main, FixtureIndex() as extra:
        trial = Trial(seed, folder, main, extra)
        trial.publish(everything=False)
        first = trial.compare()
        trial.publish(everything=True)
        trial.change_input()
        return [first, trial.compare()]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--count", type=int, default=200)
    parser.add_argument("--seed", type=int, default=1, help="the first one")
    args = parser.parse_args()
    isolate()
    outcomes, differences = Counter[str](), 0
    for seed in range(args.seed, args.seed + args.count):
        with tempfile.TemporaryDirectory() as folder:
            try:
                outcomes.update(try_seed(seed, Path(folder)))
            except AssertionError as error:
                differences += 1
                print(f"seed {seed}: {error}\n", flush=True)
    print(f"{differences} differences in {args.count} seeds")
    for outcome, count in outcomes.most_common():
        print(f"{count:6}  {outcome}")
    return int(differences > 0 or not outcomes[SOLVED])


if __name__ == "__main__":
    sys.exit(main())
