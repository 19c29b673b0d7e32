"""The settings of `uv pip` for a file that dpip takes for pip's.

Both tools install a requirements file or a plain pyproject.toml, and nothing in such a file says
which one will. That matters only if uv has settings that change its choice.
"""

from __future__ import annotations

import os
from contextlib import suppress
from typing import TYPE_CHECKING

from dpip.base.errors import UsageError
from dpip.resolver.inputs import parse_dependency
from dpip.tools.uv_settings import settings_of_uv

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from dpip.resolver.search.facts import Requirement


def older_choices_of_uv_pip(path: Path) -> Iterator[str]:
    """Yield the names of the settings with which `uv pip` takes older releases than pip does."""
    settings = settings_of_uv((), path.absolute().parent, os.environ).for_pip()
    for key in ("exclude-newer", "resolution"):
        if (value := settings.value(key)) and value != "highest":
            yield key


def limits_of_uv_pip(path: Path) -> Iterator[Requirement]:
    """Yield the constraints and overrides with which `uv pip` would install a file."""
    # The variables name files, which `ignored_settings` reports.
    environ = {**os.environ, "UV_CONSTRAINT": "", "UV_OVERRIDE": ""}
    settings = settings_of_uv((), path.absolute().parent, environ).for_pip()
    for key in ("constraint-dependencies", "override-dependencies"):
        for line in settings.joined(key):
            with suppress(UsageError):  # uv reports invalid settings itself.
                yield parse_dependency(str(line))
