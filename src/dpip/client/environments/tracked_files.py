"""Asks git whether a file has come with a cloned repository.

The repository itself may be a stranger's: a project from a tar file brings its own `.git`, whose
settings can name programs. So git runs with everything turned off that could start one.

For the same reason, "not tracked" does not prove that the user has made a file.
"""

from __future__ import annotations

import os
import re
import subprocess
from pathlib import Path

from dpip.base.errors import DpipError
from dpip.base.system.programs import absolute_search_path, find_program

TIMEOUT = 30.0
"""Seconds. A repository can make git wait for ever, for example by including a named pipe."""
_NO_PROGRAMS = ("-c", "core.fsmonitor=", "-c", f"core.hooksPath={os.devnull}")
_NO_FETCH = {"GIT_NO_LAZY_FETCH": "1", "GIT_ALLOW_PROTOCOL": ""}
"""A partial clone fetches missing objects, with a command that its settings name. Older versions of
git know only the second variable."""
_NO_REPOSITORY = re.compile(rb"fatal: (not a git repository|invalid gitfile format)", re.IGNORECASE)


class GitCheckFailed(DpipError):
    """git cannot say whether a file has come with the repository, so dpip does not use the file."""

    slug = "git-check-failed"
    default_hint = "repair the repository, or activate the environment if you trust it"


def is_tracked(path: Path) -> bool:
    """Return whether git tracks something at or below a path. Raises GitCheckFailed.

    It is False outside of a repository, and on a machine without git.
    """
    # Commands that install keep relative entries in PATH.
    git = find_program("git", path=absolute_search_path(os.environ))
    if git is None or not os.path.lexists(path):
        return False
    # git knows a folder only by its real path, and /proc/self/cwd would be another one for it.
    path = path.parent.resolve() / path.name
    for root in path.parents:
        if not os.path.lexists(root / ".git"):
            continue
        # Left to itself, git would also take a committed folder for a repository. And it would
        # refuse one that belongs to another user, as is usual in containers.
        repository = [f"--git-dir={root / '.git'}", f"--work-tree={root}", "-C", str(path.parent)]
        pattern = f":(icase,literal){path.name}"
        try:
            done = _run_git(git, *repository, *_NO_PROGRAMS, "ls-files", "--", pattern)
            if done.returncode == 0:
                return bool(done.stdout)
            if _NO_REPOSITORY.match(done.stderr) and not _is_unreadable(root / ".git"):
                continue  # Such as a submodule that was copied into an image without its parent.
            if _run_git(git, "--version").returncode != 0:
                return False  # macOS has a program of this name even if git is not installed.
            reason = re.sub(rb"[^!-~]+", b" ", done.stderr).decode().strip()[-300:]
        except subprocess.TimeoutExpired:
            reason = "git took too long"
        except OSError as error:
            reason = str(error)
        raise GitCheckFailed(f"cannot tell whether {path} has come with the repository: {reason}")
    return False


def _is_unreadable(path: Path) -> bool:
    return path.exists() and not os.access(path, os.R_OK)


def _run_git(git: str, *arguments: str) -> subprocess.CompletedProcess[bytes]:
    # In a hook of git, such variables name another index than that of this repository.
    environ = {name: value for name, value in os.environ.items() if not name.startswith("GIT_")}
    environ |= {**_NO_FETCH, "LC_ALL": "C", "PATH": absolute_search_path(os.environ)}
    return subprocess.run(
        [git, *arguments],
        # A file in the current folder can make a shim of asdf run any program.
        cwd=Path(git).anchor,
        env=environ,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        timeout=TIMEOUT,
        check=False,
    )
