"""Finds out about the Python that a command installs for, and about the pip that it would run.

To install what pip would install, dpip needs that Python's paths and that pip's wheel tags, marker
values and configuration files. dpip itself may run in another Python, so it cannot look these up in
its own process. Instead it runs a script, the *probe* (`probe.py`), in the user's Python.

`commands.py` uses this module in three steps: `PipCommand` splits the command line, `PythonProbe`
returns `PythonFacts`, and `read_settings` reads pip's configuration. The results are passed on
together as an `ExaminedCommand`.
"""

from __future__ import annotations

import json
import re
import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING, ClassVar, NamedTuple

import msgspec

from dpip.base.packages.python_versions import NamedPython
from dpip.base.pip import config, program
from dpip.base.system.safe_path import with_safe_path
from dpip.client.environments.target_environment import named_python
from dpip.features.install.pip_command.option_names import Option
from dpip.features.install.pip_command.options import FallbackToPip
from dpip.settings import find_home

if TYPE_CHECKING:
    from collections.abc import Hashable, Mapping, Sequence

    from dpip.client.run.node_session import NodeSession
    from dpip.features.install.pip_command.options import PipOptions


class Scheme(msgspec.Struct, frozen=True):
    """An installation scheme, as in `sysconfig`: the folder for each type of file in a wheel.

    The folders are relative to `root`, as in "lib/python3.12/site-packages". Data files go to
    `root` itself.
    """

    root: str
    """Absolute, except for `--prefix` and `--target`: then it is relative to the option's value."""
    purelib: str
    platlib: str
    scripts: str
    include: str = ""
    """Empty if C headers go outside `root`, as with Debian's Python."""


def release_of_pip(version: str) -> tuple[int, ...]:
    """Return the first two numbers of a version of pip, such as (25, 1) for "25.1.1"."""
    return tuple(map(int, re.findall(r"\d+", version)[:2]))


class PipFacts(msgspec.Struct, frozen=True):
    """What the probe reports about the pip that the command would run."""

    version: str
    folder: str
    """The folder of the `pip` package, such as ".../site-packages/pip"."""
    default_index: str
    tags: list[str]
    """The compatible wheel tags, the best first."""
    markers: dict[str, str]
    """The values of the environment markers (PEP 508), such as `{"os_name": "posix"}`."""
    global_files: list[str]
    """The paths at which pip looks for system-wide configuration files."""
    user_files: list[str]
    """The paths at which pip looks for the user's configuration files."""
    site_file: str
    """The path of the environment's own configuration file."""
    schemes: dict[str, Scheme | None]
    """The schemes for "environment", "user", "prefix" and "target"; None if one is not usable."""

    @property
    def release(self) -> tuple[int, ...]:
        """The first two numbers of the version."""
        return release_of_pip(self.version)


class CompilerFacts(msgspec.Struct, frozen=True):
    """What the probe reports about the bytecode that a Python writes."""

    suffix: str
    """The suffix of bytecode files, such as ".cpython-312.pyc"."""
    identity: str
    """A cache key, which is equal for Pythons that produce the same bytecode."""


class PythonFacts(msgspec.Struct, frozen=True):
    """What the probe reports about the Python that pip would install for."""

    executable: str
    version: tuple[int, int, int]
    prefix: str
    path: list[str]
    """Its `sys.path`."""
    sites: dict[str, str]
    """Maps each site-packages folder to its installation root: `sys.prefix` or the user base."""
    is_virtual: bool
    """Whether it is a virtual environment."""
    is_managed: bool
    """Whether it, or the Python that it was made from, is marked as EXTERNALLY-MANAGED."""
    compiler: CompilerFacts | None
    """None unless it is CPython 3.8 or later and keeps bytecode in `__pycache__` folders."""
    pip: PipFacts | None
    """None if pip is missing, or if the probe could not use pip's internal modules."""
    pip_version: str
    """Set even if pip's internal modules could not be used. Empty if pip is missing."""
    platform: str = ""
    """Such as "win-amd64". It chooses the launcher of a script on Windows."""
    libraries: tuple[str, ...] = ()
    """Those of the `sites` that packages are installed into: "purelib" and "platlib"."""


class PipCommand:
    """The command line `PYTHON -m pip [--python TARGET] ARGUMENTS`, split into its parts.

    `session` is the command's connection to the node, and has the environment variables.
    """

    def __init__(self, argv: Sequence[str], session: NodeSession) -> None:
        self.session = session
        self.environ = session.environ
        self.start = list(argv[:3])
        """The words before ARGUMENTS: three, or five with `--python TARGET`."""
        self.arguments = list(argv[3:])
        self.python = argv[0]
        """The Python to install for: TARGET if it is given, else PYTHON."""
        self.pip_folder = ""
        """With TARGET, the folder from which to import PYTHON's pip. Otherwise empty."""
        target_python = named_python(self.arguments)
        if not target_python:
            return
        pip_package = _find_pip_package(argv[0])
        # If pip is not found, `--python` stays among the arguments, and pip gets the command.
        if pip_package is not None:
            self.start, self.arguments = list(argv[:5]), list(argv[5:])
            self.python = target_python
            self.pip_folder = str(pip_package.parent)

    @property
    def home_with_rules(self) -> Path | None:
        """The data directory, if its node has rules for packages, such as blocks."""
        routing = self.session.routing
        return find_home(environ=self.environ) if routing and routing.has_rules else None


def _find_pip_package(python: str) -> Path | None:
    """Return the folder of the `pip` package of a Python, without starting that Python."""
    if python == sys.executable:
        spec = find_spec("pip")
        if spec and spec.origin:
            return Path(spec.origin).parent
    return program.pip_of(Path(python))


class ExaminedCommand(NamedTuple):
    """A pip command, together with the facts about its Python and its pip.

    `options` has the options from the command line, from pip's configuration files and from `PIP_*`
    variables.
    """

    command: PipCommand
    options: PipOptions
    python: PythonFacts
    pip: PipFacts


class PythonProbe:
    """Starts `probe.py` in the user's Python, in the background. `answer` waits for the result."""

    _kept: ClassVar[dict[Hashable, subprocess.Popen[bytes]]] = {}

    def __init__(self, command: PipCommand, options: PipOptions) -> None:
        # These are the arguments of pip's `get_supported`, which returns the compatible tags.
        tag_arguments = {
            "version": "".join(map(str, python_version(options)[:2])) or None,
            "platforms": options.values(Option.PLATFORM) or None,
            "impl": options.get(Option.IMPLEMENTATION) or None,
            "abis": options.values(Option.ABI) or None,
        }
        # The docstring of `probe.py` explains this argument.
        question = json.dumps({"pip": command.pip_folder, "tags": json.dumps(tag_arguments)})
        self._key = command.python, question, frozenset(command.environ.items())
        kept = self._kept.pop(self._key, None)
        self._process = kept or _start_probe(command.python, command.environ, question)

    def keep_for_later(self) -> None:
        """Leave the process to the next probe that would start the very same one."""
        self._kept[self._key] = self._process

    def answer(self) -> PythonFacts:
        """Wait for the probe and return its report. Raises FallbackToPip if it has failed."""
        if (facts := _answer_of(self._process)) is None:
            raise FallbackToPip("dpip cannot examine this Python")
        return facts


def examine_python(python: Path, environ: Mapping[str, str]) -> PythonFacts | None:
    """Return the facts about a Python, without those of its pip; None if it fails."""
    try:
        # What a .pth file imports must not get bytecode from this start.
        return _answer_of(_start_probe(str(python), {**environ, "PYTHONDONTWRITEBYTECODE": "1"}))
    except OSError:
        return None


def _start_probe(
    python: str, environ: Mapping[str, str], *question: str
) -> subprocess.Popen[bytes]:
    code = Path(__file__).with_name("probe.py").read_text("utf-8") + "\nmain()"
    return subprocess.Popen(
        with_safe_path(python, "-c", code, *question),
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
        env=environ,
    )


def _answer_of(probe: subprocess.Popen[bytes]) -> PythonFacts | None:
    output, _ = probe.communicate()
    # A .pth file may have printed something before the report.
    last_line = output.rpartition(b"\n")[2]
    try:
        # Unlike msgspec, `json` reads paths that are not valid Unicode.
        return msgspec.convert(json.loads(last_line), PythonFacts)
    except ValueError:
        return None


def python_version(options: PipOptions) -> tuple[int, ...]:
    """Return `--python-version` as (3, 12, 0) for "312" or "3.12"; () if it is not given."""
    if not (text := options.get(Option.PYTHON_VERSION)):
        return ()
    named = NamedPython.parse(text)
    return named.major, named.minor, named.patch or 0


def read_settings(
    command: str, pip: PipFacts, environ: Mapping[str, str]
) -> list[Mapping[str, str]]:
    """Return pip's settings from `[global]`, from the command's section, and from variables.

    Later entries override earlier ones. The files are read in the order that pip's manual gives.
    Raises FallbackToPip if a file is invalid.
    """
    by_kind = {"global": pip.global_files, "user": pip.user_files, "site": [pip.site_file]}
    files = {kind: [*map(Path, paths)] for kind, paths in by_kind.items()}
    paths = config.in_order(config.with_named_file(files, environ))
    settings = config.read_settings(paths, environ)
    if settings.invalid_files:
        raise FallbackToPip(f"dpip cannot read {settings.invalid_files[0]}")
    return settings.sections(command)
