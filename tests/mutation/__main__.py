"""Plants faults in the safety code, one at a time, and prints those that no test notices.

The tests are collected once, and run once to see which mutants each of them reaches. Then a fork
of this process runs a few of those tests for each mutant. Results are appended to a
journal, so a later run tries only new tests and new mutants. See docs/development/tests.md.

A mutant drops an operand of `and` or `or`, a guard, a call, an item of a list or a condition in
SQL; or it moves a boundary. Only tests of the basic level count, and only those that are not random
and start no other program than git. So code for PostgreSQL, S3 or Windows shows survivors that the
full level may well notice. A test that hangs counts as having noticed.

mutmut and Cosmic Ray were rejected for two reasons. This script drops single operands of a
condition, also in SQL. And it runs a test only if the mutant changes a value in it, which is what
makes tests with a whole node affordable.
"""

from __future__ import annotations

import argparse
import ast
import contextlib
import gc
import importlib
import inspect
import itertools
import json
import os
import pkgutil
import re
import resource
import shutil
import signal
import sys
import time
import zlib
from collections import Counter, defaultdict
from importlib.machinery import ModuleSpec, PathFinder, SourceFileLoader
from typing import TYPE_CHECKING, Any

import pytest
from tests.mutation.mutants import SWITCHES, Mutator, Switches
from tests.mutation.safety_code import FOLDERS, ROOT, functions, subjects

if TYPE_CHECKING:
    from collections.abc import Callable
    from types import ModuleType

JOURNAL = ROOT / "build" / "mutation.jsonl"
SLOWEST_TEST = 6
"""Seconds after which a test is left out."""
MAX_TESTS = 20
BASIC_LEVEL = {"dpip": "not (full or long or alone or laptop or outside)", "koinode": "not full"}
MEMORY_LIMIT = 4 << 30

# Mutated code deletes the wrong files and signals the wrong processes.
SANDBOX = (
    "bwrap --ro-bind / / --dev /dev --proc /proc --tmpfs /tmp --tmpfs /run --setenv TMPDIR /tmp "
    "--setenv HYPOTHESIS_STORAGE_DIRECTORY /tmp/hypothesis "
    "--unshare-pid --unshare-net --die-with-parent"
)

switches = Switches()


class Importer:
    """Imports the listed modules with their mutants."""

    def __init__(self) -> None:
        self.mutants: dict[str, dict[str, int]] = defaultdict(dict)
        """The line of each mutant, by subject."""
        self._trees: dict[str, ast.Module] = {}
        for title, subject in subjects().items():
            for module, names in subject.modules().items():
                path = subject.source / module
                tree = self._trees.setdefault(str(path), ast.parse(path.read_bytes()))
                mutator = Mutator(module, tree)
                for name, function in functions(tree, names):
                    self.mutants[title] |= mutator.mutate(name, function)

    def find_spec(self, name: str, path: Any, target: object = None) -> ModuleSpec | None:
        """Take over the import of a listed module."""
        spec = PathFinder.find_spec(name, path)
        if spec is None or spec.origin not in self._trees:
            return None
        tree = ast.fix_missing_locations(self._trees.pop(spec.origin))

        class Loader(SourceFileLoader):
            def exec_module(self, module: ModuleType) -> None:
                setattr(module, SWITCHES, switches)
                exec(compile(tree, self.path, "exec", dont_inherit=True), vars(module))

        spec.loader = Loader(name, spec.origin)
        return spec


class Journal:
    """What all runs have found. Its open file is all that the sandbox can write to."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        self._position = 0
        self.seconds: dict[str, float] = {}
        self.reaching: dict[str, set[str]] = defaultdict(set)
        self.tried: dict[str, set[str]] = defaultdict(set)
        self.killed: set[str] = set()
        self.read()

    def write(self, **entry: object) -> None:
        """Append the result of a test, or of a mutant."""
        os.write(self._descriptor, json.dumps(entry).encode() + b"\n")

    def read(self) -> None:
        """Take in what has been appended."""
        with JOURNAL.open("rb") as file:
            file.seek(self._position)
            for entry in map(json.loads, file):
                if "test" in entry:
                    self.seconds[entry["test"]] = entry["seconds"]
                    for mutant in entry["reached"]:
                        self.reaching[mutant].add(entry["test"])
                elif entry["killed"]:
                    self.killed.add(entry["mutant"])
                else:
                    self.tried[entry["mutant"]].update(entry["tests"])
            self._position = file.tell()

    def relevance(self) -> dict[tuple[str, str], float]:
        """Rate each test for each module: high if it reaches mutants that few others do."""
        ratings: dict[tuple[str, str], float] = defaultdict(float)
        for mutant, tests in self.reaching.items():
            module = mutant.split()[0]
            for test in tests:
                ratings[test, module] += 1 / len(tests)
        return ratings


def _skip_at_a_process(event: str, arguments: tuple[Any, ...]) -> None:
    if event == "subprocess.Popen" and not str(arguments[0]).endswith("git"):
        pytest.skip("another process would not have the mutant")


def _in_fork(function: Callable[..., None], *arguments: object) -> int:
    """Call a function in a copy of this process, and return its exit code."""
    gc.freeze()  # A collection in the fork would copy all memory.
    if child := os.fork():
        return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    try:
        resource.setrlimit(resource.RLIMIT_DATA, (MEMORY_LIMIT, MEMORY_LIMIT))
        sys.addaudithook(_skip_at_a_process)
        function(*arguments)
    finally:
        os._exit(0)


class Runner:
    """A plugin that takes the place of pytest's loop over the tests."""

    def __init__(self, mutants: list[str], journal: Journal, budget: float) -> None:
        self._mutants = mutants
        self._journal = journal
        self._budget = budget
        self._tests: dict[str, pytest.Function] = {}
        self._relevance: dict[tuple[str, str], float] = {}
        self._passed = True

    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        """Record the new tests, and try the mutants that are still alive."""
        for module in pkgutil.walk_packages([str(ROOT / "src" / "dpip")], "dpip."):
            # Otherwise each fork would import them. Some are for another system.
            with contextlib.suppress(ImportError, AssertionError, AttributeError):
                importlib.import_module(module.name)
        for item in session.items:
            # What a random test notices today, it may miss tomorrow.
            if isinstance(item, pytest.Function) and not hasattr(item.function, "hypothesis"):
                version = zlib.crc32(inspect.unwrap(item.function).__code__.co_code)
                self._tests[f"{item.nodeid} {version:x}"] = item
        for _, group in itertools.groupby(self._tests, lambda test: self._tests[test].path):
            tests = list(group)
            while new := [test for test in tests if test not in self._journal.seconds]:
                _in_fork(self._record, new)
                self._journal.read()
        self._relevance = self._journal.relevance()
        for mutant in self._mutants:
            if mutant not in self._journal.killed and (tests := self._tests_for(mutant)):
                code = _in_fork(self._try, mutant, tests)
                self._journal.write(mutant=mutant, tests=tests, killed=code != 0, exit_code=code)
        self._journal.read()
        return True

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_makereport(self, call: pytest.CallInfo[None]) -> None:
        """End the fork of a mutant at the first failure."""
        if call.excinfo is not None:
            self._passed = False
            if switches.active and not call.excinfo.errisinstance(pytest.skip.Exception):
                os._exit(1)

    def _tests_for(self, mutant: str) -> list[str]:
        """Choose among the tests that reach a mutant: quick, relevant and varied ones."""
        seconds = self._journal.seconds
        untried = self._journal.reaching[mutant] - self._journal.tried[mutant]
        cases: Counter[object] = Counter()
        cost = {}
        for test in sorted(untried & self._tests.keys(), key=seconds.__getitem__):
            function = self._tests[test].function
            cases[function] += 1
            cost[test] = (
                seconds[test] * cases[function] / self._relevance[test, mutant.split(maxsplit=1)[0]]
            )
        chosen: list[str] = []
        left = self._budget
        for test in sorted(cost, key=cost.__getitem__):
            if seconds[test] <= left and len(chosen) < MAX_TESTS:
                chosen.append(test)
                left -= seconds[test]
        return chosen

    def _run(self, test: str, following: str) -> None:
        item = self._tests[test]
        item.ihook.pytest_runtest_protocol(item=item, nextitem=self._tests.get(following))

    def _record(self, tests: list[str]) -> None:
        for test, following in itertools.pairwise([*tests, ""]):
            # This entry stands if the test fails, or if the alarm ends the fork.
            self._journal.write(test=test, seconds=SLOWEST_TEST, reached=[])
            signal.alarm(SLOWEST_TEST)
            switches.reached.clear()
            self._passed = True
            start = time.monotonic()
            self._run(test, following)
            if self._passed:
                seconds = time.monotonic() - start
                self._journal.write(test=test, seconds=seconds, reached=list(switches.reached))

    def _try(self, mutant: str, tests: list[str]) -> None:
        switches.active = mutant
        for test, following in itertools.pairwise([*tests, ""]):
            # A test that hangs has noticed the mutant too.
            signal.alarm(round(2 + 3 * self._journal.seconds[test]))
            self._run(test, following)


def _restart_in_sandbox() -> None:
    if shutil.which("bwrap") is None:
        raise SystemExit("error: mutated code needs a sandbox; install bubblewrap")
    JOURNAL.parent.mkdir(exist_ok=True)
    descriptor = os.open(JOURNAL, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o644)
    os.set_inheritable(descriptor, True)
    sandbox = [*SANDBOX.split(), "--ro-bind", str(ROOT), str(ROOT)]
    os.execvp("bwrap", [*sandbox, *sys.orig_argv, f"--journal={descriptor}"])


def _report(title: str, mutants: dict[str, int], journal: Journal) -> None:
    print(f"\n{title}: {len(mutants.keys() & journal.killed)} of {len(mutants)} mutants killed")
    for mutant, line in mutants.items():
        if mutant not in journal.killed:
            module, change = mutant.split(" ", 1)
            reaching, tried = len(journal.reaching[mutant]), len(journal.tried[mutant])
            print(f"{module}:{line} {change} [{tried} of {reaching} tests]")


def main() -> int:
    """Run the command, and return its exit code."""
    listed = subjects()
    parser = argparse.ArgumentParser(prog="python -m tests.mutation", description=__doc__)
    of_dpip = [title for title in listed if listed[title].package == "dpip"]
    parser.add_argument("--subject", nargs="+", choices=listed, default=of_dpip)
    parser.add_argument("--match", type=re.compile, default="", help="a pattern for the mutants")
    parser.add_argument("--tests", nargs="+", help="run these instead of the nearest tests")
    parser.add_argument("--seconds", type=float, default=1, help="of tests for each mutant")
    parser.add_argument("--journal", type=int, help=argparse.SUPPRESS)
    options = parser.parse_args()
    package, *others = {listed[title].package for title in options.subject}
    if others:
        parser.error("the tests of koinode and of dpip cannot run together")
    if options.journal is None:
        _restart_in_sandbox()
    # koinode has a package named `tests` too.
    os.chdir(FOLDERS[package])
    sys.path[0] = str(FOLDERS[package])
    del sys.modules["tests"]

    importer = Importer()
    sys.meta_path.insert(0, importer)
    chosen = {}
    nearest = set()
    for title in options.subject:
        lines = importer.mutants[title]
        chosen[title] = {mutant: lines[mutant] for mutant in lines if options.match.search(mutant)}
        nearest |= {f"tests/{path}" for path in listed[title].tests}

    journal = Journal(options.journal)
    runner = Runner(list(itertools.chain(*chosen.values())), journal, options.seconds)
    arguments = ["-qq", "--tb=no", "--timeout=0", "--basetemp=/tmp/tests"]
    arguments += ["-p", "no:cacheprovider", "-p", "no:randomly", "-p", "no:hypothesispytest"]
    arguments += ["-m", BASIC_LEVEL[package]]
    code = pytest.main([*arguments, *(options.tests or sorted(nearest))], plugins=[runner])
    if code not in {pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED}:
        return code  # The tests have not run, so every mutant would seem to survive.
    for title, mutants in chosen.items():
        _report(title, mutants, journal)
    return code


if __name__ == "__main__":
    sys.exit(main())
