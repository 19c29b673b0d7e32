"""The project's own tool is the oracle: a snapshot that succeeds also installs.

    python -m tests.air_gap.oracle [--count 200] [--seed 1] [--verbose]

Each seed gives an index, a project and a user (`random_cases.py`). The user makes a snapshot or a
wheelhouse, and follows the advice that dpip prints. The real tool then installs the project on the
connected machine, and again behind the gap. Both must get the same packages. Where the tool had to
backtrack, another valid solution will do.

dpip may refuse only what the tool cannot install either, and a warning has to end once its advice
is followed.
"""

from __future__ import annotations

import argparse
import contextlib
import io
import random
import re
import sys
import tempfile
from collections import Counter
from dataclasses import replace
from pathlib import Path

from packaging.requirements import Requirement
from packaging.specifiers import SpecifierSet
from packaging.version import Version
from tests import programs
from tests.air_gap.projects import LOCK
from tests.air_gap.random_cases import RECORDED, old_wheel, random_case, requirements_of
from tests.air_gap.world import Machine, World
from tests.isolation import isolate
from tests.parity.network import PUBLIC, PUBLIC_FILES
from tests.ports import free_port
from tests.timeouts import expiring

Versions = dict[str, str]
"""The packages in an environment, by name."""

INSTALL = {"pip": "pip install -r requirements.txt", "uv": "uv sync", "poetry": "poetry install"}
WITHOUT_GROUPS = {"uv": "uv sync --no-dev", "poetry": "poetry install --only main"}
COMMAND = f"uv pip install {RECORDED}"
MAX_ATTEMPTS = 4
_ADVICE = re.compile(r"`((?:uv|poetry) lock|dpip prefetch (?:--build[^`]*|-- COMMAND|--forget))`")


class Story:
    """One case, from the lock file to the install behind the gap. A fault is an AssertionError."""

    def __init__(self, world: World, seed: int) -> None:
        self.world = world
        self.chance = random.Random(seed)
        self.case, self.index = random_case(self.chance)
        print(self.case)
        world.network.hosts |= dict.fromkeys((PUBLIC, PUBLIC_FILES), self.index)
        self.connected = world.connected("connected")
        self.connected.environ["DPIP_PORT"] = str(free_port())
        # The index changes faster here than a real one.
        self.connected.environ |= expiring(confirmed_page=0)
        self.connected.write(self.case.files())
        self.configure(self.connected)
        self.forbidden: set[tuple[str, str]] = set()
        """The releases that must not cross the gap."""

    def run(self) -> str:
        """Return the verdicts that the user has seen."""
        case = self.case
        self.empty_environment(self.connected)
        if case.is_locked and self.connected.attempt(LOCK[case.tool]).returncode:
            return "the tool cannot lock it"
        self.record_and_change()
        verdicts, output = self.create()
        expected = self.install_connected(INSTALL[case.tool])
        if verdicts[-1] == "refused":
            assert expected is None, f"refused, although the tool installs {expected}"
            return "refused, and the tool fails too"

        closed = self.cross_the_gap()
        if expected is None:
            return f"{verdicts[-1]}, but the tool fails even when connected"
        self.compare(expected, self.install_closed(closed, output), case.dependencies + case.group)
        if case.group:
            expected = self.install_connected(WITHOUT_GROUPS[case.tool])
            assert expected is not None
            found = self.install_closed(closed, output, with_groups=False)
            self.compare(expected, found, case.dependencies)
        if case.recording == "command" and case.change != "release":
            self.compare_command(closed, output)
        assert verdicts[-1] == "complete", "a warning has no advice that ends it"
        return ", then ".join(verdicts)

    # The connected side

    def configure(self, machine: Machine) -> None:
        """Give a machine the setting of pip, in a variable or in a file."""
        setting = self.case.setting
        if not setting:
            return
        (machine.home / "limits.txt").write_text("\n".join(self.case.constraints))
        (machine.home / "build-limits.txt").write_text("saw<2")
        value = {
            "constraint": str(machine.home / "limits.txt"),
            "build-constraint": str(machine.home / "build-limits.txt"),
            "only-binary": ":all:",
            "pre": "true",
            "uploaded-prior-to": "2026-01-04T12:00:00Z",
        }[setting]
        if self.chance.random() < 0.5:
            machine.environ["PIP_" + setting.upper().replace("-", "_")] = value
        else:
            (machine.home / ".config/pip").mkdir(parents=True)
            (machine.home / ".config/pip/pip.conf").write_text(f"[install]\n{setting} = {value}\n")

    def record_and_change(self) -> None:
        if self.case.recording == "command":
            self.connected.run(f"dpip prefetch -- {COMMAND}")
            self.change(RECORDED, "2.0")
        elif self.case.recording == "build":
            self.connected.attempt("dpip prefetch --build")
            if self.case.change and (used := self.install(self.connected, INSTALL[self.case.tool])):
                self.change(*self.chance.choice(sorted(used.items())))

    def change(self, name: str, version: str) -> None:
        """Let something happen to a release that was recorded."""
        archives, archive = self.index.projects[name], self.index.release(name, version)
        assert archive
        match self.case.change:
            case "release":
                archives.append(old_wheel(name, "3.5"))
            case "delete":
                archives.remove(archive)
            case "yank":
                archives[archives.index(archive)] = replace(archive, yanked="broken")
            case "quarantine":
                self.forbidden = {(name, each.version) for each in archives}
                self.index.status[name] = ("quarantined", None)
                archives.clear()
            case "block":
                self.forbidden = {(name, version)}
                self.connected.run(f"dpip block {name}=={version} --why steals")
            case "private":
                self.forbidden = {(name, each.version) for each in archives}
                own = old_wheel(name, "1.1")
                (self.connected.home / own.filename).write_bytes(own.content)
                self.connected.run(f"""
                    dpip rules route set {name} private
                    export UV_PUBLISH_TOKEN=$(dpip private token add me)
                    uv publish --publish-url http://127.0.0.1:$DPIP_PORT/legacy/ ~/{own.filename}
                """)
        self.index.switches.serial = 2000

    def create(self) -> tuple[list[str], str]:
        """Make the snapshot, following all advice; return each verdict, and the last output."""
        command = f"dpip snapshot create --include-private --format {self.case.format} -o ../../out"
        if self.case.names_python:
            command += f" --python {self.case.python}"
        verdicts: list[str] = []
        followed: set[str] = set()
        for _ in range(MAX_ATTEMPTS):
            done = self.connected.attempt(command)
            assert "Traceback" not in done.stdout, "dpip has crashed"
            complaint = re.search(r"(?ms)^(warning|error|dpip: error): .*", done.stdout)
            if complaint is None:
                assert done.returncode == 0, "it has failed without an error"
                return [*verdicts, "complete"], done.stdout
            if done.returncode:
                verdicts.append("refused")
            elif "warning: incomplete" in done.stdout:
                verdicts.append("incomplete")
            else:
                verdicts.append("unknown")
            advice = [each for each in _ADVICE.findall(complaint[0]) if each not in followed]
            if not advice:
                break
            if advice[0].endswith(" lock"):
                followed.clear()  # The project is another one now.
            followed.add(advice[0])
            self.empty_environment(self.connected)
            self.connected.attempt(advice[0].replace("COMMAND", COMMAND))
        return verdicts, done.stdout

    def install_connected(self, command: str) -> Versions | None:
        if self.case.change in {"block", "private"}:
            # Only dpip knows these rules.
            command = f"dpip run -- {command}"
        return self.install(self.connected, command)

    # The closed side

    def cross_the_gap(self) -> Machine:
        closed = self.world.closed("closed")
        if self.case.format == "wheelhouse":
            listing = closed.run("ls ../../out")
        else:
            closed.write(self.connected.files())
            self.configure(closed)
            listing = closed.run("dpip snapshot use --json --include-private ../../out")
        carried = set(re.findall(r"(\w+)-(\d[\w.]*?)(?:-py|\.tar)", listing))
        assert not carried & self.forbidden, f"it carries {carried & self.forbidden}"
        return closed

    def install_closed(
        self, closed: Machine, output: str, *, with_groups: bool = True
    ) -> Versions | None:
        if self.case.format == "car":
            commands = INSTALL if with_groups else WITHOUT_GROUPS
            return self.install(closed, f"dpip run -- {commands[self.case.tool]}")
        name = "requirements.txt" if with_groups else "requirements-production.txt"
        line = re.search(rf"(?m)^python3 -m (pip install .*/{name})$", output)
        assert line, f"no line installs {name}"
        return self.install(closed, line[1])

    def compare_command(self, closed: Machine, output: str) -> None:
        command = f"dpip run -- {COMMAND}"
        if self.case.format == "wheelhouse":
            command = "\n".join([*re.findall("(?m)^# (export .*)", output), COMMAND])
        expected, found = self.install_connected(COMMAND), self.install(closed, command)
        assert found == expected, f"the recorded command gets {found}, and not {expected}"

    # Both sides

    def empty_environment(self, machine: Machine) -> None:
        name = f"python-{self.case.python}"
        python = programs.require(name, f"{name}/bin/python")
        machine.run(
            f"rm -rf .venv ~/.cache/{{pip,uv,pypoetry}}; uv venv -q --no-project -p {python}"
        )

    def install(self, machine: Machine, command: str) -> Versions | None:
        """Return what a command installs, or None if it fails. It leaves no new lock file."""
        self.empty_environment(machine)
        before = machine.files()
        done = machine.attempt(command)
        for name in machine.files().keys() - before.keys():
            (machine.project / name).unlink()
        if done.returncode:
            return None
        folders = machine.project.glob(".venv/lib/*/site-packages/*.dist-info")
        return dict(path.stem.split("-") for path in folders)

    def compare(self, expected: Versions, found: Versions | None, wanted: list[str]) -> None:
        assert found is not None, "the install fails behind the gap"
        if found == expected:
            return
        difference = f"the closed machine gets {found}, and the connected one {expected}"
        assert not any(self.connected.project.glob("*.lock")), difference
        assert self.has_backtracked(expected, found, wanted), difference
        limits = self.limits_in(found, wanted)
        assert limits.keys() == found.keys(), difference
        for name, version in found.items():
            assert limits[name].contains(version, prereleases=True), difference

    def has_backtracked(self, expected: Versions, found: Versions, wanted: list[str]) -> bool:
        """Return whether the tool has given up a usable release for the sake of another package."""
        direct = self.limits_in({}, wanted)
        for name in expected.keys() & found.keys():
            other, archive = Version(found[name]), self.index.release(name, found[name])
            if other <= Version(expected[name]) or archive is None or archive.yanked is not None:
                continue
            if self.case.setting == "only-binary" and not archive.filename.endswith(".whl"):
                continue
            if self.case.setting == "uploaded-prior-to" and archive.upload_time > "2026-01-05":
                continue
            if f"{self.case.python}.1" not in SpecifierSet(archive.requires_python or ""):
                continue
            if direct.get(name, SpecifierSet()).contains(other, prereleases=True):
                return True
        return False

    def limits_in(self, versions: Versions, wanted: list[str]) -> dict[str, SpecifierSet]:
        """Return what the project, and the releases that it leads to, require of each package."""
        limits: dict[str, SpecifierSet] = {}
        waiting = [Requirement(line) for line in wanted]
        for each in waiting:  # grows meanwhile
            limits[each.name] = limits.get(each.name, SpecifierSet()) & each.specifier
            archive = self.index.release(each.name, versions.get(each.name, ""))
            for needed in map(Requirement, requirements_of(archive) if archive else ()):
                marker, extras = needed.marker, ("", *each.extras)
                applies = not marker or any(marker.evaluate({"extra": x}) for x in extras)
                if applies and needed not in waiting:
                    waiting.append(needed)
        if self.case.setting == "constraint":
            for each in map(Requirement, self.case.constraints):
                if each.name in limits:
                    limits[each.name] &= each.specifier
        return limits


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--count", type=int, default=200)
    parser.add_argument("--seed", type=int, default=1, help="the first one")
    parser.add_argument("--verbose", action="store_true", help="print the commands of each fault")
    args = parser.parse_args()
    isolate()
    outcomes = Counter[str]()
    for seed in range(args.seed, args.seed + args.count):
        log, fault = io.StringIO(), ""
        with (
            tempfile.TemporaryDirectory() as folder,
            contextlib.redirect_stdout(log),
            World(Path(folder)) as world,
        ):
            try:
                outcome = Story(world, seed).run()
            except AssertionError as error:
                outcome, fault = "FAULT", str(error)
        outcomes[outcome] += 1
        if fault and args.verbose:
            print(log.getvalue())
        print(f"seed {seed}: {outcome} {fault}", flush=True)
    for outcome, count in outcomes.most_common():
        print(f"{count:6}  {outcome}")
    return int("FAULT" in outcomes)


if __name__ == "__main__":
    sys.exit(main())
