"""The project's own tool is the oracle: a snapshot that succeeds also installs.

    python -m tests.air_gap.oracle [--count 200] [--seed 1] [--verbose]

Each seed gives an index, a project and a user (`random_cases.py`). The user makes a snapshot or a
wheelhouse, and follows the advice that dpip prints. The real tool then installs the project on the
connected machine, and again behind the gap. Both must get the same packages. Where the tool had to
backtrack, another valid solution will do.

dpip may refuse only what the tool cannot install either, and a warning has to end once its advice
is followed. If the result is `stored` and the tool cannot install it, that is a fault too.

Some users have an old pip, which treats pre-releases differently. Others run `dpip prefetch` on an
index without metadata files, lose the network, and let uv lock again.
"""

from __future__ import annotations

import argparse
import contextlib
import io
import random
import re
import subprocess
import sys
import tempfile
import time
from collections import Counter
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from packaging.requirements import Requirement
from packaging.specifiers import SpecifierSet
from packaging.version import Version
from tests.air_gap.projects import LOCK
from tests.air_gap.random_cases import (
    ADDED,
    CUTOFF,
    OUTSIDER,
    RECORDED,
    REPOSITORY,
    SECOND_FILE,
    host_with_links,
    old_wheel,
    outsider,
    random_case,
    requirements_of,
    source_tree,
)
from tests.air_gap.world import AirGap, AirGapMachine
from tests.lib import programs
from tests.lib.isolation import isolate
from tests.lib.network import COMPANY, PUBLIC, PUBLIC_FILES
from tests.lib.ports import free_port
from tests.lib.timeouts import expiring
from tests.lib.wheels import Archive

Versions = dict[str, str]
"""The packages in an environment, by name."""

INSTALL = {
    "pip": "pip install -r requirements.txt",
    "uv": "uv sync",
    "poetry": "poetry install",
    "setup.py": "pip install .[dev]",
}
WITHOUT_GROUPS = {
    "uv": "uv sync --no-dev",
    "poetry": "poetry install --only main",
    "setup.py": "pip install .",
}
COMMAND = f"uv pip install {RECORDED}"
MAX_ATTEMPTS = 5
CRASH = "pip crashes by itself, as it may after backtracking in a cycle"
KEPT_COPY = "dpip has said that it uses its copy of a deleted file"
_COMPLAINT = re.compile(r"(?ms)^(warning:|(dpip: )?error:|note: \S+ gets no requirements) .*")
_ADVICE = re.compile(
    r"`((?:uv|poetry) lock|dpip prefetch (?:--build[^`]*|-- COMMAND|--forget[^`]*))`"
)
_VERDICTS = {
    "refused": "error: nothing was written",
    "missing": "warning: packages are missing",
    "unknown": "warning: (unknown until built|an install may need more)",
    "stored": r"(\d+) projects?: \2 stored$",
}
"""How a line with each verdict begins, the worst first."""


class Install(NamedTuple):
    """One way to install a part of the project."""

    command: str
    wanted: list[str]
    title: str
    """A pattern for what a wheelhouse calls its requirements file."""


def verdict_in(output: str, exit_code: int) -> str:
    """Return the verdict that `dpip snapshot create` has printed."""
    assert "Traceback" not in output, "dpip has crashed"
    said = [
        name for name, start in _VERDICTS.items() if re.search(f"(?m)^(dpip: )?{start}", output)
    ]
    assert said, "it has printed no verdict"
    has_failed = said[0] in {"refused", "missing"}
    assert has_failed == bool(exit_code), f"{said[0]}, with exit code {exit_code}"
    if said[0] != "refused":
        assert re.match(r"\d+ project", output.splitlines()[-1]), "the last line has no results"
    if "stored" in said:
        assert "warning:" not in output, "it is stored, but has a warning"
    return said[0]


class Story:
    """One case, from the lock file to the install behind the gap. A fault is an AssertionError."""

    def __init__(self, world: AirGap, seed: int) -> None:
        self.world = world
        self.chance = random.Random(seed)
        self.case, self.index = random_case(self.chance)
        print(repr(self.case))
        world.network.hosts |= dict.fromkeys((PUBLIC, PUBLIC_FILES), self.index)
        world.network.hosts[COMPANY] = host_with_links
        if self.case.has_old_pip:
            world.use_pip("old-pip")
        self.outsider = outsider()
        if self.case.source == "git":
            self.commit()
        self.connected = world.connected("connected")
        self.connected.environ["DPIP_PORT"] = str(free_port())
        # The index changes faster here than a real one.
        self.connected.environ |= expiring(confirmed_page=0)
        self.connected.write(self.case.files())
        self.configure(self.connected)
        self.forbidden: set[tuple[str, str]] = set()
        """The releases that must not cross the gap."""
        self.deleted: dict[tuple[str, str], Archive] = {}
        self.remarks: set[str] = set()
        """Each reason for which something else than equal installs was accepted."""

    def run(self) -> list[str]:
        """Return the verdicts that the user has seen, in their order."""
        self.empty_environment(self.connected)
        if self.case.is_locked:
            self.connected.run(LOCK[self.case.tool])
        self.record_and_change()
        self.edit()
        verdicts, output = self.create()
        installs = self.installs()
        for name, version in self.deleted:
            if re.search(rf"{name} {version}(: | was yanked \()deleted from its index", output):
                self.remarks.add(KEPT_COPY)
        expected = [self.install_connected(each.command) for each in installs]
        if None in expected and CRASH not in self.remarks:
            assert self.case.change, "the tool fails, although the case has a solution"
        if verdicts[-1] != "stored":
            assert None in expected, f"it stays {verdicts[-1]}, although the tool installs it"
            self.remarks.add("the tool fails too")
            if verdicts[-1] != "refused":
                self.cross_the_gap()
            return verdicts

        closed = self.cross_the_gap()
        for install, versions in zip(installs, expected, strict=True):
            self.compare(install, versions, self.install_closed(closed, output, install))
        # A recording does not follow new releases.
        if self.case.recording == "command" and self.case.change != "release":
            self.compare_command(closed, output)
        if self.case.locks_again:
            self.lock_again_offline()
        return verdicts

    def installs(self) -> list[Install]:
        case, main = self.case, r"(?:requirements\.txt|setup\.py|pyproject\.toml|\w+\.lock)"
        installs = [Install(INSTALL[case.tool], case.dependencies + case.group, main)]
        if case.group:
            title = f"{main} without extras and groups"
            installs.append(Install(WITHOUT_GROUPS[case.tool], case.dependencies, title))
        if case.second_file:
            installs.append(Install(f"pip install -r {SECOND_FILE}", case.second_file, SECOND_FILE))
        return installs

    # The connected side

    def commit(self, *more: str) -> None:
        files = source_tree(outsider(*more), asked=["glue"], saws=("1.0", "2.0"))
        self.world.forge.commit(REPOSITORY, files)

    def edit(self) -> None:
        if self.case.edit == "project":
            self.case = replace(self.case, dependencies=[*self.case.dependencies, ADDED])
            self.connected.write(self.case.files())
        elif self.case.edit == "branch":
            self.outsider = outsider(ADDED)
            self.commit(ADDED)

    def configure(self, machine: AirGapMachine) -> None:
        """Give a machine the setting of pip, in a variable or in a file."""
        # Compiling setuptools would take most of the time of a build.
        machine.environ["PIP_COMPILE"] = "0"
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
            "uploaded-prior-to": CUTOFF,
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
            if self.case.change:
                used = self.install(self.connected, INSTALL[self.case.tool])
                assert used, "the tool fails, although the case has a solution"
                used.pop(OUTSIDER, None)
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
                self.deleted[name, version] = archive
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
            verdicts.append(verdict_in(done.stdout, done.returncode))
            complaint = _COMPLAINT.search(done.stdout)
            if complaint is None:
                break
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
        if self.case.change in {"block", "private"} or KEPT_COPY in self.remarks:
            # Only dpip knows these rules, or has that file.
            command = f"dpip run -- {command}"
        return self.install(self.connected, command)

    def lock_again_offline(self) -> None:
        """Check that `stored` is enough when a new version of the project makes uv lock again."""
        machine = self.connected
        done = machine.attempt("dpip prefetch")
        assert not done.returncode, "it is stored for a snapshot, but not for prefetch"
        if "shows its dependencies only in a build" in done.stdout:
            self.remarks.add("a note says that locking needs a build, which was then recorded")
            machine.run("dpip prefetch -- uv lock --refresh")
        before = machine.files()["uv.lock"]
        with machine.disconnected():
            done = machine.attempt("dpip run -- uv version --no-sync 2")
        assert not done.returncode, "uv cannot lock again offline"
        expected = before.replace('name = "room"\nversion = "1"', 'name = "room"\nversion = "2"')
        assert machine.files()["uv.lock"] == expected, "offline, uv has locked something else"

    # The closed side

    def cross_the_gap(self) -> AirGapMachine:
        closed = self.world.closed("closed")
        if self.case.format == "wheelhouse":
            listing = closed.run("ls ../../out")
        else:
            closed.write(self.connected.files())
            self.configure(closed)
            listing = closed.run("dpip snapshot use --json --include-private ../../out")
        carried = set(re.findall(r"(\w+)-(\d[\w.]*?)(?:-py|\.tar)", listing))
        assert carried, "no file of the snapshot is listed"
        assert not carried & self.forbidden, f"it carries {carried & self.forbidden}"
        return closed

    def install_closed(
        self, closed: AirGapMachine, output: str, install: Install
    ) -> Versions | None:
        if self.case.format == "car":
            return self.install(closed, f"dpip run -- {install.command}")
        line = re.search(rf"(?m)^# {install.title}, Python .*\npython3 -m (pip install .*)", output)
        assert line, f"no line takes the place of `{install.command}`"
        return self.install(closed, line[1])

    def compare_command(self, closed: AirGapMachine, output: str) -> None:
        command = f"dpip run -- {COMMAND}"
        if self.case.format == "wheelhouse":
            command = "\n".join([*re.findall("(?m)^# (export .*)", output), COMMAND])
        expected, found = self.install_connected(COMMAND), self.install(closed, command)
        is_gone = self.case.change == "quarantine"
        assert (expected is None) == is_gone, f"the recorded command gets {expected} when connected"
        assert found == expected, f"the recorded command gets {found}, and not {expected}"

    # Both sides

    def empty_environment(self, machine: AirGapMachine) -> None:
        name = f"python-{self.case.python}"
        python = programs.require(name, f"{name}/bin/python")
        machine.run(f"""
            rm -rf .venv build *.egg-info ~/.cache/{{pip,uv,pypoetry}}
            uv venv -q --no-project -p {python}
        """)

    def install(self, machine: AirGapMachine, command: str) -> Versions | None:
        """Return what a command installs, or None if it fails. It leaves no new lock file."""
        self.empty_environment(machine)
        before = machine.files()
        done = machine.attempt(command)
        for name in machine.files().keys() - before.keys():
            (machine.project / name).unlink()
        if "RecursionError" in done.stdout and machine is self.connected:
            self.remarks.add(CRASH)
        if done.returncode:
            return None
        folders = machine.project.glob(".venv/lib/*/site-packages/*.dist-info")
        versions = dict(path.stem.split("-") for path in folders)
        # A wheelhouse does not have the project itself.
        versions.pop("room", None)
        assert versions, f"`{command}` has installed nothing"
        return versions

    def compare(self, install: Install, expected: Versions | None, found: Versions | None) -> None:
        assert found is not None, f"`{install.command}` fails behind the gap"
        if found == expected:
            return
        difference = f"the closed machine gets {found}, and the connected one {expected}"
        is_locked = any(self.connected.project.glob("*.lock")) and install.title != SECOND_FILE
        assert expected is not None, difference
        assert not is_locked, difference
        assert self.has_backtracked(expected, found, install.wanted), difference
        assert self.is_solution(found, install.wanted, expected), difference
        self.remarks.add("another solution, since the tool has backtracked")

    def has_backtracked(self, expected: Versions, found: Versions, wanted: list[str]) -> bool:
        """Return whether the tool has given up a usable release for the sake of another package."""
        for name in expected.keys() & found.keys():
            if Version(found[name]) <= Version(expected[name]):
                continue
            if self.is_limited_by_rejected(name, expected, found[name]):
                return True
            # If the newer release fits among the tool's own choices, it had another reason.
            swapped = found | expected | {name: found[name]}
            for other, limit in self.limits_in(swapped, wanted).items():
                if other in swapped and not limit.contains(swapped[other], prereleases=True):
                    return True
        return False

    def is_limited_by_rejected(self, name: str, taken: Versions, skipped: str) -> bool:
        """Return whether a release that the tool has given up rules out the version `skipped`.

        pip gives up fox 3 if that requires `fox<2`, but keeps that limit, and never tries fox 2.
        It also keeps the cat 1 that it has chosen for an ant that it gives up afterwards.
        """
        for project in taken.keys() & self.index.projects.keys():
            newer_than = Version(skipped if project == name else taken[project])
            for archive in filter(self.case.allows, self.index.projects[project]):
                if Version(archive.version) <= newer_than:
                    continue
                for each in map(Requirement, requirements_of(archive)):
                    limit = each.specifier
                    if each.name == name and taken[name] in limit and skipped not in limit:
                        return True
        return False

    def is_solution(self, found: Versions, wanted: list[str], of_tool: Versions) -> bool:
        """Return whether releases meet all requirements, and the tool could have chosen each."""
        limits = self.limits_in(found, wanted)
        if limits.keys() != found.keys():
            return False
        for name, version in found.items():
            if not limits[name].contains(version, prereleases=True):
                return False
            if of_tool.get(name) != version and not self.may_choose(name, version, limits[name]):
                return False
        return True

    def may_choose(self, name: str, version: str, limit: SpecifierSet) -> bool:
        usable = [each.version for each in self.index.projects[name] if self.case.allows(each)]
        if self.case.setting == "pre":
            return version in usable
        # This has pre-releases only if the limit names one, or nothing else meets it (PEP 440).
        return version in limit.filter(usable)

    def release(self, name: str, version: str) -> Archive | None:
        if name == OUTSIDER:
            return self.outsider
        return self.deleted.get((name, version)) or self.index.release(name, version)

    def limits_in(self, versions: Versions, wanted: list[str]) -> dict[str, SpecifierSet]:
        """Return what the project, and the releases that it leads to, require of each package."""
        limits: dict[str, SpecifierSet] = {}
        waiting = [Requirement(line) for line in wanted]
        for each in waiting:  # grows meanwhile
            limits[each.name] = limits.get(each.name, SpecifierSet()) & each.specifier
            archive = self.release(each.name, versions.get(each.name, ""))
            for needed in map(Requirement, requirements_of(archive) if archive else ()):
                marker, extras = needed.marker, ("", *each.extras)
                applies = not marker or any(marker.evaluate({"extra": x}) for x in extras)
                if applies and needed not in waiting:
                    waiting.append(needed)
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
    first, last, remarks = Counter[str](), Counter[str](), Counter[str]()
    for seed in range(args.seed, args.seed + args.count):
        log, began = io.StringIO(), time.monotonic()
        with (
            tempfile.TemporaryDirectory() as folder,
            contextlib.redirect_stdout(log),
            AirGap(Path(folder)) as world,
        ):
            story = Story(world, seed)
            try:
                verdicts = story.run()
                details = sorted(story.remarks)
            except (AssertionError, subprocess.TimeoutExpired) as error:
                verdicts, details = ["FAULT"], [" ".join(str(error).split())]
        first[verdicts[0]] += 1
        last[verdicts[-1]] += 1
        remarks.update(story.remarks)
        if "FAULT" in verdicts and args.verbose:
            print(log.getvalue())
        outcome = "; ".join([", then ".join(verdicts), *details])
        seconds = time.monotonic() - began
        print(f"seed {seed} ({story.case}; {seconds:.0f} s): {outcome}", flush=True)

    print("\nverdict     at first  after its advice")
    for verdict in (*reversed(_VERDICTS), "FAULT"):
        print(f"{verdict:10}{first[verdict]:10}{last[verdict]:18}")
    for remark, count in remarks.most_common():
        print(f"{count} of them: {remark}")
    return int("FAULT" in last)


if __name__ == "__main__":
    sys.exit(main())
