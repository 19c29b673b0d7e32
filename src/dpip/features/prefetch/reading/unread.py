"""The files of a project that ask for packages, and that dpip does not read.

Their tools have languages of their own, with conditions, plugins or code, so only the tool can say
what it needs: `dpip prefetch -- COMMAND` (docs/design.md#recorded-commands). This module just
recognizes the common ones, so that the result "stored" does not seem to include their packages.
"""

from __future__ import annotations

import codecs
import hashlib
import re
import sys
from typing import TYPE_CHECKING, NamedTuple

from dpip.base.files import yaml
from dpip.base.files.text import text_of
from dpip.base.units import short_list
from dpip.cli.text import printable
from dpip.projects import conda
from dpip.tools import is_lock

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
    from pathlib import Path


class FileKind(NamedTuple):
    """The files of one program, and the `advice` for getting the packages that they ask for.

    `files` maps each name to a pattern or a test that tells whether its text asks for packages.
    """

    program: str
    """The name by which a recorded command is known to have run the files, or `_NO_PROGRAM`."""
    advice: str
    files: Mapping[str, str | Callable[[str], bool]]
    needs_repositories: bool = False
    """Whether the advised command fetches git repositories, which a wheelhouse cannot hold."""
    has_conda_packages: bool = False
    """Whether the packages are conda's, and so the project's own dependencies."""


def _has_remote_hooks(text: str) -> bool:
    """Return whether a configuration of pre-commit has hooks that need a download."""
    for repository in yaml.items(yaml.value(yaml.root_or_none(text), "repos")):
        place, hooks = yaml.value(repository, "repo"), yaml.items(yaml.value(repository, "hooks"))
        if place is not None and place.value not in ("local", "meta"):
            return True
        if any(yaml.value(hook, "additional_dependencies") for hook in hooks):
            return True
    return False


_ANY_TEXT = ""
"""The pattern that matches every text."""
_NO_PROGRAM = ""
"""The program of conda's environment files, which no recorded command covers."""
_TOX_SECTION = r"(?m)^\[(tox|tox:tox|testenv.*)\]"
_CONDA_ADVICE = "dpip does not carry the packages of conda, so bring them with"
KINDS = (
    FileKind(
        "tox",
        "run `dpip prefetch -- tox --recreate`",
        {
            "tox.ini": _TOX_SECTION,
            "setup.cfg": _TOX_SECTION,
            "tox.toml": _ANY_TEXT,
            "pyproject.toml": r"(?m)^\[tool\.tox\b",
        },
    ),
    FileKind("nox", "run `dpip prefetch -- nox`", {"noxfile.py": _ANY_TEXT}),
    FileKind(
        "hatch",
        "run `hatch env prune`, then `dpip prefetch -- hatch env create NAME` for each environment",
        {"hatch.toml": r"(?m)^\[envs\b", "pyproject.toml": r"(?m)^\[tool\.hatch\.envs\b"},
    ),
    FileKind(
        "pre-commit",
        "run `dpip prefetch -- pre-commit install-hooks`",
        {".pre-commit-config.yaml": _has_remote_hooks},
        needs_repositories=True,
    ),
    FileKind(
        "pixi",
        f"{_CONDA_ADVICE} pixi-pack",
        {"pixi.lock": _ANY_TEXT, "pixi.toml": _ANY_TEXT},
        has_conda_packages=True,
    ),
    FileKind(
        "conda-lock",
        f"{_CONDA_ADVICE} conda-pack",
        {"conda-lock.yml": _ANY_TEXT},
        has_conda_packages=True,
    ),
    # conda's environment files. dpip does read their `pip:` section (`projects/conda.py`).
    FileKind(
        _NO_PROGRAM,
        f"{_CONDA_ADVICE} conda-pack or from a mirror; it reads only the `pip:` section",
        dict.fromkeys(("environment.yml", "environment.yaml"), conda.has_dependencies),
        has_conda_packages=True,
    ),
)
SCRIPT = FileKind("uv", "name each script that you need as an argument", {})
"""A script with inline metadata (PEP 723). dpip reads that only if the user names the script."""
MAX_SCRIPT_START = 2**16
"""Number of bytes of a Python file that are searched for inline metadata."""
MAX_NAMED = 5
_PARTLY_READ = frozenset({"pyproject.toml", "setup.cfg", "environment.yml", "environment.yaml"})
"""The files of which dpip reads the project's dependencies, but not the section of the program."""


class UnreadFile(NamedTuple):
    """A file that asks for packages. `version` is a hash of its name, kind and text."""

    path: Path
    kind: FileKind
    version: str

    @property
    def description(self) -> str:
        """The file's path, or the part of the file that dpip does not read."""
        if self.path.name in _PARTLY_READ:
            return f"{self.kind.program} in {self.path}"
        return str(self.path)

    def is_among(self, covered: Collection[tuple[Path, str]]) -> bool:
        """Return whether a recorded command has run this version of the file.

        `covered` has pairs: the folder in which a command has run, and the `version` of a file that
        it has run.
        """
        folder = self.path.parent.resolve()
        if self.kind is SCRIPT:
            # A script may have been run from a folder above, as in `uv run tools/report.py`.
            return any((parent, self.version) in covered for parent in (folder, *folder.parents))
        return (folder, self.version) in covered

    def as_json(self) -> dict[str, str]:
        """Return the file for `--json`."""
        tool = "conda" if self.kind.program == _NO_PROGRAM else self.kind.program
        return {"file": str(self.path), "tool": tool, "advice": self.kind.advice}


def is_never_read(path: Path) -> bool:
    """Return whether dpip reads nothing in a file, even if the user names it."""
    is_known = path.name not in _PARTLY_READ and any(path.name in kind.files for kind in KINDS)
    # A noxfile.py may have inline metadata (PEP 723), and is then read like any other script.
    return is_known and "# /// script" not in text_of(path)


def unread_files(folders: Iterable[Path]) -> Iterator[UnreadFile]:
    """Yield the unread files that are directly in some folders."""
    # Of several paths to one folder, the first is shown. A dict keeps the last, hence `reversed`.
    by_real_path = {folder.resolve(): folder for folder in reversed([*folders])}
    for folder in by_real_path.values():
        for kind in KINDS:
            for name, pattern in kind.files.items():
                asks_for_packages = (
                    re.compile(pattern).search if isinstance(pattern, str) else pattern
                )
                if (text := text_of(folder / name)) and asks_for_packages(text):
                    digest = hashlib.sha256(ascii((name, kind.program, text)).encode())
                    yield UnreadFile(folder / name, kind, digest.hexdigest())


def unread_script(path: Path) -> UnreadFile | None:
    """Return a script as an `UnreadFile`; None unless its inline metadata has dependencies."""
    try:
        if not path.is_file():
            return None
        with path.open("rb") as file:
            start = file.read(MAX_SCRIPT_START).removeprefix(codecs.BOM_UTF8)
    except OSError:
        return None
    block = re.search(rb"(?m)^# /// script\r?\n(#.*\n?)*", start)
    if block is None or not re.search(rb"dependencies *= *\[(?! *\])", block[0]):
        return None
    return UnreadFile(path, SCRIPT, hashlib.sha256(block[0]).hexdigest())


def for_wheelhouse(files: Iterable[UnreadFile]) -> tuple[UnreadFile, ...]:
    """Return the files with other advice where the usual one would rule out a wheelhouse."""
    advice = "a wheelhouse cannot hold its git repositories; use --format car if you need them"
    changed = []
    for file in files:
        if file.kind.needs_repositories:
            changed.append(file._replace(kind=file.kind._replace(advice=advice)))
        else:
            changed.append(file)
    return tuple(changed)


def mention(
    files: Sequence[UnreadFile], places: Sequence[Path], *, is_brief: bool = False
) -> str | None:
    """Say on standard error that the packages of `files` are not included.

    Each file of conda or pixi gets a warning, and the others share one note. With `is_brief`, that
    note is not printed, and a short form such as "not for tox (see -v)" is returned for the caller
    to print. In all other cases the result is None.

    `places` are the user's arguments. If all of them are lock files, nothing is said.
    """
    if all(is_lock(place.name) for place in places):
        return None
    others = []
    for file in files:
        # Unlike those of tox and the like, conda's packages are the project's own dependencies.
        if file.kind.has_conda_packages:
            line = f"{file.path} asks for packages that are not included: {file.kind.advice}"
            sys.stderr.write(f"warning: {printable(line)}\n")
        else:
            others.append(file)
    if not others:
        return None
    if is_brief:
        programs = ("scripts" if file.kind is SCRIPT else file.kind.program for file in others)
        return f"not for {', '.join(dict.fromkeys(programs))} (see -v)"
    names = short_list(list(dict.fromkeys(file.description for file in others)), MAX_NAMED)
    advice = "; ".join(dict.fromkeys(file.kind.advice for file in others))
    sys.stderr.write(f"note: the packages for {printable(names)} are not included: {advice}\n")
    return None
