"""Cache of `dpip resolve` by command line: a repeated one costs a read of one small file.

A directory beside the facts store has one file for each command line, with these parts:

    key         arguments, relevant variables, this Python and the user's, this machine
    inputs      the output file (empty: standard output), the closing line and flags ("q": no
                warnings, "k": the file had pins, which were kept); then rows
                "text", a requirements file and its content
                "state", a configuration file and its size and times
    expires_at  in seconds since the epoch
    warnings    for standard error
    body        the result

A result is valid until it expires or one of those files changes. Everything else is left to
`commands.py`, which solves again from cached facts. This module does without
argparse, `pathlib` and `sqlite3`: starting Python takes 10 ms, each of those another 3 to 8.
"""

import os
import sys
import time
from zlib import crc32

from dpip import __version__
from dpip.base.cache_directory import default_directory, is_fresh, replace, state
from dpip.cli.streams import print_summary

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

FOLDER = "lines"
FILES = 4096
"""Maximum number of files; a newer command line replaces an older one."""
_FORMAT = "2"
_PART, _ROW, _FIELD = "\x1d", "\x1e", "\x1f"
_NAMED = frozenset(
    {"HOME", "USERPROFILE", "VIRTUAL_ENV", "CONDA_PREFIX", "XDG_CONFIG_HOME", "XDG_CONFIG_DIRS"}
    | {"CONDA_DEFAULT_ENV"}
)
_SECRETS = frozenset({"DPIP_CLUSTER_SECRET"})
"""The variables of `settings.SECRETS` that change no result. That module is too slow to import."""


def print_cached(argv: "Sequence[str]") -> bool:
    """Print the cached result for the arguments of `dpip resolve`; False if there is none."""
    key, directory = _key(argv), _facts_directory(argv)
    found = _read(_path(directory, key)) if key and directory else None
    if found is None or found[0] != key:
        return False
    _, inputs, expires_at, warnings, body = found
    rows = [row.split(_FIELD) for row in inputs.split(_ROW)]
    if not is_fresh(float(expires_at), time.time()):
        return False
    if not all(_is_unchanged(*row) for row in rows[1:]):
        return False
    output, summary, flags = rows[0]
    if output and not _has_same_pins(output, body, had_pins="k" in flags):
        return False
    print_result(body, warnings, output, quiet="q" in flags)
    if "q" not in flags:
        print_summary(f"{summary} from the cache")
    return True


def store(
    argv: "Sequence[str]",
    directory: str,
    *,
    output: str | None,
    quiet: bool,
    texts: "Mapping[str, str]",
    states: "Mapping[str, str]",
    expires_at: float,
    warnings: str,
    body: str,
    summary: str,
    kept_pins: bool,
) -> None:
    """Cache a result. Errors are ignored.

    `texts` and `states` are those of files by path, as they were read. `kept_pins`: the output
    file had pins, which were preferred.
    """
    key = _key(argv)
    flags = ("q" if quiet else "") + ("k" if kept_pins else "")
    rows: list[tuple[str, ...]] = [(output or "", summary, flags)]
    rows += [("text", path, text) for path, text in texts.items()]
    rows += [("state", path, found) for path, found in states.items()]
    if key is None or any(_FIELD in part or _ROW in part for row in rows for part in row):
        return
    inputs = _ROW.join(map(_FIELD.join, rows))
    if _PART in key + inputs + warnings:
        return
    text = _PART.join((key, inputs, repr(expires_at), warnings, body))
    data = text.encode("utf-8", "surrogateescape")
    target = _path(directory, key)
    try:
        os.makedirs(os.path.dirname(target), exist_ok=True)
        replace(target, b"%08x" % crc32(data) + data)
    except OSError:
        return


def clear(directory: str) -> None:
    """Delete all cached results below a cache directory."""
    folder = os.path.join(directory, FOLDER)
    try:
        for name in os.listdir(folder):
            os.unlink(os.path.join(folder, name))
    except OSError:
        return


def print_result(body: str, warnings: str, output: str | None, *, quiet: bool) -> None:
    """Write a result to its file or standard output, and warnings to standard error."""
    if warnings and not quiet:
        sys.stderr.write(warnings)
    if output:
        from dpip.base.output import write_text

        write_text(output, body)
    else:
        sys.stdout.write(body)


def _key(argv: "Sequence[str]") -> str | None:
    """Return the key of a command line; None if it must not be cached.

    It must not if it may contain a secret, or if `_facts_directory` could misread it.
    """
    variables = [
        f"{name}={value}"
        for name, value in sorted(os.environ.items())
        if (name.startswith(("DPIP_", "PIP_")) and name not in _SECRETS) or name in _NAMED
    ]
    inputs = [*variables, *argv]
    if any("@" in each or _FIELD in each for each in inputs):
        return None
    if "--" in argv:
        return None
    machine = tuple(os.uname()) if hasattr(os, "uname") else (sys.platform,)
    program = (_FORMAT, __version__, sys.version)
    return _FIELD.join((*program, sys.prefix, *machine, *_pythons(), *inputs))


def _pythons() -> list[str]:
    """Return the state of each Python that `target_environment.py` may choose."""
    python = "Scripts/python.exe" if os.name == "nt" else "bin/python"
    folders = (os.environ.get("VIRTUAL_ENV"), os.environ.get("CONDA_PREFIX"), ".venv")
    names = (python, "pyvenv.cfg")
    return [state(os.path.join(folder, name)) for folder in folders if folder for name in names]


def _facts_directory(argv: "Sequence[str]") -> str | None:
    """Return the cache directory of a command line; None if --cache-dir has no value."""
    directory = None
    for at, word in enumerate(argv):
        if word.startswith("--cache-dir="):
            directory = word.partition("=")[2]
        elif word == "--cache-dir":
            directory = argv[at + 1] if at + 1 < len(argv) else None
    return os.path.expanduser(directory) if directory else default_directory()


def _path(directory: str, key: str) -> str:
    number = crc32(key.encode("utf-8", "surrogateescape")) % FILES
    return os.path.join(directory, FOLDER, f"{number:03x}")


def _read(path: str) -> list[str] | None:
    """Return the parts of a cache file; None if it is missing or incomplete."""
    try:
        with open(path, "rb") as file:
            data = file.read()
    except OSError:
        return None
    if data[:8] != b"%08x" % crc32(memoryview(data)[8:]):
        return None
    return data[8:].decode("utf-8", "surrogateescape").split(_PART, 4)


def _has_same_pins(output: str, body: str, *, had_pins: bool) -> bool:
    """Return whether the output file has the pins of this result, or none if it had none before."""
    from dpip.base.output import is_stream

    if is_stream(output):
        return True
    try:
        with open(output, "rb") as file:
            return file.read().replace(b"\r\n", b"\n") == body.encode()
    except FileNotFoundError:
        return not had_pins
    except OSError:
        return False


def _is_unchanged(kind: str, path: str, before: str) -> bool:
    if kind == "state":
        return state(path) == before
    try:
        with open(path, "rb") as file:
            return file.read().decode("utf-8", "replace").removeprefix("\ufeff") == before
    except OSError:
        return False
