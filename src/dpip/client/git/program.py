"""Runs git, with limits on its time and its output.

Only a request to a host uses the user's configuration, which has the credentials. All other work
is done without it, so that a repository cannot choose a filter that the user has configured, and
so that the result is the same for every user.
"""

from __future__ import annotations

import contextlib
import os
import re
import signal
import subprocess
import sys
import tempfile
import threading
from typing import IO, TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.base.system.programs import as_in_shell

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

MAX_OUTPUT = 2**26
"""Bytes. The list of the files in a very large repository takes a tenth of that."""
MAX_SECONDS = 3600.0
_OF_REPOSITORY = (
    *("GIT_DIR", "GIT_COMMON_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE", "GIT_NAMESPACE"),
    *("GIT_OBJECT_DIRECTORY", "GIT_ALTERNATE_OBJECT_DIRECTORIES", "GIT_QUARANTINE_PATH"),
)
"""Variables that lead to the user's own repository if dpip runs in one of its hooks."""
_OF_SYSTEM = ("PATH", "SYSTEMROOT", "TMPDIR", "TEMP", "LD_LIBRARY_PATH", "GIT_EXEC_PATH")
_SETTINGS = (f"core.hooksPath={os.devnull}", "gc.auto=0", "maintenance.auto=false")


class RepositoryUnusable(DpipError):
    """A git repository cannot be fetched or stored, or its stored copy is invalid."""

    slug = "repository-unusable"


def as_user(environ: Mapping[str, str]) -> dict[str, str]:
    """Return the variables with which git has the user's configuration and credentials."""
    return {name: value for name, value in environ.items() if name not in _OF_REPOSITORY}


def isolated() -> dict[str, str]:
    """Return the variables with which git has no configuration, and no .netrc."""
    kept = {name: os.environ[name] for name in _OF_SYSTEM if name in os.environ}
    return kept | {"HOME": os.devnull, "GIT_CONFIG_GLOBAL": os.devnull, "GIT_CONFIG_NOSYSTEM": "1"}


def with_settings(environ: Mapping[str, str], settings: Mapping[str, str]) -> dict[str, str]:
    """Return variables that give git more settings, after those that `environ` gives it."""
    count = environ.get("GIT_CONFIG_COUNT") or "0"
    variables = dict(environ)
    # git itself reports an invalid count.
    if count.isdecimal():
        for number, (key, value) in enumerate(settings.items(), int(count)):
            variables |= {f"GIT_CONFIG_KEY_{number}": key, f"GIT_CONFIG_VALUE_{number}": value}
        variables["GIT_CONFIG_COUNT"] = str(int(count) + len(settings))
    return variables


def git(
    repository: Path,
    *arguments: str,
    environ: Mapping[str, str] | None = None,
    stdin: str | IO[bytes] = "",
    seconds: float = MAX_SECONDS,
) -> str:
    """Run git for a bare repository, and return its output. Raises RepositoryUnusable.

    It has no terminal, so neither git nor ssh asks a question. By default it is `isolated`.
    """
    options = [part for setting in _SETTINGS for part in ("-c", setting)]
    with tempfile.TemporaryFile() as text, tempfile.TemporaryFile() as errors:
        if isinstance(stdin, str):
            text.write(stdin.encode(errors="surrogateescape"))
            text.seek(0)
        try:
            process = subprocess.Popen(
                as_in_shell(["git", f"--git-dir={repository}", *options, *arguments]),
                env={**(environ or isolated()), "GIT_TERMINAL_PROMPT": "0", "LC_ALL": "C"},
                stdin=text if isinstance(stdin, str) else stdin,
                stdout=subprocess.PIPE,
                stderr=errors,
                start_new_session=True,
            )
        except FileNotFoundError:
            raise RepositoryUnusable("git is not installed") from None
        output = _output_of(process, seconds)
        has_no_match = process.returncode == 1 and arguments[0] in {"grep", "config"}
        if process.returncode == 0 or has_no_match:
            return output.decode(errors="surrogateescape")
        errors.seek(0)
        said = re.sub(r"://[^/\s]*@", "://", errors.read(2**16).decode(errors="replace"))
    reason = re.sub("[^!-~]+", " ", said).strip()[-500:] or "it took too long"
    raise RepositoryUnusable(f"git {arguments[0]} failed: {reason}")


def _output_of(process: subprocess.Popen[bytes], seconds: float) -> bytes:
    timer = threading.Timer(seconds, _end, [process])
    timer.daemon = True
    timer.start()
    with process:
        try:
            assert process.stdout is not None
            if len(output := process.stdout.read(MAX_OUTPUT)) == MAX_OUTPUT:
                raise RepositoryUnusable("it has too many files or tags")
            process.wait()
            return output
        finally:
            timer.cancel()
            _end(process)


def _end(process: subprocess.Popen[bytes]) -> None:
    """End git if it still runs, with the programs that it has started."""
    if process.returncode is None:
        with contextlib.suppress(OSError):
            if sys.platform == "win32":
                process.kill()
            else:
                os.killpg(process.pid, signal.SIGKILL)
