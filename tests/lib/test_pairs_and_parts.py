"""Thinning out a table loses no pair of values, and splitting a run loses no test."""

from __future__ import annotations

import itertools
import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
from tests.lib import pairs, parts
from tests.lib.programs import ROOT, require
from tests.lib.systems import not_on_windows

ROWS = [row for row in itertools.product("abcd", "efg", "hij", "kl") if row[:2] != ("a", "e")]
TABLE = f"""
import pytest

@pytest.mark.pairwise
@pytest.mark.parametrize("tool, index, login, state", {ROWS})
def test_table(tool, index, login, state): ...

@pytest.mark.parametrize("tool, index, login, state", {ROWS[:9]})
def test_unmarked(tool, index, login, state): ...
"""


def pairs_of(row: tuple[str, ...]) -> set[pairs.Pair]:
    return pairs.pairs_in(dict(zip(("tool", "index", "login", "state"), row, strict=True)))


def passed_tests(folder: Path, *options: str) -> list[str]:
    (folder / "pytest.ini").write_text("[pytest]\nmarkers = pairwise\n")
    plugins = ["tests.lib.costs", "tests.lib.pairs", "tests.lib.parts", "xdist", "randomly"]
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-rp", *(f"-p{name}" for name in plugins), *options],
        cwd=folder,
        env={
            **os.environ,
            "PYTHONPATH": str(ROOT),
            "PYTEST_ADDOPTS": f"--color=no --basetemp={folder / 'temporary'}",
            "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1",
        },
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return sorted(re.findall(r"(?m)^PASSED (\S+)", done.stdout))


def test_the_chosen_rows_are_few_and_have_all_pairs() -> None:
    chosen = pairs.choose(ROWS, pairs_of)
    assert set(chosen) <= set(ROWS)
    assert len(chosen) < len(ROWS) / 4
    assert set().union(*map(pairs_of, chosen)) == set().union(*map(pairs_of, ROWS))


@pytest.mark.process
def test_the_seed_alone_decides_which_rows_of_a_marked_table_run(tmp_path: Path) -> None:
    (tmp_path / "test_large.py").write_text(TABLE)
    assert len(passed_tests(tmp_path)) == len(ROWS) + 9

    passed = passed_tests(tmp_path, "--pairs", "--randomly-seed=1")
    assert passed == passed_tests(tmp_path, "--pairs", "--randomly-seed=1", "-n2")
    assert passed != passed_tests(tmp_path, "--pairs", "--randomly-seed=2")
    assert sum("test_unmarked" in test for test in passed) == 9
    rows = [tuple(name.split("-")) for name in re.findall(r"table\[(.*?)]", " ".join(passed))]
    assert len(rows) < len(ROWS) / 3
    assert set().union(*map(pairs_of, rows)) == set().union(*map(pairs_of, ROWS))


def test_parts_are_balanced_by_seconds_and_a_new_file_by_its_cases() -> None:
    cases = {"slow.py": 1, "many.py": 900, "middle.py": 2, "new.py": 100 // parts.DEFAULT_SECONDS}
    recorded = {"slow.py": 200, "many.py": 40, "middle.py": 60, "deleted.py": 500}
    assert parts.split(cases, recorded, 2) == [{"slow.py"}, {"new.py", "middle.py", "many.py"}]


@pytest.mark.process
def test_each_test_is_in_exactly_one_part_even_if_the_seeds_differ(tmp_path: Path) -> None:
    (tmp_path / "test_large.py").write_text(TABLE)
    for count in range(1, 6):
        tests = "".join(f"def test_{number}(): ...\n" for number in range(count * 6))
        (tmp_path / f"test_{count}.py").write_text(tests)
    in_parts = []
    for number in (1, 2, 3):
        in_parts += passed_tests(
            tmp_path, "--pairs", f"--part={number}/3", f"--randomly-seed={number}"
        )
    assert sorted(in_parts) == passed_tests(tmp_path, "--pairs", "--randomly-seed=1")


@pytest.mark.process
def test_a_run_with_workers_records_the_cost_of_each_test_once(tmp_path: Path) -> None:
    (tmp_path / "test_small.py").write_text("def test_first(): ...\ndef test_second(): ...")
    passed = passed_tests(tmp_path, "-n2", "--costs=costs.jsonl")
    lines = (tmp_path / "costs.jsonl").read_text().splitlines()
    assert [json.loads(line)["test"] for line in lines] == passed


def test_the_table_takes_the_latest_cost_of_each_file_that_exists(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    for name in ("measured.py", "not_run.py"):
        Path(name).touch()
    table = Path("table.json")
    table.write_text(json.dumps({"measured.py": 1, "not_run.py": 2, "deleted.py": 3}))
    runs = {Path("newer.jsonl"): (2000, 10.4), Path("older.jsonl"): (1000, 70)}
    for run, (modified, seconds) in runs.items():
        costs = ({"test": f"measured.py::test[{case}]", "seconds": seconds} for case in "ab")
        run.write_text("\n".join(map(json.dumps, costs)))
        os.utime(run, (modified, modified))
    parts.record(runs, table)
    assert json.loads(table.read_bytes()) == {"measured.py": 21, "not_run.py": 2}


@not_on_windows("the Makefile is for Unix")
@pytest.mark.process
def test_the_steps_of_ci_together_run_the_whole_full_level() -> None:
    def output(*command: str | Path) -> str:
        environ = {"PATH": os.environ["PATH"]}
        return subprocess.check_output(command, cwd=ROOT, env=environ, text=True)

    def runs_of_pytest(*variables: str) -> list[str]:
        recipe = output(require("make"), "--dry-run", "test-full", *variables)
        lines = re.sub(r"\\\n|--costs=\S+", "", recipe).splitlines()
        return [" ".join(line.split()) for line in lines if "-m pytest" in line]

    numbers = re.findall(r"test-full-(\d+)", output(ROOT / ".ci/run", "full", "--list"))
    parallel, *others = runs_of_pytest()
    count = len(numbers) - 1
    expected = [f"{parallel} --part={number}/{count}" for number in range(1, count + 1)]
    assert [run for number in numbers for run in runs_of_pytest(f"PART={number}")] == [
        *expected,
        *others,
    ]
