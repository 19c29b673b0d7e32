"""Each cell of the table of guarantees, with real pip, uv and poetry.

A cell has a project of its own, with one release. First the user works with plain tools and without
any rule, which fills the caches. Then the rules are made, and each cell's command is tried.

Nothing can pass for "refused" by failing for another reason: `test_without_rules_…` runs the same
commands without rules, and each must then get its release.
"""

from __future__ import annotations

import os
import re
import runpy
import shlex
import subprocess
import sys
import venv
from collections.abc import Sequence
from pathlib import Path

import pytest
from tests.features.guard.cached_index import (
    CachedIndex,
    index,
)
from tests.features.guard.records import aged
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip
from tests.lib.programs import require
from tests.lib.warm_start import DPIP
from tests.lib.wheels import Archive, wheel

from dpip.client.setup.shell_files import script_path
from dpip.features.guard.guarantees import (
    GUARANTEES,
    Cell,
    Outcome,
    RuleKind,
    Source,
    Way,
    gap_lines,
    gaps,
)

__all__ = ["index"]  # fixtures

WORDS = {
    RuleKind.BLOCK: "blocked",
    RuleKind.HASH: "blocked",
    RuleKind.COOLDOWN: "cooldown",
    RuleKind.PRIVATE: "private",
}
"""What a report has to say besides the name of the project."""


class Case:
    """One cell: its release, its folder, and its command."""

    def __init__(self, cell: Cell, index: CachedIndex, extra: FixtureIndex) -> None:
        self.cell = cell
        # No name has a word of WORDS.
        self.name = name = f"lamp{list(GUARANTEES).index(cell):03}"
        self.archive: Archive = aged(
            wheel(name, "2.0"), 1 if cell.rule is RuleKind.COOLDOWN else 30
        )
        is_elsewhere = cell.source in {
            Source.EXTRA_INDEX,
            Source.CHOSEN,
            Source.EXTRA_LOCK,
            Source.URL,
        }
        host = extra if is_elsewhere else index
        host.add(name, self.archive)
        self._url = host._file_url(self.archive)
        self._extra = extra.url
        self._folder = Path(name).absolute()
        self._folder.mkdir()
        self._command: Sequence[str] = ()

    def prepare(self) -> None:
        """Do what the user has done before there were rules."""
        if self.cell.way is Way.PACKED:
            self._command = self._packed()
        elif self.cell.way in {Way.INSTALL, Way.PIP}:
            self._command = self._with_pip()
        elif self.cell.way is Way.POETRY:
            self._command = self._with_poetry()
        else:
            self._command = self._with_uv()

    def outcome(self) -> Outcome:
        """Run the command, and see what has happened."""
        start = {
            Way.INSTALL: (*DPIP, "install"),
            Way.PIP: (str(require("pip")), "install"),
            Way.RUN: (*DPIP, "run", "--"),
        }
        done = self._run(*start.get(self.cell.way, ()), *self._command, check=False)
        if "ran" not in done.stdout.split() and not list(self._folder.rglob("*.dist-info")):
            assert done.returncode, done.stderr
            return Outcome.REFUSED
        reports = re.findall(rf"(?m)^dpip: warning: .*{self.name}==2.0.*", done.stderr)
        is_reported = any(WORDS[self.cell.rule] in line for line in reports)
        return Outcome.REPORTED if is_reported else Outcome.NOT_GUARDED

    def _with_pip(self) -> Sequence[str]:
        target, pip = ("--target", "site"), str(require("pip"))
        match self.cell.source:
            case Source.LOCK | Source.EXTRA_LOCK:
                lines = [f"--extra-index-url {self._extra}"] * (self.cell.source is not Source.LOCK)
                lines.append(f"{self.name}==2.0 --hash=sha256:{self.archive.sha256}")
                self._write("locked.txt", "\n".join(lines))
                return (*target, "-r", "locked.txt")
            case Source.OTHER_CACHE:
                cached = ("--cache-dir", "../hidden", self._url)
                self._run(pip, "download", "--dest", "../downloads", *cached)
                return (*target, *cached)
            case Source.INSTALLED:
                self._install_earlier()
                return (self.name,)
        return (*target, *self._requirement())

    def _with_uv(self) -> Sequence[str]:
        install, sync = ("uv", "pip", "install"), ("uv", "sync", "--frozen")
        match self.cell.source:
            case Source.LOCK | Source.EXTRA_LOCK:
                self._lock()
                return sync
            case Source.UV_CACHE:
                self._lock()
                self._run(*sync, UV_PROJECT_ENVIRONMENT=f"../{self.name}-earlier")
                return sync
            case Source.KEPT:
                needs = f"# /// script\n# dependencies = ['{self.name}']\n# ///"
                self._write(f"{self.name}_job.py", f"{needs}\nimport {self.name}; print('ran')")
                self._run("uv", "run", f"{self.name}_job.py")
                return ("uv", "run", f"{self.name}_job.py")
            case Source.OTHER_CACHE:
                self._lock()
                self._write("sync.sh", "uv sync --frozen --cache-dir ../hidden")
                self._run("sh", "sync.sh", UV_PROJECT_ENVIRONMENT=f"../{self.name}-earlier")
                return ("sh", "sync.sh")
            case Source.INSTALLED:
                self._install_earlier()
                return (*install, self.name)
        return (*install, "--target", "site", *self._requirement())

    def _with_poetry(self) -> Sequence[str]:
        poetry = str(require("poetry"))
        source = "[[tool.poetry.source]]"
        lines = [
            "[project]\nname = 'x'\nversion = '0'\nrequires-python = '>=3.11'",
            "[tool.poetry]\npackage-mode = false",
            f"{source}\nname = 'team'\nurl = '{os.environ['DPIP_NODE']}/private/'",
            f"{source}\nname = 'PyPI'\npriority = 'supplemental'",
            f"{source}\nname = 'extra'\nurl = '{self._extra}'\npriority = 'supplemental'",
        ]
        self._write("pyproject.toml", "\n".join(lines))
        venv.create(self._folder / ".venv", symlinks=True)
        match self.cell.source:
            case Source.INDEX | Source.EXTRA_INDEX:
                return (poetry, "add", self.name)
            case Source.URL:
                return (poetry, "add", self._url)
            case Source.LOCAL:
                return (poetry, "add", self._local_file())
            case Source.LOCK | Source.EXTRA_LOCK:
                self._run(poetry, "add", "--lock", self.name)
            case _:
                self._run(poetry, "add", self.name)
        if self.cell.source is Source.OTHER_CACHE:
            venv.create(self._folder / ".venv", symlinks=True, clear=True)
        return (poetry, "install")

    def _requirement(self) -> Sequence[str]:
        match self.cell.source:
            case Source.EXTRA_INDEX:
                return ("--extra-index-url", self._extra, self.name)
            case Source.CHOSEN:
                return ("-i", self._extra, self.name)
            case Source.URL:
                return (self._url,)
            case Source.LOCAL:
                # Without the marker, `dpip run` would refuse it too. The table has the least.
                (listed := self._folder / "local.txt").write_text(
                    f"{self._local_file()} ; python_version >= '3'"
                )
                return ("-r", str(listed))
        return (self.name,)

    def _packed(self) -> Sequence[str]:
        include = ["--include"] if self.cell.source is Source.LOCAL else []
        packing = ("pack", self.name, "-m", "calendar", "-o", str(self._folder / "app.pyz"))
        done = dpip(*packing, "--cache-dir", "pack-cache", *include)
        assert done.returncode == 0, done.stderr
        if self.cell.source is Source.INSTALLED:
            self._run(sys.executable, "app.pyz")
        return (sys.executable, "app.pyz")

    def _lock(self) -> None:
        project = f"[project]\nname = 'x'\nversion = '0'\ndependencies = ['{self.name}']\n"
        if self.cell.source is Source.EXTRA_LOCK:
            project += f"[[tool.uv.index]]\nurl = '{self._extra}'\n"
        self._write("pyproject.toml", project)
        self._run("uv", "lock", "--no-cache")

    def _install_earlier(self) -> None:
        venv.create(self._folder / ".venv", symlinks=True)
        self._run("uv", "pip", "install", "--no-cache", self.name)

    def _local_file(self) -> str:
        (self._folder / self.archive.filename).write_bytes(self.archive.content)
        return f"./{self.archive.filename}"

    def _write(self, name: str, text: str) -> None:
        (self._folder / name).write_text(f"{text}\n")

    def _run(self, *argv: str, check: bool = True, **more: str) -> subprocess.CompletedProcess[str]:
        environ = os.environ | more | {"DPIP_CACHE_DIR": str(self._folder / "packed")}
        if self.cell.way is not Way.PACKED:
            del environ["DPIP_CACHE_DIR"]
        if self.cell.source is Source.INSTALLED:
            environ["PIP_PYTHON"] = environ["UV_PYTHON"] = str(self._folder / ".venv/bin/python")
        done = subprocess.run(
            argv, cwd=self._folder, env=environ, capture_output=True, text=True, check=False
        )
        print(self.cell, argv, done.returncode, done.stderr)
        assert not (check and done.returncode)
        return done


def tried(cells: Sequence[Cell], index: CachedIndex, *, with_rules: bool) -> dict[Cell, Outcome]:
    """Return what happens in some cells of one column."""

    def do(*argv: str) -> str:
        done = dpip(*argv)
        assert done.returncode == 0, done.stderr
        return done.stdout

    with FixtureIndex() as extra, pytest.MonkeyPatch.context() as patch:
        extra.switches.absolute_urls = True
        cases = [Case(cell, index, extra) for cell in cells]
        if cells[0].way in {Way.INSTALL, Way.RUN}:
            patch.setenv("DPIP_PORT", "0")
        else:
            # First, because uv then keeps its downloads under other keys.
            patch.setenv("DPIP_NODE", do("setup").split()[1])
            # As a new shell does.
            for line in script_path("user", os.environ).read_text().splitlines():
                if line.startswith("export "):
                    patch.setenv(*shlex.split(line)[1].split("=", 1))
        for case in cases:
            case.prepare()
        if with_rules:
            do("config", "set", "cooldown", "7 days")
        for case in cases if with_rules else ():
            if case.cell.rule is RuleKind.PRIVATE:
                do("rules", "route", "set", case.name, "private")
            elif case.cell.rule is not RuleKind.COOLDOWN:
                subject = (
                    case.archive.sha256 if case.cell.rule is RuleKind.HASH else f"{case.name}==2"
                )
                do("block", subject, "--why", "steals tokens")
        return {case.cell: case.outcome() for case in cases}


def _part(way: Way, *rules: RuleKind, mark: str) -> object:
    cells = [cell for cell in GUARANTEES if cell.way is way and cell.rule in (rules or RuleKind)]
    label = "-".join(each.name.lower() for each in (way, *rules))
    return pytest.param(cells, id=label, marks=getattr(pytest.mark, mark))


@pytest.mark.promise(name="blocks")
@pytest.mark.timeout(600)  # a part has up to forty cells, which is slow on a busy machine
@pytest.mark.parametrize(
    "cells",
    [
        # pip takes a second for each cell, and uv a twentieth.
        _part(Way.UV, mark="process"),
        _part(Way.RUN, RuleKind.BLOCK, mark="process"),
        _part(Way.RUN, RuleKind.HASH, RuleKind.COOLDOWN, RuleKind.PRIVATE, mark="full"),
        _part(Way.INSTALL, RuleKind.BLOCK, mark="process"),
        _part(Way.INSTALL, RuleKind.HASH, RuleKind.COOLDOWN, RuleKind.PRIVATE, mark="full"),
        _part(Way.PIP, mark="full"),
        *(_part(Way.POETRY, rule, mark="full") for rule in RuleKind),
        _part(Way.PACKED, mark="full"),
    ],
)
def test_the_table_is_true(cells: list[Cell], index: CachedIndex) -> None:
    found = tried(cells, index, with_rules=True)
    wrong = [
        f"{', '.join(cell)}: {found[cell]}" for cell in cells if found[cell] != GUARANTEES[cell]
    ]
    assert not wrong, "\n".join(wrong)


@pytest.mark.parametrize("cells", [_part(way, RuleKind.BLOCK, mark="full") for way in Way])
def test_without_rules_each_command_gets_its_release(cells: list[Cell], index: CachedIndex) -> None:
    assert tried(cells, index, with_rules=False) == dict.fromkeys(cells, Outcome.NOT_GUARDED)


@pytest.mark.process
@pytest.mark.full_except("name-pylock")
@pytest.mark.parametrize("source", ["pylock", "url"])
@pytest.mark.parametrize("by", ["name", "hash"])
def test_pip_takes_no_blocked_file_from_its_cache(
    index: CachedIndex, monkeypatch: pytest.MonkeyPatch, by: str, source: str
) -> None:
    monkeypatch.setenv("DPIP_PORT", "0")
    monkeypatch.setenv("PIP_CACHE_DIR", cache := str(Path("pip-cache").absolute()))
    index.add("lamp", lamp := wheel("lamp", "2.0"))
    url = index._file_url(lamp)
    Path("pylock.toml").write_text(
        "lock-version = '1.0'\ncreated-by = 'hand'\n[[packages]]\nname = 'lamp'\nversion = '2.0'\n"
        f"wheels = [{{url = '{url}', hashes = {{sha256 = '{lamp.sha256}'}}}}]\n"
    )
    wanted = ["-r", "pylock.toml"] if source == "pylock" else [url]
    subprocess.run([require("pip"), "download", "--dest", "downloads", *wanted], check=True)

    assert dpip("block", "lamp==1.0", "--why", "is another release").returncode == 0
    assert dpip("run", "--", "sh", "-c", "echo $PIP_CACHE_DIR", *wanted).stdout.strip() == cache

    subject = "lamp==2.0" if by == "name" else lamp.sha256
    assert dpip("block", subject, "--why", "steals tokens").returncode == 0
    done = dpip("install", "--target", "site", *wanted)
    assert (done.returncode, "steals tokens" in done.stderr) == (1, True), done.stderr
    assert not Path("site/lamp").exists()


def test_the_commands_of_dpip_have_no_gap() -> None:
    assert {cell.way for cell in gaps()} == {Way.PIP, Way.UV, Way.POETRY, Way.PACKED}


def test_each_gap_is_named() -> None:
    lines = list(gap_lines())
    for rule, source, way in gaps():
        words = ("all rules", "blocks" if rule in {RuleKind.BLOCK, RuleKind.HASH} else rule)
        named = [line for line in lines if way in line and source in line]
        assert any(word in line for line in named for word in words), (rule, source, way)


def test_other_accounts_are_named_as_a_gap() -> None:
    assert "other accounts, all rules: root, as with sudo" in dpip("doctor", "--gaps").stdout


def test_the_docs_have_this_table() -> None:
    docs = Path(__file__).parents[3] / "docs"
    rows = runpy.run_path(str(docs / "generate.py"))["GENERATED"]["guarantees"]()
    assert "\n".join(rows) in (docs / "reference" / "guarantees.md").read_text("utf-8")
