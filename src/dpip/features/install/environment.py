"""What the user's Python and its pip are like: their paths, tags and settings."""

from __future__ import annotations

import json
import re
import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from dpip.base.http import pip_config
from dpip.base.safe_path import with_safe_path
from dpip.client.environments.target_environment import named_python
from dpip.features.install.option_names import Option
from dpip.features.install.options import FallbackToPip

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from dpip.client.run.node_session import NodeSession
    from dpip.features.install.options import PipOptions


class Scheme(msgspec.Struct, frozen=True):
    """The folders of an installation. They are relative to `root`, which gets the data files."""

    root: str
    """For `--prefix` and `--target`, it is relative to the folder that the option names."""
    purelib: str
    platlib: str
    scripts: str
    include: str = ""
    """Empty if C headers go outside `root`, as with Debian's Python."""


def release_of_pip(version: str) -> tuple[int, ...]:
    """Return the first two numbers of a version."""
    return tuple(map(int, re.findall(r"\d+", version)[:2]))


class PipFacts(msgspec.Struct, frozen=True):
    """The pip that would run."""

    version: str
    folder: str
    default_index: str
    tags: list[str]
    """The compatible wheel tags, the best first."""
    markers: dict[str, str]
    global_files: list[str]
    user_files: list[str]
    site_file: str
    schemes: dict[str, Scheme | None]
    """For "environment", "user", "prefix" and "target"."""

    @property
    def release(self) -> tuple[int, ...]:
        """The first two numbers of the version."""
        return release_of_pip(self.version)


class CompilerFacts(msgspec.Struct, frozen=True):
    """How a Python compiles."""

    suffix: str
    """Of its files, such as ".cpython-312.pyc"."""
    identity: str
    """Equal for Pythons that make the same bytecode."""


class PythonFacts(msgspec.Struct, frozen=True):
    """The Python that pip would work on. The functions of `probe.py` say when a field is None."""

    executable: str
    version: tuple[int, int, int]
    prefix: str
    path: list[str]
    """Where it imports from."""
    sites: dict[str, str]
    """The folders into which pip may install, each with the one that all such files are below."""
    is_virtual: bool
    is_managed: bool
    """Whether it, or the Python that it was made from, is marked as EXTERNALLY-MANAGED."""
    compiler: CompilerFacts | None
    pip: PipFacts | None
    pip_version: str
    """Known even if `pip` is None. Empty without a pip."""
    platform: str = ""
    """Such as "win-amd64". It chooses the launcher of a script on Windows."""


class PipCommand:
    """`PYTHON -m pip [--python TARGET] ARGUMENTS`, taken apart, and its variables."""

    def __init__(self, argv: Sequence[str], session: NodeSession) -> None:
        self.session = session
        self.environ = session.environ
        self.start, self.arguments = list(argv[:3]), list(argv[3:])
        self.python = argv[0]
        self.pip_folder = ""
        """The folder that has pip, if `python` is not the one that pip belongs to."""
        if target := named_python(self.arguments):
            own = find_spec("pip") if argv[0] == sys.executable else None
            pip = (
                Path(own.origin).parent
                if own and own.origin
                else pip_config.pip_of(Path(self.python))
            )
            if pip is not None:
                self.start, self.arguments = list(argv[:5]), list(argv[5:])
                self.python, self.pip_folder = target, str(pip.parent)


class ExaminedCommand(NamedTuple):
    """A command with all that decides its result. The `options` include pip's settings."""

    command: PipCommand
    options: PipOptions
    python: PythonFacts
    pip: PipFacts


class PythonProbe:
    """Runs `probe.py`. The command can go on importing its modules meanwhile."""

    def __init__(self, command: PipCommand, options: PipOptions) -> None:
        tags = {
            "version": "".join(map(str, python_version(options)[:2])) or None,
            "platforms": options.values(Option.PLATFORM) or None,
            "impl": options.get(Option.IMPLEMENTATION) or None,
            "abis": options.values(Option.ABI) or None,
        }
        question = json.dumps({"pip": command.pip_folder, "tags": json.dumps(tags)})
        code = Path(__file__).with_name("probe.py").read_text("utf-8") + "\nmain()"
        self._process = subprocess.Popen(
            with_safe_path(command.python, "-c", code, question),
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL,
            env=command.environ,
        )  # fmt: skip

    def answer(self) -> PythonFacts:
        """Wait for the answer. Raises FallbackToPip."""
        output, _ = self._process.communicate()
        try:
            # Unlike msgspec, `json` reads paths that are not valid Unicode.
            return msgspec.convert(json.loads(output.rpartition(b"\n")[2]), PythonFacts)
        except ValueError:
            raise FallbackToPip("dpip cannot examine this Python") from None


def python_version(options: PipOptions) -> tuple[int, ...]:
    """Return the three numbers of `--python-version`, which may be 312 or 3.12; else none."""
    match = re.fullmatch(r"(3)\.?(\d\d?)(?:\.(\d\d?))?", options.get(Option.PYTHON_VERSION))
    return tuple(map(int, match.groups("0"))) if match else ()


def read_settings(
    command: str, pip: PipFacts, environ: Mapping[str, str]
) -> list[Mapping[str, str]]:
    """Return what pip has in `[global]`, in the command's section, and in variables.

    The order of the files is that of pip's manual. Raises FallbackToPip.
    """
    named = environ.get("PIP_CONFIG_FILE", "")
    user_files = [] if named and Path(named).exists() else pip.user_files
    paths = map(Path, [*pip.global_files, *user_files, pip.site_file, named])
    settings = pip_config.read_settings(paths, environ)
    if settings.invalid_files:
        raise FallbackToPip(f"dpip cannot read {settings.invalid_files[0]}")
    return settings.sections(command)
