"""Cache of `dpip resolve` by command line: a repeated one costs a read of one small file.

A `RecordCache` beside the facts store has the arguments of `store` for each command line. The key
consists of the arguments, relevant variables, the working directory, this Python and the user's,
and this machine.

A result is valid until it expires, or one of its input files or of uv's variables changes.
Everything else is left to `commands.py`, which solves again from cached facts. This module does
without argparse, `pathlib` and `sqlite3`: starting Python takes 10 ms, and each of those 3 to 8.
"""

import os
import sys
import time

from dpip import __version__
from dpip.base.files.cache_directory import (
    RecordCache,
    default_directory,
    is_fresh,
    own_cache,
    state,
)
from dpip.base.system.venv_file import venv_in
from dpip.cli.streams import print_summary, verbatim

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Sequence

FOLDER = "commands"
FILES = 4096
"""Maximum number of files; a newer command line replaces an older one."""
_FORMAT = "9"
_NAMED = frozenset(
    {"HOME", "USERPROFILE", "VIRTUAL_ENV", "CONDA_PREFIX", "XDG_CONFIG_HOME", "XDG_CONFIG_DIRS"}
    | {"CONDA_DEFAULT_ENV", "XDG_DATA_HOME", "LOCALAPPDATA", "APPDATA"}
)
_SECRETS = frozenset({"DPIP_CLUSTER_SECRET"})
"""The variables of `settings.SECRETS` that change no result. That module is too slow to import."""


def print_cached(argv: "Sequence[str]") -> bool:
    """Print the cached result for the arguments of `dpip resolve`; False if there is none."""
    key, directory = _key(argv), _facts_directory(argv)
    record = _records(directory).get(key) if key and directory else None
    if record is None:
        return False
    output, quiet, texts, states, variables, expires_at, warnings, body, summary, kept_pins = record
    if not is_fresh(expires_at, time.time()):
        return False
    if any(os.environ.get(name, "") != before for name, before in variables.items()):
        return False
    if any(state(path) != before for path, before in states.items()):
        return False
    if any(_text_of(path) != before for path, before in texts.items()):
        return False
    if output and not _has_same_pins(output, body, had_pins=kept_pins):
        return False
    if not quiet:
        # `store` has hidden their secrets. Doing so again would import `re`, which is slow.
        verbatim(sys.stderr).write(warnings)
    print_result(body, "", output, quiet=quiet)
    if not quiet:
        print_summary(f"{summary} from the cache")
    return True


def store(
    argv: "Sequence[str]",
    directory: str,
    *,
    output: str | None,
    quiet: bool,
    texts: dict[str, str],
    states: dict[str, str],
    variables: dict[str, str],
    expires_at: float,
    warnings: str,
    body: str,
    summary: str,
    kept_pins: bool,
) -> None:
    """Cache a result. Errors are ignored.

    `texts` and `states` are those of files by path, as they were read. `variables` has the values
    of further variables that the result depends on. `kept_pins`: the output file had pins or a
    header, which were kept.
    """
    key = _key(argv)
    if key is None or any("@" in value for value in variables.values()):
        return
    from dpip.base.secrets.url_secrets import hide_secrets

    warnings = hide_secrets(warnings)
    record = output, quiet, texts, states, variables, expires_at, warnings, body, summary, kept_pins
    _records(directory).put(key, record)


def clear(directory: str) -> None:
    """Delete all cached results below a cache directory."""
    _records(directory).clear()


def print_result(body: str, warnings: str, output: str | None, *, quiet: bool) -> None:
    """Write a result to its file or standard output, and warnings to standard error."""
    if warnings and not quiet:
        sys.stderr.write(warnings)
    if output:
        from dpip.base.files.output import write_text

        write_text(output, body)
    else:
        verbatim(sys.stdout).write(body)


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
    if "--" in argv or any("@" in each for each in inputs):
        return None
    if os.environ.get("DPIP_DATABASE_URL"):
        return None  # Another server may change the rules, and no local file would show that.
    try:
        # uv's settings are searched for in the folders above it.
        folder = os.getcwd()
    except OSError:
        return None
    machine = tuple(os.uname()) if hasattr(os, "uname") else (sys.platform,)
    program = (_FORMAT, __version__, sys.version)
    return "\0".join((*program, sys.prefix, *machine, folder, *_pythons(), *inputs))


def _pythons() -> list[str]:
    """Return the state of each Python that `target_environment.py` may choose."""
    python = "Scripts/python.exe" if os.name == "nt" else "bin/python"
    folders = [os.environ.get("VIRTUAL_ENV"), os.environ.get("CONDA_PREFIX"), venv_in("")]
    folders += [os.path.join(each, "..") for each in os.environ.get("PATH", "").split(os.pathsep)]
    names = (python, "pyvenv.cfg")
    return [state(os.path.join(folder, name)) for folder in folders if folder for name in names]


def _facts_directory(argv: "Sequence[str]") -> str | None:
    """Return the cache directory of a command line; None if --cache-dir has no value."""
    directory = None
    for at, arg in enumerate(argv):
        if arg.startswith("--cache-dir="):
            directory = arg.partition("=")[2]
        elif arg == "--cache-dir":
            directory = argv[at + 1] if at + 1 < len(argv) else None
    return own_cache(os.path.expanduser(directory)) if directory else default_directory()


def _records(directory: str) -> RecordCache:
    return RecordCache(os.path.join(directory, FOLDER), FILES)


def _has_same_pins(output: str, body: str, *, had_pins: bool) -> bool:
    """Return whether the output file has the pins of this result, or none if it had none before."""
    from dpip.base.files.output import is_stream

    if is_stream(output):
        return True
    try:
        with open(output, "rb") as file:
            return file.read().replace(b"\r\n", b"\n") == body.encode()
    except FileNotFoundError:
        return not had_pins
    except OSError:
        return False


def _text_of(path: str) -> str | None:
    try:
        with open(path, encoding="utf-8", newline="") as file:
            return file.read().removeprefix("\ufeff")
    except (OSError, ValueError):
        return None
