"""Asks git whether a file has come with a cloned repository.

A repository can contain a `.venv` whose `python` is any program. So before dpip runs or trusts such
a file on its own initiative, it checks here that git does not track it.

The repository itself may be hostile: a project from a tar file brings its own `.git`, whose
settings can name programs. So git runs with everything turned off that could start one. And since
such a `.git` can say anything, "not tracked" does not prove that the user has made a file.
"""

from __future__ import annotations

import os
import re
import subprocess
from pathlib import Path

from dpip.base.errors import DpipError
from dpip.base.files.upwards import upwards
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
    # PATH may have relative entries, through which the repository could supply its own `git`.
    git = find_program("git", path=absolute_search_path(os.environ))
    if git is None or not os.path.lexists(path):
        return False
    # git knows a folder only by its real path. A path through a link, such as /proc/self/cwd, would
    # also lead to another folder in git's process than in this one.
    path = path.parent.resolve() / path.name
    for root in (marker.parent for marker in upwards(path.parent, ".git")):
        # The repository is named explicitly. If git searched for it, it would also accept a
        # committed folder that looks like a bare repository. And it would refuse a repository that
        # belongs to another user, as is usual in containers.
        repository_options = [
            f"--git-dir={root / '.git'}",
            f"--work-tree={root}",
            "-C",
            str(path.parent),
        ]
        # The name has no wildcards, and any case: on some file systems, `.VENV` is also `.venv`.
        pattern = f":(icase,literal){path.name}"
        try:
            result = _run_git(git, *repository_options, *_NO_PROGRAMS, "ls-files", "--", pattern)
            if result.returncode == 0:
                return bool(result.stdout)
            if _NO_REPOSITORY.match(result.stderr) and not _is_unreadable(root / ".git"):
                # This `.git` is no repository, as in a submodule that was copied into an image
                # without its parent. A folder further up may still be one.
                continue
            if _run_git(git, "--version").returncode != 0:
                return False  # macOS has a program of this name even if git is not installed.
            reason = re.sub(rb"[^!-~]+", b" ", result.stderr).decode().strip()[-300:]
        except subprocess.TimeoutExpired:
            reason = "git took too long"
        except OSError as error:
            reason = str(error)
        raise GitCheckFailed(f"cannot tell whether {path} has come with the repository: {reason}")
    return False


def _is_unreadable(path: Path) -> bool:
    return path.exists() and not os.access(path, os.R_OK)


def _run_git(git: str, *arguments: str) -> subprocess.CompletedProcess[bytes]:
    # If dpip runs in a git hook, variables such as GIT_INDEX_FILE would point git at other files.
    environ = {name: value for name, value in os.environ.items() if not name.startswith("GIT_")}
    environ |= {**_NO_FETCH, "LC_ALL": "C", "PATH": absolute_search_path(os.environ)}
    return subprocess.run(
        [git, *arguments],
        # git may be a shim of asdf, which a file in the current folder can make run any program.
        # So it starts in the root of the file system.
        cwd=Path(git).anchor,
        env=environ,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        timeout=TIMEOUT,
        check=False,
    )
