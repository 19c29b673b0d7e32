"""A cache of pip's output, because starting pip takes half a second.

The key of an entry is the command, the Python, and the variables that pip reads. An entry is valid
as long as pip and its configuration files have the same size, time and inode. Output with an "@" is
not cached, because it may contain a password.
"""

from __future__ import annotations

import contextlib
import json
from hashlib import blake2b
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.files.cache_directory import default_directory, state, write_without_sync
from dpip.base.pip.program import configuration, pip_of

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence


FOLDER = "pip"
PLACE_VARIABLES = frozenset(
    {"HOME", "USERPROFILE", "APPDATA", "XDG_CONFIG_HOME", "XDG_CONFIG_DIRS"}
)
"""Variables that decide where pip looks for its files."""


def cached_output(
    python: Path, arguments: Sequence[str], environ: Mapping[str, str], ask: Callable[[], str]
) -> str:
    """Return the result of `ask`, from the cache if it is still valid."""
    installed = pip_of(python)
    if installed is None:
        # Nothing would show that this pip has been upgraded.
        return ask()
    variables = sorted(
        (name, value)
        for name, value in environ.items()
        if name.startswith("PIP_") or name in PLACE_VARIABLES
    )
    question = json.dumps([str(python), *arguments, variables])
    # Variables may contain secrets, so only a digest of them is stored.
    digest = blake2b(question.encode("utf-8", "surrogateescape"), digest_size=20).hexdigest()
    # Files that do not exist count too, so that a new one is noticed.
    states = [state(str(path)) for path in (python, installed, *configuration(python, environ))]
    place = Path(default_directory()) / FOLDER / digest
    with contextlib.suppress(OSError, ValueError, LookupError, TypeError):
        cached = json.loads(place.read_text("utf-8"))
        if cached["states"] == states and isinstance(cached["answer"], str):
            return cached["answer"]
    answer = ask()
    if "@" not in answer:
        # The cache only saves time; a full or read-only disk must not fail the command.
        with contextlib.suppress(OSError):
            for folder in (place.parent.parent, place.parent):
                folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            write_without_sync(
                str(place), json.dumps({"states": states, "answer": answer}).encode()
            )
    return answer
