"""A script named `git` at the front of a command's PATH, which runs the real one.

It does two things that variables cannot, because tox passes only a few of them on: it gives git
the configuration with the stored repositories, and it notes the arguments of each call. These show
which repositories a command has used, and which revisions (`fetched_sources`).

Windows has no such scripts. There, and if the temporary folder allows no programs, the command gets
the configuration by variables alone, and nothing is noted.
"""

from __future__ import annotations

import os
import re
import shlex
from contextlib import suppress
from typing import TYPE_CHECKING, NamedTuple

from dpip.base.git_sources import GitSource
from dpip.base.system.programs import absolute_search_path, find_program

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence
    from pathlib import Path

MAX_LOG = 2**26
"""Bytes that are read of the calls. A project's tests may run git thousands of times."""
_START = "dpip-git-call"
_WITH_VALUE = frozenset(
    {"-b", "--branch", "-c", "--config", "--depth", "--filter", "-j", "--jobs", "-o", "--origin"}
    | {"--reference", "--reference-if-able", "--template", "--separate-git-dir", "-B"}
    | {"--shallow-since", "--shallow-exclude"}
)
"""The options of `git clone`, `git fetch` and `git checkout` whose value is the next argument."""
_LEAVE_PATH = """rest=":$PATH:"
case "$rest" in *:"$own":*)
  rest="${rest%%:"$own":*}:${rest#*:"$own":}" && rest="${rest#:}" && PATH="${rest%:}"
esac
"""
"""The next `git` may be the shim of a version manager, which looks for git on the PATH again."""
_IF_PRUNING = """case " $* " in *" fetch "*|*" pull "*|*" remote "*)
  case " $* " in *" --prune "*|*" remote prune "*) {command};; esac
  for word; do
    case "$word" in --*) ;; -*p*) {command};; esac
  done
esac
"""
"""A stored repository lacks most branches, so pruning by it would delete them from a user's clone.
Such a call goes to the host as it would without dpip. No package tool makes one."""


class GitCall(NamedTuple):
    """One run of git, with its working directory."""

    folder: str
    arguments: Sequence[str]


class GitWrapper:
    """The script, in a private `folder`: the arguments of git may have credentials."""

    def __init__(self, folder: Path) -> None:
        self._programs = folder / "bin"
        self._log = folder / "calls"

    def install(self, environ: Mapping[str, str], settings: Mapping[str, str]) -> dict[str, str]:
        """Write the script, which gives git `settings`; return the variables that lead to it."""
        program = find_program("git", absolute_search_path(environ))
        if os.name == "nt" or program is None:
            return {}
        options = [part for key, value in settings.items() for part in ("-c", f"{key}={value}")]
        log = shlex.quote(str(self._log))
        self._programs.mkdir()
        script = self._programs / "git"
        count = shlex.quote(environ.get("GIT_CONFIG_COUNT", "0"))
        unchanged = f'export GIT_CONFIG_COUNT={count}; exec {shlex.quote(program)} "$@"'
        script.write_text(
            "#!/bin/sh\n"
            f"own={shlex.quote(str(self._programs))}\n{_LEAVE_PATH}"
            f"{_IF_PRUNING.format(command=unchanged)}"
            f"""printf '%s\\0' {_START} "$PWD" "$@" 2> /dev/null >> {log}\n"""
            f'exec {shlex.join([program, *options])} "$@"\n',
            errors="surrogateescape",
        )
        script.chmod(0o700)
        if not os.access(script, os.X_OK):
            return {}
        self._log.touch()
        return {"PATH": f"{self._programs}{os.pathsep}{environ.get('PATH', os.defpath)}"}

    def calls(self) -> list[GitCall] | None:
        """Return the calls so far, in order; None if they are not noted."""
        with suppress(OSError), self._log.open("rb") as log:
            entries = os.fsdecode(log.read(MAX_LOG)).split(f"{_START}\0")[1:]
            fields = (entry.removesuffix("\0").split("\0") for entry in entries)
            return [GitCall(folder, arguments) for folder, *arguments in fields]
        return None


def fetched_sources(calls: Iterable[GitCall]) -> list[GitSource]:
    """Return the repositories and revisions that calls of git have asked for. Pure.

    Tools take three ways:

        pip           git clone URL FOLDER, and then in that folder: git show-ref REVISION
        uv            git fetch URL +refs/heads/REVISION:refs/remotes/origin/REVISION
        pre-commit    git remote add origin URL, and then: git fetch origin REVISION

    A clone in which no revision is asked for stands for the default branch.
    """
    sources: list[GitSource] = []
    waiting: dict[str, GitSource] = {}
    """By folder, the repositories whose revision is not known yet."""
    remotes: dict[str, GitSource] = {}
    """By folder, those from which nothing has been fetched yet."""
    for call in calls:
        folder, command, values, branch = _parsed(call)
        if command == "fetch" and values[:1] in ([], ["origin"]) and folder in remotes:
            waiting[folder] = remotes.pop(folder)
        match command, values:
            case "clone", [url, *rest]:
                name = rest[0] if rest else url.rstrip("/").removesuffix(".git").split("/")[-1]
                target = os.path.realpath(os.path.join(folder, name))  # noqa: PTH118
                # The folder may have had another clone before.
                sources += filter(None, [waiting.get(target)])
                waiting[target] = GitSource(url, branch)
            case "remote", ["add", "origin", url]:
                remotes[folder] = GitSource(url, "")
            case ("fetch", ["origin", revision]) | (
                "show-ref" | "checkout" | "switch" | "reset",
                [revision],
            ):
                if source := waiting.pop(folder, None):
                    name = _revision_in(revision).removeprefix("origin/")
                    sources.append(source._replace(revision=name))
            case "fetch", ["origin", *_]:
                pass
            case "fetch", [url, *refspecs] if "*" not in "".join(refspecs):
                sources += (GitSource(url, _revision_in(each)) for each in refspecs)
            case "fetch", [url, *_]:
                # For the short id of a commit, uv fetches all branches, and then looks it up.
                waiting.setdefault(folder, GitSource(url, ""))
            case "rev-parse", [name] if name.endswith("^0") and folder in waiting:
                sources.append(waiting.pop(folder)._replace(revision=name.removesuffix("^0")))
    sources += waiting.values()
    return [source for source in dict.fromkeys(sources) if source.location]


def folders_that_fetch(calls: Iterable[GitCall]) -> set[str]:
    """Return the folders in which git may have asked a remote by its name, such as "origin"."""
    parsed = map(_parsed, calls)
    return {folder for folder, command, *_ in parsed if command in {"fetch", "pull", "remote"}}


def _parsed(call: GitCall) -> tuple[str, str, list[str], str]:
    """Return the folder, the subcommand, its arguments without options, and its `--branch`."""
    folder, branch, values = call.folder, "", list[str]()
    rest = iter(call.arguments)
    for argument in rest:
        if argument == "--" and values[:1] in (["checkout"], ["reset"]):
            break  # Paths follow.
        if argument == "-C":
            folder = os.path.join(folder, next(rest, ""))  # noqa: PTH118
        elif argument.startswith("-"):
            name, _, value = argument.partition("=")
            value = next(rest, "") if argument in _WITH_VALUE else value
            branch = value if name in {"-b", "--branch"} else branch
        else:
            values.append(argument)
    return os.path.realpath(folder), values[0] if values else "", values[1:], branch


def _revision_in(refspec: str) -> str:
    """Return "main" for "+refs/heads/main:refs/remotes/origin/main"."""
    return re.sub(r"^\+?(refs/(heads|tags)/)?", "", refspec.partition(":")[0])
