"""Compares dpip with uv on random scenarios.

If both find a solution for one environment, the pins must be the same, except for ties that depend
on the search order. If only one does, `validity.py` decides which is right. Intended differences
(docs/design.md#preferred-versions) do not occur in the scenarios, or follow our rule.

`DPIP_EXAMPLES=2000` tests more scenarios.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from packaging.version import Version
from tests.lib import programs
from tests.resolver.random_scenarios import Scenario, scenario
from tests.resolver.scenario_index import ScenarioIndex
from tests.resolver.validity import Judge, environment, tags_of

from dpip.__main__ import main

pytestmark = [pytest.mark.full, pytest.mark.timeout(900)]

EXAMPLES = int(os.environ.get("DPIP_EXAMPLES") or 200)
TIES = 0.02
"""The part of the answers that may differ in a choice between equals."""
_LINE = re.compile(r"([\w.-]+)(?:\[[^]]*\])?===?([^\s;\\]+)")
Pins = dict[str, str]


class Both:
    """Runs a scenario through both tools."""

    def __init__(self, index: ScenarioIndex, room: Path) -> None:
        self.uv = programs.require("uv")
        self.index = index
        self.room = room

    def write(self, asked: Scenario) -> None:
        self.index.serve(asked)
        (self.room / "r.in").write_text("\n".join(asked["root"]["requires"]) + "\n")
        (self.room / "c.in").write_text("\n".join(asked["constraints"]) + "\n")

    def argv(self, asked: Scenario) -> list[str]:
        options = asked["resolver_options"]
        argv = ["--index-url", self.index.url, "--python-version", options.get("python", "3.12")]
        argv += ["--universal"] if options.get("universal") else []
        for name, arg in (
            ("python_platform", "--python-platform"),
            ("resolution", "--resolution"),
        ):
            argv += [arg, options[name]] if name in options else []
        for name in options.get("no_build", ()):
            argv += ["--only-binary", name]
        for name in options.get("no_binary", ()):
            argv += ["--no-binary", name]
        return [*argv, "-c", str(self.room / "c.in")]

    def ours(self, asked: Scenario) -> Pins | None:
        out = self.room / "out.txt"
        out.unlink(missing_ok=True)  # Its pins are those of another scenario.
        early = ["--pre"] if asked["resolver_options"].get("prereleases") else []
        argv = ["resolve", "-q", "--no-cache", *self.argv(asked), *early, "-o", str(out)]
        code = main([*argv, "-r", str(self.room / "r.in")])
        assert code in {0, 1}
        return None if code else pins(out.read_text())

    def theirs(self, asked: Scenario) -> Pins | None:
        early = asked["resolver_options"].get("prereleases")
        argv = [str(self.uv), "pip", "compile", "-q", "--no-config", "--no-header"]
        argv += ["--no-annotate", "--python", sys.executable, "--no-cache", *self.argv(asked)]
        argv += ["--prerelease", "allow"] if early else []
        done = subprocess.run(
            [*argv, str(self.room / "r.in")],
            capture_output=True,
            text=True,
            check=False,
            env={"PATH": os.environ["PATH"], "HOME": str(self.room)},
        )
        return None if done.returncode else pins(done.stdout)


def pins(text: str) -> Pins:
    found = (_LINE.match(line) for line in text.splitlines())
    return {match[1]: str(Version(match[2])) for match in found if match}


@pytest.fixture
def both(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Both]:
    monkeypatch.setenv("DPIP_CACHE_DIR", str(tmp_path / "cache"))
    with ScenarioIndex() as index:
        yield Both(index, tmp_path)


def test_one_environment(both: Both, capsys: pytest.CaptureFixture[str]) -> None:
    answered, ties = 0, []
    for number in range(EXAMPLES):
        asked = scenario(number)
        both.write(asked)
        ours, theirs = both.ours(asked), both.theirs(asked)
        capsys.readouterr()
        options = asked["resolver_options"]
        python, system = options.get("python", "3.12"), options.get("python_platform", "linux")
        judge = Judge(asked, environment(python, system), tags_of(python, system))
        if ours is None:
            assert theirs is None or judge.fault(theirs), f"scenario {number}: uv has {theirs}"
            continue
        assert not judge.fault(ours), f"scenario {number}"
        answered += 1
        if theirs is not None and theirs != ours and not judge.fault(theirs):
            ties.append((number, ours, theirs))
    assert answered > EXAMPLES // 4
    assert len(ties) <= 1 + TIES * answered, ties


def test_all_environments(both: Both, capsys: pytest.CaptureFixture[str]) -> None:
    for number in range(EXAMPLES // 2):
        asked = scenario(number, universal=True)
        both.write(asked)
        ours, theirs = both.ours(asked), both.theirs(asked)
        capsys.readouterr()
        assert ours is not None or theirs is None, f"scenario {number}: only uv has an answer"
