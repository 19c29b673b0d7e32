"""A shell script named `git` at the front of a command's PATH, which runs the real git.

`redirects.py` installs it while pip, uv or another tool runs. The script does two things:

- It passes git the configuration that replaces unreachable hosts with stored repositories.
  Environment variables are not enough for that, because tox passes only a few of them on.
- It logs the arguments of each call. From the log, `fetched_sources` works out which repositories
  and revisions the command has used.

Windows has no such scripts. There, and if the temporary folder allows no programs, the command gets
the configuration by environment variables alone, and nothing is logged.
"""

from __future__ import annotations

import os
import re
import shlex
from contextlib import suppress
from typing import TYPE_CHECKING, NamedTuple

from dpip.base.git.sources import GitSource
from dpip.base.system.programs import absolute_search_path, find_program

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence
    from pathlib import Path

MAX_LOG = 2**26
"""Bytes that are read of the calls. A project's tests may run git thousands of times."""
_CALL_MARKER = "dpip-git-call"
"""Begins each call in the log. The folder and the arguments follow, each ended by a null byte."""
_OPTIONS_WITH_VALUE = frozenset(
    {
        "-b",
        "--branch",
        "-c",
        "--config",
        "--depth",
        "--filter",
        "-j",
        "--jobs",
        "-o",
        "--origin",
        "--reference",
        "--reference-if-able",
        "--template",
        "--separate-git-dir",
        "-B",
        "--shallow-since",
        "--shallow-exclude",
    }
)
"""The options of `git clone`, `git fetch` and `git checkout` whose value is the next argument."""
_REMOVE_SELF_FROM_PATH = """rest=":$PATH:"
case "$rest" in *:"$own":*)
  rest="${rest%%:"$own":*}:${rest#*:"$own":}" && rest="${rest#:}" && PATH="${rest%:}"
esac
"""
"""Shell code that removes the script's folder, `$own`, from PATH. The real `git` may be the shim of
a version manager, which looks for git on PATH again and would find this script. PATH is enclosed
in colons for the search, so that its first and last folders are found like the others."""
_IF_PRUNING = """case " $* " in *" fetch "*|*" pull "*|*" remote "*)
  case " $* " in *" --prune "*|*" remote prune "*) {command};; esac
  for word; do
    case "$word" in --*) ;; -*p*) {command};; esac
  done
esac
"""
"""Shell code that runs `command` if the call prunes branches, as `git fetch --prune` does. The
loop finds the short option `-p`, also in a group such as `-qp`. A stored repository lacks most
branches, so pruning by it would delete them from a user's clone. Such a call therefore goes to the
host, as it would without dpip. No package tool makes one."""


class GitCall(NamedTuple):
    """One run of git, with its working directory."""

    folder: str
    arguments: Sequence[str]


class _ParsedCall(NamedTuple):
    folder: str
    """The real path of the folder in which git has worked, after any `-C`."""
    subcommand: str
    operands: list[str]
    """The arguments after the subcommand, without options."""
    branch: str
    """The value of `--branch`, or ""."""


class GitWrapper:
    """The script and its log. `folder` must be private: git's arguments may have credentials."""

    def __init__(self, folder: Path) -> None:
        self._programs = folder / "bin"
        self._log = folder / "calls"

    def install(self, environ: Mapping[str, str], settings: Mapping[str, str]) -> dict[str, str]:
        """Write the script, which passes `settings` to git.

        Returns the variables for the command, `{"PATH": …}`, or {} if no script can be used.
        """
        program = find_program("git", absolute_search_path(environ))
        if os.name == "nt" or program is None:
            return {}
        options = [part for key, value in settings.items() for part in ("-c", f"{key}={value}")]
        log = shlex.quote(str(self._log))
        self._programs.mkdir()
        script = self._programs / "git"
        # A call that prunes branches runs without dpip's settings. `redirects.py` has also put
        # those into the variables GIT_CONFIG_KEY_<n>, after any of the user's. git reads only the
        # first GIT_CONFIG_COUNT of them, so restoring the user's count hides those of dpip.
        count = shlex.quote(environ.get("GIT_CONFIG_COUNT", "0"))
        run_without_settings = f'export GIT_CONFIG_COUNT={count}; exec {shlex.quote(program)} "$@"'
        script.write_text(
            "#!/bin/sh\n"
            f"own={shlex.quote(str(self._programs))}\n{_REMOVE_SELF_FROM_PATH}"
            f"{_IF_PRUNING.format(command=run_without_settings)}"
            f"""printf '%s\\0' {_CALL_MARKER} "$PWD" "$@" 2> /dev/null >> {log}\n"""
            f'exec {shlex.join([program, *options])} "$@"\n',
            errors="surrogateescape",
        )
        script.chmod(0o700)
        if not os.access(script, os.X_OK):
            return {}
        self._log.touch()
        return {"PATH": f"{self._programs}{os.pathsep}{environ.get('PATH', os.defpath)}"}

    def calls(self) -> list[GitCall] | None:
        """Return the logged calls of git, in order; None if the script could not be installed."""
        with suppress(OSError), self._log.open("rb") as log:
            entries = os.fsdecode(log.read(MAX_LOG)).split(f"{_CALL_MARKER}\0")[1:]
            fields = (entry.removesuffix("\0").split("\0") for entry in entries)
            return [GitCall(folder, arguments) for folder, *arguments in fields]
        return None


def fetched_sources(calls: Iterable[GitCall]) -> list[GitSource]:
    """Return the repositories and revisions that calls of git have asked for. Pure.

    Tools fetch a revision in one of four ways:

        pip           git clone URL FOLDER, and then in that folder: git show-ref REVISION
        uv            git fetch URL +refs/heads/REVISION:refs/remotes/origin/REVISION
        uv, short id  git fetch URL +refs/heads/*:…, and then: git rev-parse REVISION^0
        pre-commit    git remote add origin URL, and then: git fetch origin REVISION

    So a repository may be named in one call, and its revision in a later one in the same folder.
    A clone in which no revision is asked for stands for the default branch.
    """
    sources: list[GitSource] = []
    awaiting_revision: dict[str, GitSource] = {}
    """By folder, the repositories that were cloned or fetched, until a later call names a revision.
    If none does, the source counts as it is: with the branch of `git clone -b`, or without any."""
    remotes: dict[str, GitSource] = {}
    """By folder, the remotes that were added, but from which nothing has been fetched yet."""
    for call in calls:
        folder, subcommand, operands, branch = _parse_call(call)
        fetches_origin = subcommand == "fetch" and (not operands or operands[0] == "origin")
        if fetches_origin and folder in remotes:
            # From its first fetch on, a remote that was added is treated like a clone.
            awaiting_revision[folder] = remotes.pop(folder)
        match subcommand, operands:
            case "clone", [url, *rest]:
                # pip's first step.
                name = rest[0] if rest else url.rstrip("/").removesuffix(".git").split("/")[-1]
                target = os.path.realpath(os.path.join(folder, name))  # noqa: PTH118
                if target in awaiting_revision:
                    # The folder had another clone before, in which no revision was asked for.
                    sources.append(awaiting_revision[target])
                awaiting_revision[target] = GitSource(url, branch)
            case "remote", ["add", "origin", url]:
                # pre-commit's first step.
                remotes[folder] = GitSource(url, "")
            case ("fetch", ["origin", revision]) | (
                "show-ref" | "checkout" | "switch" | "reset",
                [revision],
            ):
                # The second step of pip or pre-commit. Only the first such call in a folder counts.
                if source := awaiting_revision.pop(folder, None):
                    name = _revision_in(revision).removeprefix("origin/")
                    sources.append(source._replace(revision=name))
            case "fetch", ["origin", *_]:
                pass  # The cases below would mistake "origin" for a URL.
            case "fetch", [url, *refspecs] if "*" not in "".join(refspecs):
                # uv names the URL and the revision in one call.
                sources += (GitSource(url, _revision_in(refspec)) for refspec in refspecs)
            case "fetch", [url, *_]:
                # For the short id of a commit, uv fetches all branches, and then looks it up.
                awaiting_revision.setdefault(folder, GitSource(url, ""))
            case "rev-parse", [name] if name.endswith("^0") and folder in awaiting_revision:
                # This is uv's look-up: `ID^0` asks git for the commit with that id.
                source = awaiting_revision.pop(folder)
                sources.append(source._replace(revision=name.removesuffix("^0")))
    sources += awaiting_revision.values()
    # A source has no `location` if its URL is a local path, or is not safe to pass to git.
    return [source for source in dict.fromkeys(sources) if source.location]


def folders_that_fetch(calls: Iterable[GitCall]) -> set[str]:
    """Return the folders in which git may have asked a remote by its name, such as "origin"."""
    parsed = map(_parse_call, calls)
    return {call.folder for call in parsed if call.subcommand in {"fetch", "pull", "remote"}}


def _parse_call(call: GitCall) -> _ParsedCall:
    folder, branch = call.folder, ""
    positional: list[str] = []
    remaining = iter(call.arguments)
    for argument in remaining:
        if argument == "--" and positional[:1] in (["checkout"], ["reset"]):
            break  # Paths follow.
        # After the subcommand, -C has other meanings, as in `git switch -C BRANCH REVISION`.
        if argument == "-C" and positional:
            next(remaining, "")
        elif argument == "-C":
            folder = os.path.join(folder, next(remaining, ""))  # noqa: PTH118
        elif argument.startswith("-"):
            option, _, value = argument.partition("=")
            if argument in _OPTIONS_WITH_VALUE:
                value = next(remaining, "")
            if option in {"-b", "--branch"}:
                branch = value
        else:
            positional.append(argument)
    return _ParsedCall(
        folder=os.path.realpath(folder),
        subcommand=positional[0] if positional else "",
        operands=positional[1:],
        branch=branch,
    )


def _revision_in(refspec: str) -> str:
    """Return "main" for "+refs/heads/main:refs/remotes/origin/main"."""
    return re.sub(r"^\+?(refs/(heads|tags)/)?", "", refspec.partition(":")[0])
