"""The everyday commands of the README and the guides, with their results on a fresh machine.

A *story* is a list of commands that share a project and a machine, and run in that order. Each
prints its result, or leaves it in the project's environment.
"""

import re
from typing import NamedTuple

from tests.lib.network import PUBLIC, PUBLIC_FILES

LAMP = {"lamp 1.0 by PyPI", "bulb 2.0 by PyPI"}
DESK, ROOM = {"desk 1.0 by PyPI"}, {"room 1 by its author"}
FILES = {"lamp-1.0", "bulb-2.0"}
WITH_SEEDS = FILES | {"pip-1.0", "setuptools-1.0", "wheel-1.0"}
PINS = {"lamp==1.0", "bulb==2.0"}


def installed(machine, _output):
    return machine.installed()


def found(pattern):
    """Return a reader of all that matches in the output of a command."""
    return lambda _machine, output: set(re.findall(pattern, output))


wheels = found(r"(\w+-[\d.]+)-py3-none-any\.whl")
pins = found(r"(?m)^\w+==[\d.]+")
hosts = found(r"https?://(?:[^/@\s]*@)?([^/:\s]+)")
verdict = found(r"1 project: 1 (\w+)")
last_line = found(r"(.+)\n\Z")


class Command(NamedTuple):
    """Lines for a shell, how their result is read, and what that is on a fresh machine."""

    lines: str
    read: object
    fresh: set
    is_on_closed_machine: bool = False
    """Whether it runs on another machine, which has no network, and the files of the project."""


_SNAPSHOT = "dpip snapshot create -o ../../app.car > ~/said 2>&1 || { cat ~/said; exit 1; }"
_SHOW = "dpip snapshot show --json ../../app.car"
_TRIAL = """
    sed -n '/^  ($/,/^    dpip \\(run\\|install\\)/p' ~/said > ~/trial
    echo 'find "$trial" .venv -name lamp.py | xargs cat; )' >> ~/trial
    bash ~/trial
"""
"""Pastes the printed lines into a new shell, and looks at the result before it is removed."""


def _carrying(install, result=LAMP, files=WITH_SEEDS):
    """Return the commands that take a project across an air gap."""
    return {
        "snapshot create": Command(f"{_SNAPSHOT}\n{_SHOW}", wheels, files),
        "printed trial": Command(_TRIAL, found(r"# (lamp .*)"), {"lamp 1.0 by PyPI"}),
        "snapshot use": Command(
            f"dpip snapshot use ../../app.car; {install}", installed, result, True
        ),
    }


def _project_of(tool, install, result=LAMP, files=WITH_SEEDS):
    """Return the story of a project with a lock file."""
    relock = f"mv {tool}.lock ~/before; trap 'mv ~/before {tool}.lock' EXIT"
    relock += f"; dpip run -- {tool} lock; cmp -s {tool}.lock ~/before && echo same || echo other"
    return {
        "prefetch": Command("dpip prefetch --build", verdict, {"stored"}),
        f"run {install}": Command(f"dpip run -- {install}", installed, result),
        f"run {tool} lock": Command(relock, last_line, {"same"}),
        **_carrying(f"dpip run -- {install}", result, files),
    }


_PYLOCK = "> /dev/null 2> ~/said || { cat ~/said; exit 1; }; cat pylock.toml; rm pylock.toml"
STORIES = {
    "install": {
        "install": Command("dpip install -r requirements.txt", installed, LAMP),
        "download": Command("dpip download -d ~/wheels lamp; ls ~/wheels", wheels, FILES),
        "run pip": Command("dpip run -- pip install lamp", installed, LAMP),
        "run uv pip": Command("dpip run -- uv pip install lamp", installed, LAMP),
        "block": Command(
            "dpip block bulb==2.0 --why drill; dpip install lamp; dpip block --undo bulb==2.0",
            installed,
            {"lamp 1.0 by PyPI", "bulb 1.0 by PyPI"},
        ),
        "status": Command("dpip status > /dev/null; echo ok", last_line, {"ok"}),
    },
    "resolve": {
        "resolve": Command("dpip resolve -r requirements.txt", pins, PINS),
        "resolve --universal": Command("dpip resolve lamp --universal", pins, PINS),
        "resolve --emit-index-url": Command(
            "dpip resolve -q lamp --emit-index-url", hosts, {PUBLIC}
        ),
        "resolve pylock": Command(
            f"dpip resolve lamp -o pylock.toml {_PYLOCK}", hosts, {PUBLIC, PUBLIC_FILES}
        ),
        "lock": Command(f"dpip lock lamp {_PYLOCK}", hosts, {PUBLIC_FILES}),
        "run uv pip compile": Command("dpip run -- uv pip compile requirements.txt", pins, PINS),
        "pack": Command(
            "dpip pack -q lamp -m lamp -o ~/a.pyz; python -m zipfile -e ~/a.pyz ~/packed"
            "; cat ~/packed/*.json",
            hosts,
            {PUBLIC_FILES},
        ),
    },
    "pip": {
        "prefetch": Command("dpip prefetch", verdict, {"stored"}),
        "prefetch --check": Command("dpip prefetch --check", verdict, {"stored"}),
        "prefetch --build": Command("dpip prefetch --build", verdict, {"stored"}),
        "prefetch -- pip": Command(
            "dpip prefetch --json -- pip install -q desk", wheels, {"desk-1.0"}
        ),
        "prefetch -- uv pip": Command(
            "dpip prefetch --json -- uv pip install -q glue", wheels, {"glue-1.0"}
        ),
        "wheelhouse": Command(
            "dpip snapshot create --format wheelhouse -o ~/house; find ~/house",
            wheels,
            WITH_SEEDS | {"desk-1.0", "glue-1.0"},
        ),
        **_carrying("dpip install lamp desk", LAMP | DESK, WITH_SEEDS | {"desk-1.0", "glue-1.0"}),
    },
    "uv": _project_of("uv", "uv sync --locked", LAMP | ROOM, WITH_SEEDS | {"glue-1.0"}),
    "poetry": _project_of("poetry", "poetry install"),
    "pdm": _project_of("pdm", "pdm sync"),
    "share": {
        "publish": Command(
            "dpip install lamp; name=$(dpip index publish | head -n 1)"
            '; dpip ipfs ls "/ipns/$name/lamp"',
            wheels,
            {"lamp-1.0"},
        ),
        "backup": Command(
            "dpip node backup ~/b.tar; dpip node restore --home ~/restored ~/b.tar"
            "; dpip store verify --home ~/restored --json",
            found(r'"findings": \[\]'),
            {'"findings": []'},
        ),
        "mirror": Command(
            "dpip mirror init --yes -r requirements.txt; dpip mirror sync",
            found("complete"),
            {"complete"},
        ),
    },
}
