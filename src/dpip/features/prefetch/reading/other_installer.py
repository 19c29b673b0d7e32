"""The settings of pip for a file that dpip takes for uv's, and the other way round.

Both tools install a requirements file or a plain pyproject.toml, and nothing in such a file says
which one will. That matters only if the other tool has settings that change its choice.
"""

from __future__ import annotations

import os
from contextlib import suppress
from typing import TYPE_CHECKING

from dpip.base.errors import UsageError
from dpip.base.pip.config import install_settings
from dpip.features.prefetch.concerns import Concern, ConcernKind
from dpip.features.prefetch.reading.settings import is_package
from dpip.features.prefetch.reading.tools import advice_to_lock, is_deciding, tool_of
from dpip.resolver.inputs import PROJECT_FILE, ProjectFolder, parse_dependency
from dpip.tools.uv import UV
from dpip.tools.uv_settings import settings_of_uv

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from dpip.resolver.project_files import ProjectFiles
    from dpip.resolver.search.facts import Requirement


def about_settings_of_pip(path: Path, files: ProjectFiles) -> Iterator[Concern]:
    """Yield a doubt if pip has settings for a project that is uv's only because uv is installed."""
    if path.name != PROJECT_FILE or not tool_of(path).reads_uv_settings:
        return
    if not is_package(path, files):
        return
    if ProjectFolder(path.parent, files).root.document.find("tool", UV.name) is not None:
        return
    names = set()
    for setting in install_settings("", os.environ):
        is_obeyed = setting.effect == "obeyed" and setting.switch is not False
        if is_obeyed and (is_deciding(setting.name) or setting.name == "extra-index-url"):
            names.add(setting.name)
    if names:
        yield Concern(
            ConcernKind.OTHER_TOOL,
            f"it is resolved for uv, which ignores pip's {', '.join(sorted(names))}",
            "for pip, name a requirements file beside it with the line `.` instead; for uv,"
            f" {advice_to_lock(path)}",
        )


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
