"""Runs git, with limits on its time, its output and the disk space that it takes.

For a stored repository, only a request to a host uses the user's configuration, which has the
credentials. All other work is done without it, so that a repository cannot choose a filter that the
user has configured, and so that the result is the same for every user.

The resolver checks a project out in order to build it, as pip does. That may need the user's
filters, such as Git LFS, so it has a function of its own: `git_in_work_tree`. Hooks never run.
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
import time
from pathlib import Path
from typing import IO, TYPE_CHECKING, NamedTuple

from dpip.base.errors import DpipError
from dpip.base.secrets.url_secrets import hide_secrets
from dpip.base.system.programs import as_in_shell
from dpip.base.units import format_limit, format_size

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

MAX_OUTPUT = 2**26
"""Bytes. The list of the files in a very large repository takes a tenth of that."""
MAX_SECONDS = 3600.0
MAX_WORK_TREE = 2**34
"""Bytes in a work tree, with its history and its submodules."""
CHECK_SECONDS = 1.0
"""git has no limit on the size of a fetch, so its folder is measured at this interval."""
_OF_REPOSITORY = (
    *("GIT_DIR", "GIT_COMMON_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE", "GIT_NAMESPACE"),
    *("GIT_OBJECT_DIRECTORY", "GIT_ALTERNATE_OBJECT_DIRECTORIES", "GIT_QUARANTINE_PATH"),
)
"""Variables that lead to the user's own repository if dpip runs in one of its hooks."""
_OF_SYSTEM = ("PATH", "SYSTEMROOT", "TMPDIR", "TEMP", "LD_LIBRARY_PATH", "GIT_EXEC_PATH")
_NO_HOOKS = ("-c", f"core.hooksPath={os.devnull}", "-c", "core.fsmonitor=")
"""The user's settings may name hooks by a relative path, which leads into a stranger's files."""
_NO_MAINTENANCE = ("-c", "gc.auto=0", "-c", "maintenance.auto=false")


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
    max_bytes: int | None = None,
) -> str:
    """Run git for a bare repository, and return its output. Raises RepositoryUnusable.

    It has no terminal, so neither git nor ssh asks a question. By default it is `isolated`. It is
    ended after `seconds`, or when the repository has grown beyond `max_bytes`.
    """
    limits = _Limits(time.monotonic() + seconds, repository, max_bytes)
    options = [*_NO_MAINTENANCE, f"--git-dir={repository}"]
    return _run(options, arguments, environ or isolated(), limits, stdin=stdin, is_detached=True)


def git_in_work_tree(tree: Path, *arguments: str) -> str:
    """Run git in a folder as the user would, and return its output. Raises RepositoryUnusable.

    It keeps the terminal, where ssh may ask for the passphrase of a key.
    """
    limits = _Limits(time.monotonic() + MAX_SECONDS, tree, MAX_WORK_TREE)
    return _run(["-C", str(tree)], arguments, as_user(os.environ), limits, is_detached=False)


class _Limits(NamedTuple):
    deadline: float
    folder: Path
    max_bytes: int | None

    def exceeded(self, errors: IO[bytes]) -> str:
        """Return which limit git has exceeded, or "". `errors` is its standard error."""
        if self.max_bytes is not None and _size_of(self.folder) > self.max_bytes:
            return f"the repository is larger than {format_size(self.max_bytes)}"
        if os.fstat(errors.fileno()).st_size > MAX_OUTPUT:
            return f"its host has sent more than {format_limit(MAX_OUTPUT)} of messages"
        return "it took too long" if time.monotonic() > self.deadline else ""


def _size_of(folder: Path) -> int:
    size = 0
    for parent, _, names in os.walk(folder):
        for name in names:
            # git renames and removes files meanwhile.
            with contextlib.suppress(OSError):
                size += Path(parent, name).lstat().st_size
    return size


def _run(
    options: Sequence[str],
    arguments: Sequence[str],
    environ: Mapping[str, str],
    limits: _Limits,
    *,
    stdin: str | IO[bytes] = "",
    is_detached: bool,
) -> str:
    with tempfile.TemporaryFile() as text, tempfile.TemporaryFile() as errors:
        if isinstance(stdin, str):
            text.write(stdin.encode(errors="surrogateescape"))
            text.seek(0)
        try:
            process = subprocess.Popen(
                as_in_shell(["git", *_NO_HOOKS, *options, *arguments]),
                env={**environ, "GIT_TERMINAL_PROMPT": "0", "LC_ALL": "C"},
                stdin=text if isinstance(stdin, str) else stdin,
                stdout=subprocess.PIPE,
                stderr=errors,
                start_new_session=is_detached,
            )
        except FileNotFoundError:
            raise RepositoryUnusable("git is not installed") from None
        output = _output_of(process, lambda: limits.exceeded(errors))
        exceeded = limits.exceeded(errors)
        has_no_match = process.returncode == 1 and arguments[0] in {"grep", "config"}
        if not exceeded and (process.returncode == 0 or has_no_match):
            return output.decode(errors="surrogateescape")
        errors.seek(0)
        said = hide_secrets(errors.read(2**16).decode(errors="replace"))  # before a URL is cut
    reason = exceeded or re.sub("[^!-~]+", " ", said).strip()[-500:] or "it gave no reason"
    raise RepositoryUnusable(f"git {arguments[0]} failed: {reason}")


def _output_of(process: subprocess.Popen[bytes], exceeded: Callable[[], str]) -> bytes:
    """Wait for git and return its output, but end it as soon as it has `exceeded` a limit."""
    finished = threading.Event()

    def watch() -> None:
        while not finished.wait(CHECK_SECONDS):
            if exceeded():
                _end(process)

    watcher = threading.Thread(target=watch, daemon=True)
    watcher.start()
    with process:
        try:
            assert process.stdout is not None
            if len(output := process.stdout.read(MAX_OUTPUT)) == MAX_OUTPUT:
                raise RepositoryUnusable(
                    f"its list of files or tags is over the limit of {format_limit(MAX_OUTPUT)}"
                )
            process.wait()
            return output
        finally:
            finished.set()
            _end(process)
            watcher.join()


def _end(process: subprocess.Popen[bytes]) -> None:
    """End git if it still runs. If it is detached, also end the programs that it has started."""
    if process.returncode is None:
        with contextlib.suppress(OSError):
            if sys.platform != "win32" and os.getpgid(process.pid) == process.pid:
                os.killpg(process.pid, signal.SIGKILL)
            else:
                process.kill()
