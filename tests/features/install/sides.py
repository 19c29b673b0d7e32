"""One environment, in which a real pip and dpip's own way take turns. Neither uses a node.

    with Sides(folder, "old-pip") as sides:
        assert sides.compare("install", "lamp", "-i", index.url).fallback_to_pip == ""

pip is imported once, in a process that forks for each command, so a command takes a tenth of a
second.
"""

from __future__ import annotations

import contextlib
import io
import json
import marshal
import os
import re
import shutil
import subprocess
import sys
import sysconfig
import tempfile
import venv
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from types import SimpleNamespace
from typing import NamedTuple, Self
from unittest.mock import patch

import certifi
import pytest
from packaging.markers import default_environment
from packaging.requirements import Requirement
from tests.lib import programs
from tests.lib.stand_ins import recorded_calls, returning

from dpip import command_table
from dpip.base.files.cache_directory import FILE_NAME
from dpip.base.http.connection_settings import from_environment
from dpip.base.pip.program import pip_of
from dpip.client.command.tool_settings import ToolSettings
from dpip.client.proxy.report import ProxyReport
from dpip.client.run.node_session import NodeSession, NodeUse
from dpip.client.run.temporary_home import temporary_home
from dpip.client.run.tool_environment import open_node_session
from dpip.features.install import commands
from dpip.features.install.bytecode.workers import Workers
from dpip.features.install.pip_command.environment import (
    CompilerFacts,
    ExaminedCommand,
    PipCommand,
    PipFacts,
    PythonFacts,
    PythonProbe,
)
from dpip.features.install.pip_command.option_names import FOR_TAGS
from dpip.features.install.pip_command.options import PipOptions, parse_arguments
from dpip.installer import wheel_install
from dpip.store.archives.install_cache import InstallCache
from dpip.store.archives.prepared_wheel import PreparedWheel

PIPS = ("pip", "old-pip")
_SERVER = """
import importlib.machinery, importlib.util, json, os, sys
spec = importlib.machinery.PathFinder.find_spec("pip", [sys.argv[1]])
sys.modules["pip"] = importlib.util.module_from_spec(spec)
spec.loader.exec_module(sys.modules["pip"])
from pip._internal.cli.main import main
import pip._internal.commands.install, pip._internal.commands.download
import pip._internal.resolution.resolvelib.resolver, pip._internal.operations.install.wheel
import pip._internal.network.session, pip._internal.metadata.importlib
print(sys.prefix, flush=True)
for line in sys.stdin:
    words, variables, log = json.loads(line)
    if not (child := os.fork()):
        file = os.open(log, os.O_WRONLY | os.O_CREAT | os.O_TRUNC)
        os.dup2(file, 1), os.dup2(file, 2)
        os.environ.update(variables)
        code = 2
        try:
            code = main(words)
        finally:
            sys.stdout.flush(), sys.stderr.flush()
            os._exit(code)
    print(os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]), flush=True)
"""
_WITHOUT_REFERENCES = """
import importlib.util, marshal, sys
def unnamed(code, names):
    if not hasattr(code, "co_filename"):
        return code
    # For --target, pip compiles in a temporary folder. Python corrects the name on import.
    names.add(code.co_filename.rpartition("/lib/python/")[2])
    return code.replace(co_filename="", co_consts=tuple(unnamed(x, names) for x in code.co_consts))
def plain(data):
    if not data.startswith(importlib.util.MAGIC_NUMBER):
        return data, ""
    code = unnamed(marshal.loads(data[16:]), names := set())
    return data[:16] + marshal.dumps(code, 2), " and ".join(sorted(names))
files = marshal.load(sys.stdin.buffer)
marshal.dump([plain(data) for data in files], sys.stdout.buffer, 2)
"""
"""Rewrites bytecode in version 2 of the format. That has no references, which depend on what else
the compiling process had in memory. Only the Python that has written bytecode can load it."""
_CLOSING = re.compile(r"Successfully (?:installed|downloaded) (.*)")
_WARNINGS = re.compile(
    r"does not provide the extra.*|yanked version: '[^']*'|Reason for being yanked.*"
    r"|.* requires .*(?:is not installed|is incompatible)\."
    r"|Successfully uninstalled \S+|as the 'root' user|Target directory .* exists"
)


def without_node(environ: Mapping[str, str]) -> NodeSession:
    """Return a session in which indexes are asked directly."""
    return NodeSession(environ, ToolSettings(from_environment(environ)))


class Bytecode(NamedTuple):
    """What must be the same in a file of bytecode."""

    content: tuple[object, ...]
    source: str
    """The path that it names."""


class Outcome(NamedTuple):
    code: int
    output: str
    files: dict[str, object]
    fallback_to_pip: str = ""
    """The reason, if dpip has not done the job."""
    is_linked: bool = False
    """Whether hard links were used, whose bytecode names its source by a relative path."""

    def has_same(self, path: str, of_pip: Outcome) -> bool:
        """Return whether a file is as pip has left it."""
        match self.files.get(path), of_pip.files.get(path):
            case (mode, Bytecode() as ours), (pips_mode, Bytecode() as theirs) if self.is_linked:
                is_named = f"/{theirs.source}".endswith(f"/{ours.source.lstrip('/')}")
                return is_named and (mode, ours.content) == (pips_mode, theirs.content)
            case ours, theirs:
                return ours == theirs

    def messages(self) -> set[str]:
        """Return what must be the same. Order and spelling in the closing line differ by pip."""
        closing = " ".join(_CLOSING.findall(self.output)).lower().replace("_", "-")
        return {*closing.split(), *_WARNINGS.findall(self.output)}


def whole_python(prefix: Path) -> None:
    """Create a Python that is no virtual environment, laid out as in an image. It has no pip."""
    stdlib = Path(sysconfig.get_path("stdlib"))
    for folder in ("bin", "share/man", f"lib/{stdlib.name}/site-packages"):
        (prefix / folder).mkdir(parents=True)
    (prefix / "man").symlink_to("share/man")
    shutil.copy(sys.executable, prefix / "bin" / "python")
    for path in (*stdlib.iterdir(), *stdlib.parent.glob("libpython*")):
        if path.name not in {"site-packages", "EXTERNALLY-MANAGED"}:
            (prefix / "lib" / path.relative_to(stdlib.parent)).symlink_to(path)


@contextlib.contextmanager
def mounted(place: Path, *arguments: str) -> Iterator[None]:
    """Mount something for a block, or skip the test if that is not allowed."""
    if subprocess.run(["mount", *arguments, place], check=False).returncode:
        pytest.skip("mounting is not possible here")
    try:
        yield
    finally:
        subprocess.run(["umount", "--lazy", place], check=True)


MARKERS = {name: str(value) for name, value in default_environment().items()}
PIP = PipFacts("26.3", "", "https://index.invalid/", ["py3-none-any"], MARKERS, [], [], "", {})
COMPILER = CompilerFacts(".cpython-311.pyc", "")
PYTHON = PythonFacts(sys.executable, (3, 11, 0), "", [], {}, True, False, COMPILER, PIP, "26.3")


def examined(*arguments: str) -> ExaminedCommand:
    """Return a `pip install` with made-up facts, so that no Python has to be asked."""
    environ = {**os.environ, "REQUESTS_CA_BUNDLE": certifi.where()}
    argv = [sys.executable, "-m", "pip", "install", *arguments]
    command = PipCommand(argv, without_node(environ))
    return ExaminedCommand(command, parse_arguments(command.arguments), PYTHON, PIP)


class Sides:
    """The folder `saved` is for downloads, --target and --prefix, and `user` for --user."""

    def __init__(
        self,
        folder: Path,
        pip: str,
        name: str = "venv",
        python: str = sys.executable,
        *,
        is_virtual: bool = True,
        umask: int = -1,
    ) -> None:
        self.umask = umask
        """That of pip and dpip; -1 for that of the process."""
        self.folder, self.prefix = folder, folder / name
        self.python = self.prefix / "bin" / "python"
        self._pip = programs.directory() / pip / "bin" / "python"
        if not self._pip.exists():
            programs.absent(pip, "run .ci/peers/clients and .ci/peers/old-pip")
        self.environ = {
            **{key: value for key, value in os.environ.items() if not key.startswith("PIP_")},
            "PIP_CONFIG_FILE": os.devnull,
            "PIP_DISABLE_PIP_VERSION_CHECK": "1",
            "PIP_NO_CACHE_DIR": "1",
            "DPIP_HOME": str(folder / "home"),
            "PYTHONUSERBASE": str(folder / "user"),
        }
        self.cache = InstallCache(folder / "home")
        self.installed: Sequence[Path] = ()
        """The wheels that the environment has before each command."""
        self.reused = 0
        """The number of prepared wheels that dpip has installed, or has begun to."""
        self.compilations = 0
        """How often dpip has given some sources to a worker."""
        self.uses_node = False
        """Whether dpip's requests go through a real node, as those of users do. That is slower."""
        self.has_temporary_home = False
        """Whether dpip gets a data directory as for `--no-cache-dir`, and so skips the node."""
        self._ignored = ""
        self._facts: dict[str, PythonFacts] = {}
        if not is_virtual:
            whole_python(self.prefix)
            # It has to exist when pip's process starts.
            (folder / f"user/lib/python{sysconfig.get_python_version()}/site-packages").mkdir(
                parents=True
            )
        elif python == sys.executable and pip == "old-pip":
            # That pip does not run on newer Pythons.
            subprocess.run([self._pip, "-m", "venv", "--without-pip", self.prefix], check=True)
        elif python == sys.executable:
            venv.create(self.prefix, symlinks=True)
        else:
            subprocess.run([python, "-m", "venv", "--without-pip", self.prefix], check=True)
        self.site = next(self.prefix.glob("lib/*/site-packages"))
        self._places = [self.prefix, folder / "saved", folder / "user"]
        self._empty = self._start = self._copy()

    def _copy(self) -> Path:
        copy = Path(tempfile.mkdtemp(dir=self.folder))
        subprocess.run(["cp", "-a", *filter(Path.exists, self._places), copy], check=True)
        return copy

    def use_cache(self) -> None:
        """Let dpip keep prepared wheels. pip has a cache then too, which makes it build less."""
        del self.environ["PIP_NO_CACHE_DIR"]
        self.environ["PIP_CACHE_DIR"] = str(self.folder / "pip-cache")

    def keep(self) -> None:
        """Let the following commands start with what is there now."""
        self.forget()
        self._start = self._copy()

    def forget(self) -> None:
        """Let them start with an empty environment again."""
        if self._start != self._empty:
            shutil.rmtree(self._start)
        self._start = self._empty
        self.installed = ()

    def step(self, *argv: str, **variables: str) -> Outcome:
        """Assert that dpip does a job itself and like pip, and keep the result."""
        done = self.compare(*argv, **variables)
        assert not done.fallback_to_pip
        self.keep()
        return done

    def __enter__(self) -> Self:
        pip = pip_of(self._pip)
        assert pip is not None
        self._server = subprocess.Popen(
            [self.python, "-Pc", _SERVER, pip.parent], cwd=self.folder, env=self.environ,
            stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, umask=self.umask,
        )  # fmt: skip
        # A Python that misses its files while it starts, as during `reset`, takes the prefix that
        # it was built with. pip would then install into the machine's own Python.
        assert self._server.stdout is not None
        assert self.prefix.samefile(self._server.stdout.readline().strip())
        return self

    def __exit__(self, *_: object) -> None:
        self._server.communicate()

    def reset(self) -> None:
        for place in filter(Path.exists, self._places):
            shutil.rmtree(place)
        subprocess.run(["cp", "-a", *self._start.iterdir(), self.folder], check=True)
        site = self.site.relative_to(self.prefix)
        for wheel in self.installed:
            scripts = wheel_install.ScriptWriter(str(self.python))
            layout = wheel_install.Layout(str(site))
            wheel_install.install(str(wheel), str(self.prefix), scripts, layout)

    def by_pip(self, *argv: str, **variables: str) -> Outcome:
        assert self._server.stdin is not None
        assert self._server.stdout is not None
        log = self.folder / "pip.log"
        print(json.dumps([argv, variables, str(log)]), file=self._server.stdin, flush=True)
        return Outcome(int(self._server.stdout.readline()), log.read_text(), self.files())

    def by_dpip(self, *argv: str, **variables: str) -> Outcome:
        """Run dpip's own way. If it leaves the job to pip, pip is not run."""
        environ = {**self.environ, **variables}
        command = [str(self._pip), "-m", "pip", "--python", str(self.python), *argv, "-v"]
        with (
            contextlib.chdir(self.folder),
            contextlib.redirect_stdout(io.StringIO()) as output,
            contextlib.redirect_stderr(output),
            patch.object(commands, "run_pip", returning(0)),
            patch.object(commands, "PythonProbe", self._probe),
            recorded_calls(Workers, "compile") as compilations,
            recorded_calls(PreparedWheel, "extract") as extractions,
            _with_umask(self.umask),
            self._session(command, environ) as session,
        ):
            code = commands.run(command, session)
        self.reused += len(extractions)
        self.compilations += len(compilations)
        reason = output.getvalue().partition("using pip: ")[2].strip()
        is_linked = environ.get("DPIP_LINK_MODE") == "hardlink"
        return Outcome(code, output.getvalue(), self.files(), reason, is_linked)

    @contextlib.contextmanager
    def _session(self, command: Sequence[str], environ: Mapping[str, str]) -> Iterator[NodeSession]:
        if not (self.uses_node or self.has_temporary_home):
            yield without_node(environ)
            return
        with (
            patch.dict(os.environ, environ, clear=True),
            temporary_home() if self.has_temporary_home else contextlib.nullcontext(),
            open_node_session(
                command, "", {}, ProxyReport(), command_table, node_use=NodeUse.IF_WORTH_IT
            ) as session,
        ):
            assert session is not None, "the node does not run"
            assert (session.routing is None) == self.has_temporary_home
            yield session
            if self.has_temporary_home:
                home = Path(os.environ["DPIP_HOME"])
                assert not any(InstallCache(home).size())
                assert not list(home.rglob(FILE_NAME))

    def _probe(self, command: PipCommand, options: PipOptions) -> SimpleNamespace:
        """Ask the Python each question only once: that would be most of the time of a command."""
        environ = {**command.environ, "DPIP_LINK_MODE": "", "DPIP_HOME": ""}
        question = repr([*map(options.values, FOR_TAGS), sorted(environ.items())])
        if question not in self._facts:
            self._facts[question] = PythonProbe(command, options).answer()
        return SimpleNamespace(answer=lambda: self._facts[question])

    def compare(self, *argv: str, ignored: str = "", **variables: str) -> Outcome:
        """Assert that dpip leaves what pip leaves, or changes nothing. Returns dpip's outcome.

        Files with the text `ignored` in their path do not count, nor do their rows in RECORD.
        """
        self._ignored = ignored
        self.reset()
        before = self.files()
        ours = self.by_dpip(*argv, **variables)
        if ours.fallback_to_pip:
            assert ours.files == before, "dpip has changed something before it gave up"
        else:
            self.assert_like_pip([ours], *argv, **variables)
        return ours

    def assert_like_pip(self, outcomes: Sequence[Outcome], *argv: str, **variables: str) -> None:
        """Run pip, and assert that it leaves what some runs of dpip have left."""
        self.reset()
        # A prefix may come to have two versions of a package, and pip then names either of them.
        is_ambiguous = "--prefix" in argv and (self.folder / "saved").exists()
        theirs = self.by_pip(*argv, **variables)
        for number, ours in enumerate(outcomes, 1):
            paths = ours.files.keys() | theirs.files.keys()
            different = sorted(path for path in paths if not ours.has_same(path, theirs))
            shown = [
                f"{x}: {ours.files.get(x)!r:.600} != {theirs.files.get(x)!r:.600}"
                for x in different
            ]
            title = f"{' '.join(argv)} (run {number} in {self.prefix.name})"
            report = "\n".join([title, *shown[:8], ours.output, theirs.output])
            assert (ours.code, ours.fallback_to_pip, different) == (theirs.code, "", []), report
            said = ours.messages() | self._indirect_conflicts(theirs)
            assert is_ambiguous or said == theirs.messages(), report

    def _indirect_conflicts(self, of_pip: Outcome) -> set[str]:
        """Return an old pip's complaints about packages that require none of the new ones.

        Whether it makes them depends on the order of a folder's entries. Newer pips never do.
        """
        if self._pip.parents[1].name != "old-pip":
            return set()
        new = set(re.findall(r"(\S+)-\d", " ".join(_CLOSING.findall(of_pip.output))))
        found = set()
        for message in of_pip.messages():
            if subject := re.match(r"(\S+) (\S+) requires ", message):
                path = self.site / f"{subject[1]}-{subject[2]}.dist-info/METADATA"
                text = path.read_text() if path.exists() else ""
                required = map(Requirement, re.findall(r"(?m)^Requires-Dist: (.*)", text))
                applying = [x for x in required if not x.marker or x.marker.evaluate({"extra": ""})]
                if applying and new.isdisjoint(each.name for each in applying):
                    found.add(message)
        return found

    def files(self) -> dict[str, object]:
        """Return mode, owner and content of all that a command may change, but for INSTALLER."""
        ignored = b"|".join(map(re.escape, filter(None, [b"/INSTALLER", self._ignored.encode()])))
        listed = [path for place in self._places for path in place.rglob("*")]
        paths = [path for path in listed if not re.search(ignored, bytes(path))]
        contents = {path: _content(path, ignored) for path in paths}
        contents |= self._bytecode([x for x in paths if x.suffix == ".pyc" and _source(x).exists()])
        return {
            str(path.relative_to(self.folder)): (_permissions(path), content)
            for path, content in contents.items()
        }

    def _bytecode(self, paths: Sequence[Path]) -> dict[Path, object]:
        """Return what must be the same in files of bytecode."""
        if not paths:
            return {}
        files = marshal.dumps([path.read_bytes() for path in paths], 2)
        output = subprocess.check_output([self.python, "-ISc", _WITHOUT_REFERENCES], input=files)
        found: dict[Path, object] = {}
        for path, (data, source) in zip(paths, marshal.loads(output), strict=True):
            is_current = data[8:12] == int(_source(path).stat().st_mtime).to_bytes(4, "little")
            # With flags, the header has a hash in place of the time.
            content = data[:8], data[8:12] if data[4] else is_current, data[12:]
            found[path] = Bytecode(content, source)
        return found


class Twins:
    """Two environments with one cache. The second has another umask and another path of Python.

    That path has spaces, and is too long for the first line of a script.
    """

    def __init__(self, folder: Path, pip: str, *, is_virtual: bool = True) -> None:
        self.first = Sides(folder, pip, is_virtual=is_virtual)
        name = "an environment with a long name" * 4
        self.second = Sides(folder / "second", pip, name, is_virtual=is_virtual, umask=0o027)
        self.second.environ["DPIP_HOME"] = self.first.environ["DPIP_HOME"]
        self.both = self.first, self.second
        for sides in self.both:
            sides.use_cache()
        self._servers = contextlib.ExitStack()

    def __enter__(self) -> Self:
        for sides in self.both:
            self._servers.enter_context(sides)
        return self

    def __exit__(self, *_: object) -> None:
        self._servers.close()

    def compare(self, *argv: str, **variables: str) -> str:
        """Assert that dpip leaves what pip leaves, with an empty cache and from the cache.

        Each link mode is tried, and a temporary data directory, which gets no node. Returns the
        reason if dpip has left the job to pip.
        """
        first, second = self.both

        def run(sides: Sides, link_mode: str) -> Outcome:
            sides.reset()
            return sides.by_dpip(*argv, **variables, DPIP_LINK_MODE=link_mode)

        first.reset()
        before = first.files()
        first.cache.clear()
        in_first, in_second = [run(first, "copy")], []
        if reason := in_first[0].fallback_to_pip:
            assert in_first[0].files == before, "dpip has changed something before it gave up"
            return reason
        with patch.object(first, "has_temporary_home", True):
            in_first.append(run(first, "copy"))
        is_install = argv[0] == "install" and in_first[0].files != before
        for link_mode in ("copy", "clone", "hardlink") if is_install else ():
            if link_mode != "copy":
                in_first.append(run(first, link_mode))
            if link_mode == "hardlink":
                # Links share their permissions, so each umask has entries of its own.
                with patch.object(first, "umask", second.umask):
                    run(first, link_mode)
                in_first.append(run(first, link_mode))
            in_second.append(run(second, link_mode))
        first.assert_like_pip(in_first, *argv, **variables)
        second.assert_like_pip(in_second, *argv, **variables)
        return ""


@contextlib.contextmanager
def _with_umask(umask: int) -> Iterator[None]:
    before = os.umask(umask) if umask >= 0 else None
    try:
        yield
    finally:
        if before is not None:
            os.umask(before)


def _permissions(path: Path) -> str:
    status = path.lstat()
    return f"{status.st_mode:o} {status.st_uid}:{status.st_gid}"


def _source(bytecode: Path) -> Path:
    return bytecode.parent.with_name(f"{bytecode.name.rsplit('.', 2)[0]}.py")


def _content(path: Path, ignored: bytes) -> object:
    if path.is_symlink() or path.is_dir():
        return None
    data = path.read_bytes()
    if path.name == "RECORD":
        return [row for row in data.splitlines(keepends=True) if not re.search(ignored, row)]
    return data
