"""Tells the user what a command has lacked without a network, and how to get it. Pure."""

from __future__ import annotations

import re
import shlex
from typing import TYPE_CHECKING

from dpip.tools import TOOLS
from dpip.tools.uv_pythons import PythonArchive

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence

MAX_NAMED = 5
_SYSTEMS = {
    "manylinux": "unknown-linux-gnu",
    "musllinux": "unknown-linux-musl",
    "macosx": "apple-darwin",
}
_VERSIONED_TAG = re.compile(r"(manylinux|musllinux|macosx)[\d_]+(x86_64|aarch64|arm64)")
_CPYTHON = re.compile(r"-cp3(\d+)-cp3\d+-")


def describe_missing(
    files: Sequence[str],
    projects: Sequence[str],
    own_tag: str,
    *,
    has_snapshots: bool,
    requirements: Sequence[str] = (),
    pythons: Collection[str] = (),
    program: str = "",
    missing_lock: str = "",
) -> str:
    """Return one line about missing `files`, or else about `projects` without a usable file.

    `own_tag` is the best platform tag of this machine, such as "manylinux_2_36_x86_64".
    `requirements` are those that no file of a project has, so that the advice has to name them.
    `pythons` are the versions for which the command has installed, such as "3.12".
    `program` is its command line, if only a run of it can tell what it needs.
    `missing_lock` is the name of the lock file that it has to write first, such as "uv.lock".
    """
    if python := next(filter(None, map(PythonArchive.parse, files)), None):
        return _about_python(python, has_snapshots=has_snapshots)
    if files:
        what = f"not available offline: {_named(files)}"
    elif projects:
        what = f"not available offline: a suitable file of {_named(projects)}"
    else:
        return ""
    after = _after_locking(missing_lock) if missing_lock else ""
    added = [f"--with {shlex.quote(each)}" for each in requirements]
    if program and not has_snapshots:
        return f"{what}; run `dpip prefetch -- {program}` in this project while you are connected"
    if not has_snapshots:
        # The Python of a tool need not be that of the project in this folder.
        options = [*added, *(f"--python {each}" for each in sorted(pythons) if added)]
        command = " ".join(["dpip prefetch", *options])
        return f"{what}; run `{command}` in this project while you are connected{after}"
    options = [*added, *_options_for(files, own_tag, pythons)]
    command = " ".join(["dpip snapshot create", *options, "-o FILE"])
    first = f"`dpip prefetch -- {program}` and then " if program else ""
    return f"{what}; run {first}`{command}` in this project on a connected machine{after}"


def _after_locking(lock_name: str) -> str:
    """Return the end of an advice that would otherwise bring the same files again."""
    tool = next((each.name for each in TOOLS if each.lock_name == lock_name), "")
    return (
        f", after `{tool} lock`: without {lock_name}, {tool} needs the packages of all platforms"
        " and Pythons. Keep that file with the project"
    )


def _about_python(python: PythonArchive, *, has_snapshots: bool) -> str:
    what = f"not available offline: Python {python.version} itself, which uv tried to download"
    if not has_snapshots:
        return f"{what}; run `uv python install {python.version}` while you are connected"
    options = f"--with-python --python {python.version} --platform {python.triple}"
    return (
        f"{what}; run `dpip snapshot create {options} -o FILE` in this project on a connected"
        " machine with the same version of uv"
    )


def _options_for(files: Sequence[str], own_tag: str, pythons: Collection[str]) -> list[str]:
    """Return the options with which another machine takes these files."""
    wheels = [each for each in files if each.endswith(".whl")]
    # A source archive or a pure wheel may be missing because only this system needs it.
    platforms = set(filter(None, map(_platform_of, wheels))) or {own_tag}
    of_wheels = {f"3.{match[1]}" for each in wheels if (match := _CPYTHON.search(each))}
    return [
        *(f"--platform {platform}" for platform in sorted(platforms)),
        *(f"--python {version}" for version in sorted(of_wheels or pythons)),
    ]


def _platform_of(wheel: str) -> str:
    """Return the platform of a wheel without a version; "" if it is not for one platform.

    With a tag such as manylinux_2_5_x86_64, all other packages would have to run on that glibc too.
    """
    # A wheel may have several tags for one platform, which are separated by dots.
    tag = wheel.rpartition("-")[2].partition(".")[0]
    if match := _VERSIONED_TAG.fullmatch(tag):
        return f"{match[2].replace('arm64', 'aarch64')}-{_SYSTEMS[match[1]]}"
    return tag if re.fullmatch(r"win\w+", tag) else ""


def _named(names: Sequence[str]) -> str:
    more = f" and {len(names) - MAX_NAMED} more" if len(names) > MAX_NAMED else ""
    return ", ".join(names[:MAX_NAMED]) + more
