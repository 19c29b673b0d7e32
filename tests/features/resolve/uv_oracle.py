"""uv is the oracle of how dpip reads a project of uv.

    python -m tests.features.resolve.uv_oracle [--count 200] [--seed 1] [--verbose] [--only-forks]

Each seed gives four indexes and a project or a workspace (`uv_projects.py`). Its settings are in
pyproject.toml, uv.toml, the user's file and variables, in old and new spellings. What must hold is:

- `dpip resolve` gives the versions of `uv pip compile`, from the same indexes, or neither has any.
- pip and uv accept the pylock.toml that it writes.
- After "stored" from `dpip prefetch`, `uv sync` installs the same without the indexes as with them.
  That also holds if its only doubt is what a build may fetch, because these builds fetch nothing.

dpip may also say that it ignores a setting. That excuses only what this setting causes: it is
removed from the project, and then the two tools have to agree.

The first comparison is repeated with `--universal`. But these projects hardly split, so each seed
also gives one that does (`uv_forks.py`): it has markers that conflict, wheels for some platforms,
`environments` and `required-environments`. dpip resolves it with its lines in up to three orders.
Markers are not compared as text: a result means the versions that it installs on each of twelve
computers. Two solvers may both be right, so what must hold is:

- Each result of dpip is valid on each computer, which is checked without a solver. It has no pins
  outside `environments`, and a file of each pin for those and for the required ones.
- If uv has a valid solution, dpip has one in each order. The one excuse is that dpip names a
  missing wheel, and that one of the computers indeed cannot install uv's solution.
- In a simple project, where nothing depends on which package is decided first, dpip's result is the
  same in each order, and it is uv's. If two parts rank alike, uv goes by the order of the lines, so
  its result for another order also counts.

In the other projects, versions that differ from uv's or change with the order are only counted, and
so is a valid solution that uv does not find.
"""

from __future__ import annotations

import argparse
import contextlib
import itertools
import json
import os
import random
import re
import sys
import tempfile
import tomllib
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from subprocess import CompletedProcess

from packaging.markers import Marker
from tests.features.install.sides import Sides
from tests.features.resolve.uv_forks import (
    PYTHONS,
    Versions,
    add_local_versions,
    evaluate,
    random_forking_project,
)
from tests.features.resolve.uv_projects import RELIC, VARIABLES, Setting, publish, random_project
from tests.lib import programs, warm_start
from tests.lib.fixture_index import FixtureIndex
from tests.lib.isolation import isolate
from tests.lib.machine import Machine
from tests.resolver.scenario_index import ScenarioIndex

SAME, STORED = "resolve: the same versions", "prefetch: stored, and uv installs the same offline"
SAME_FORKS = "forks: the same versions on each computer"
Pins = dict[str, tuple[str, str]]
"""The version and the index of each package."""


class Trial:
    """The project of one seed. Its comparisons raise AssertionError for a difference."""

    def __init__(self, seed: int, folder: Path, indexes: list[FixtureIndex], pip: Sides) -> None:
        self.chance = random.Random(seed)
        self.indexes, self.pip, self.uv = indexes, pip, programs.require("uv")
        publish(self.chance, indexes)
        self.project = random_project(self.chance, [each.url for each in indexes[1:]])
        # The first index stands for PyPI: uv takes it if no other place names a default one.
        (folder / "system/uv").mkdir(parents=True)
        (folder / "system/uv/uv.toml").write_text(f'index-url = "{indexes[0].url}"')
        self.machine = Machine.create(
            folder / "user",
            PIP_INDEX_URL=indexes[0].url,
            XDG_CONFIG_HOME=str(folder / "user/.config"),
            XDG_CONFIG_DIRS=str(folder / "system"),
            PATH=os.pathsep.join([str(self.uv.parent), os.defpath]),
            DPIP_TIMEOUTS="all=3600",
            # A project may name such an index, which shows nothing at all.
            DPIP_INDEXES_WITHOUT_LOGIN=",".join(f"{each.url}team" for each in indexes),
            UV_HTTP_RETRIES="0",
        )
        self.top = self.machine.project
        self.machine.project /= self.project.folders[-1]
        self.variables = self.project.write(self.top)
        self.differences: list[str] = []

    @contextlib.contextmanager
    def noting_differences(self) -> Iterator[None]:
        """Add a failed comparison to `differences`, so that it does not hide the later ones."""
        try:
            yield
        except AssertionError as error:
            lines = [f"{key} = {value} in {place}" for place, key, value in self.project.settings]
            where = f"in the folders {self.project.folders}, with:"
            self.differences.append("\n".join([str(error), where, *sorted(lines)]))

    def _uv(self, *argv: str | Path) -> CompletedProcess[str]:
        return self.machine.call(self.uv, *argv, code=None, **self.variables)

    def _dpip(self, *argv: str | Path) -> CompletedProcess[str]:
        done = self.machine.dpip(*argv, code=None, **self.variables)
        assert "Traceback" not in done.stderr, f"dpip crashes: {done.stderr[-800:]}"
        return done

    def compare_resolve(self, *options: str) -> str:
        """Return the outcome, after removing the settings that dpip says it ignores."""
        theirs = self._uv("pip", "compile", "pyproject.toml", "--emit-index-annotation", *options)
        if theirs.returncode and "No solution found" not in theirs.stderr:
            return "resolve: uv refuses the project"
        lock = self.machine.project / "pylock.toml"
        lock.unlink(missing_ok=True)
        ours = self._dpip("resolve", "pyproject.toml", RELIC, "-o", lock.name, *options)
        our_pins = None if ours.returncode else _pins_in_lock(lock)
        their_pins = None if theirs.returncode else _pins_of_uv(theirs.stdout)
        if our_pins:
            with self.noting_differences():
                self._check_lock(lock)
        lock.unlink(missing_ok=True)
        if our_pins == their_pins:
            return SAME if our_pins else "resolve: neither has a solution"
        named = [each for each in self.project.settings if self._is_named(each, ours.stderr)]
        assert named, f"dpip has {our_pins}\nuv has   {their_pins}\n{ours.stderr}{theirs.stderr}"
        if any(each.key == "index" and each.place.endswith("project.toml") for each in named):
            named += [each for each in self.project.settings if each.key == "sources"]
        self.project.settings = [each for each in self.project.settings if each not in named]
        self.variables = self.project.write(self.top)
        outcome = self.compare_resolve(*options).partition(",")[0]
        return f"{outcome}, without the settings that dpip names"

    def _is_named(self, setting: Setting, messages: str) -> bool:
        """Return whether dpip says that it ignores this very setting."""
        key = re.escape(setting.key)
        if setting.place == VARIABLES:
            return bool(re.search(rf"variable {key}\b", messages))
        folder, path = self.machine.project, os.path.normpath(self.top / setting.place)
        file = f"(?:{re.escape(path)}|{re.escape(os.path.relpath(path, folder))})"
        in_project = rf"{file}, line \d+: (?:tool\.uv\.)?{key}(?:[.\[]\S+)? is ignored"
        if setting.key == "override-dependencies":
            in_project += rf"|{file}, line \d+: \w+ still comes from its source"
        return bool(re.search(rf"[ (](?:{key} in {file}|{in_project})", messages))

    def _check_lock(self, lock: Path) -> None:
        arguments = ("install", "--dry-run", "--no-deps", "-r", str(lock))
        done = self.machine.call(
            self.uv, "pip", *arguments, "--no-config", "--python", self.pip.python, code=None
        )
        assert not done.returncode, f"uv refuses the pylock.toml: {done.stderr[-800:]}"
        # pip would build a source archive even here, which takes seconds.
        if all("wheels" in each for each in tomllib.loads(lock.read_text())["packages"]):
            outcome = self.pip.by_pip(*arguments)
            assert not outcome.code, f"pip refuses the pylock.toml: {outcome.output[-800:]}"

    def compare_prefetch(self) -> str:
        """Return the outcome. This stops the indexes."""
        self.variables["UV_PYTHON"] = sys.executable
        # A workspace is never stored without a lock file.
        if self.chance.random() < (0.8 if len(self.project.folders) == 2 else 0.2):
            self._uv("lock")
        version = f"{sys.version_info.major}.{sys.version_info.minor}"
        done = self._dpip("prefetch", "--json", "--python", version, "pyproject.toml")
        if done.returncode and not _doubts_only_builds(done.stdout):
            return "prefetch: not stored"
        online = self._uv("sync", "--dry-run")
        if online.returncode and "No solution found" not in online.stderr:
            return "prefetch: uv refuses the project"
        assert not online.returncode, f"it is stored, but uv has no solution: {online.stderr}"
        for index in self.indexes:
            index.switches.status = 503
        offline = self._dpip("run", "--", "uv", "sync", "--no-cache")
        assert not offline.returncode, f"it is stored, but uv fails offline: {offline.stderr}"
        expected, found = (re.findall(r"\+ (\S+==\S+)", x.stderr) for x in (online, offline))
        assert found == expected, f"it is stored, but uv installs {found}, and not {expected}"
        return STORED


class ForkTrial:
    """The project of one seed that splits. `compare` raises AssertionError for a difference."""

    def __init__(self, seed: int, folder: Path, index: ScenarioIndex) -> None:
        self.chance = random.Random(f"forks {seed}")
        self.project = random_forking_project(self.chance)
        add_local_versions(self.project, random.Random(f"local {seed}"))
        self.uv = programs.require("uv")
        self.machine = Machine.create(folder, DPIP_TIMEOUTS="all=3600", UV_HTTP_RETRIES="0")
        index.serve(self.project.scenario())
        self.options = ("--universal", "--python-version", PYTHONS[0], "--index-url", index.url)
        self.printed: list[str] = []
        """What each run has printed, for the report of a difference."""

    def _resolve(self, lines: list[str], tool: str) -> Versions | None:
        self.machine.write({"pyproject.toml": self.project.text(lines)})
        command = [*self.machine.dpip_command, "resolve"]
        if tool == "uv":
            command = [str(self.uv), "pip", "compile", "--python", sys.executable]
        done = self.machine.call(*command, "pyproject.toml", *self.options, code=None)
        self.printed.append(f"{tool}, for {lines}:\n{done.stdout or done.stderr}")
        if done.returncode:
            assert "no solution found" in done.stderr.lower(), f"{tool} fails for another reason"
            return None
        return evaluate(done.stdout)

    def _other_orders(self) -> list[list[str]]:
        """Return the lines in reverse, and in up to ten more orders."""
        _, *orders, reverse = map(list, itertools.permutations(self.project.dependencies))
        return [reverse, *self.chance.sample(orders, min(10, len(orders)))]

    def compare(self) -> str:
        """Return the outcome."""
        project, orders = self.project, self._other_orders()
        theirs = self._resolve(project.dependencies, "uv")
        is_valid = theirs is not None and not any(project.faults(theirs))
        results = []
        for lines in (project.dependencies, *orders[:2]):
            results.append(ours := self._resolve(lines, "dpip"))
            if ours:
                faults = list(project.faults(ours))
                assert not faults, f"dpip's solution is invalid: {faults[0]}"
            elif theirs and is_valid:
                is_excused = "has no wheel" in self.printed[-1] and project.lacks_files(theirs)
                assert is_excused, "only uv has a solution"
        is_stable = all(each == ours for each in results)
        if is_stable and ours == theirs:
            return SAME_FORKS if ours else "forks: neither has a solution"
        if project.is_simple:
            assert is_stable, "dpip's result depends on the order of the lines"
            is_found = any(self._resolve(lines, "uv") == ours for lines in orders)
            assert is_found, "dpip and uv differ in a simple project"
            return "forks: the versions that uv has for another order"
        if not is_valid:
            return "forks: uv has no valid solution"
        if not all(results):
            return "forks: only uv has a solution, which lacks files"
        return f"forks: other valid versions {'than uv' if is_stable else 'in another order'}"


def _doubts_only_builds(answer: str) -> bool:
    """Return whether a project would be stored if dpip knew that these builds fetch nothing."""
    projects = json.loads(answer or "{}").get("projects", [])
    return bool(projects) and all(
        each["status"] == "unknown" and all("may fetch more" in text for text in each["unknown"])
        for each in projects
    )


def _pins_in_lock(lock: Path) -> Pins:
    packages = [x for x in tomllib.loads(lock.read_text())["packages"] if x["name"] != RELIC]
    return {
        each["name"]: (each["version"], each["index"].rstrip("/"))
        for each in packages
        if _applies(each.get("marker", ""))
    }


def _pins_of_uv(text: str) -> Pins:
    found = re.findall(r"(?m)^(\w+)==(\S+)(?: ; (.*))?\n(?: +#.*\n)*? +# from (\S+)", text)
    return {
        name: (version, index.rstrip("/"))
        for name, version, marker, index in found
        if _applies(marker)
    }


def _applies(marker: str) -> bool:
    """Return whether a pin is for this Python. All that exist get the same of these packages."""
    return not marker or Marker(marker).evaluate()


def try_seed(
    seed: int, folder: Path, pip: Sides, *, universal: bool = False
) -> tuple[list[str], list[str]]:
    """Return the outcomes of the commands that agree with uv, and the differences."""
    with contextlib.ExitStack() as stack:
        indexes = [stack.enter_context(FixtureIndex()) for _ in range(4)]
        trial = Trial(seed, folder, indexes, pip)
        stack.callback(trial.machine.stop_node)
        settings, outcomes = trial.project.settings, []
        with trial.noting_differences():
            outcomes.append(trial.compare_resolve())
        if universal:
            with trial.noting_differences():
                outcomes.append(f"universal {trial.compare_resolve('--universal')}")
        trial.project.settings = settings
        trial.variables = trial.project.write(trial.top)
        with trial.noting_differences():
            outcomes.append(trial.compare_prefetch())
        return outcomes, trial.differences


def try_forks(seed: int, folder: Path) -> tuple[list[str], list[str]]:
    """Return the same as `try_seed`, for the project that splits."""
    with ScenarioIndex() as index:
        trial = ForkTrial(seed, folder / "forks", index)
        try:
            return [trial.compare()], []
        except AssertionError as error:
            return [], ["\n".join([str(error), str(trial.project), *trial.printed])]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--count", type=int, default=200)
    parser.add_argument("--seed", type=int, default=1, help="the first one")
    parser.add_argument("--verbose", action="store_true", help="print the outcomes of each seed")
    parser.add_argument("--only-forks", action="store_true", help="only the projects that split")
    args = parser.parse_args()
    isolate()
    outcomes, differences = Counter[str](), 0
    with tempfile.TemporaryDirectory() as shared, Sides(Path(shared), "pip") as pip:
        warm_start.start()
        for seed in range(args.seed, args.seed + args.count):
            with tempfile.TemporaryDirectory() as folder:
                found, texts = try_forks(seed, Path(folder).resolve())
                if not args.only_forks:
                    more = try_seed(seed, Path(folder).resolve(), pip, universal=True)
                    found, texts = found + more[0], texts + more[1]
            differences += len(texts)
            for text in texts:
                print(f"seed {seed}: {text}\n", flush=True)
            outcomes.update(found)
            if args.verbose:
                print(f"seed {seed}: {'; '.join(found)}", flush=True)
        warm_start.stop()
    print(f"{differences} differences in {args.count} seeds")
    for outcome, count in outcomes.most_common():
        print(f"{count:6}  {outcome}")
    expected = [SAME_FORKS] if args.only_forks else [SAME_FORKS, SAME, f"universal {SAME}", STORED]
    return int(differences > 0 or not all(outcomes[each] for each in expected))


if __name__ == "__main__":
    sys.exit(main())
