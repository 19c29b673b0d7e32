"""The packages that a command line asks for by name, as `pipx install black` does. Pure.

They are in no file of a project, so advice on how to get them has to name them. A word that is
mistaken for a package would have the user fetch a stranger's. So what follows an option counts as
its value, unless the option is known to have none.
"""

from __future__ import annotations

import re
from itertools import pairwise
from typing import TYPE_CHECKING

from dpip.tools.programs import program_of

if TYPE_CHECKING:
    from collections.abc import Sequence

MAX_NAMED = 20
_INSTALLS = frozenset({"install", "download", "add"})
_OF_PACKAGES = frozenset({"--with", "--from", "--spec"})
_SWITCHES = (
    r"-[UIqv]+|--(?:upgrade|user|pre|quiet|verbose|force|force-reinstall|reinstall|system|dev"
    r"|no-deps|no-cache|no-cache-dir|break-system-packages|include-deps)|--[\w-]+=.*"
)
_REQUIREMENT = r"[A-Za-z0-9][\w.-]*(?:\[[\w.,-]+\])? *(?:[<>=!~]=?[\w.*+!<>=~, ]+)?"
_FILES = (".whl", ".zip", ".gz", ".txt", ".py", ".toml")


def named_packages(argv: Sequence[str]) -> list[str]:
    """Return the requirements in a command of pip, uv, uvx or pipx, except paths and URLs."""
    program = program_of(argv)
    if program not in {"pip", "pipx", "uv", "uvx"}:
        return []
    start = next(at for at in range(1, len(argv) + 1) if program_of(argv[:at]) == program)
    found: list[str] = []
    words = ["run"] if program == "uvx" else []
    has_source = False
    for before, arg in pairwise(("", *argv[start:])):
        option, _, value = arg.partition("=")
        if before in _OF_PACKAGES or (option in _OF_PACKAGES and value):
            has_source |= not {before, option}.isdisjoint(_OF_PACKAGES - {"--with"})
            found.append(arg if before in _OF_PACKAGES else value)
        elif arg.startswith("-") or (
            before.startswith("-") and not re.fullmatch(_SWITCHES, before)
        ):
            continue
        elif words[-1:] == ["run"]:
            # `uv run pytest` starts a program of the project. The rest is for the program.
            found += [] if has_source or (program == "uv" and words == ["run"]) else [arg]
            break
        elif _INSTALLS.intersection(words[-1:]):
            found.append(arg)
        else:
            words.append(arg)
    if words[:1] == ["python"]:
        return []  # `uv python install 3.13`
    # uvx writes `ruff@0.5` for `ruff==0.5`.
    found = [re.sub(r"@(?=\d)", "==", each.removesuffix("@latest")) for each in found]
    valid = (x for x in found if re.fullmatch(_REQUIREMENT, x) and not x.endswith(_FILES))
    return list(dict.fromkeys(valid))[:MAX_NAMED]
