"""The settings of uv that stand for options of the command, such as UV_PYTHON and UV_CONSTRAINT.

They are needed before any input is read, so they are those of the working directory.
`projects/settings.py` reads all others.
"""

from __future__ import annotations

import os
import re
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec.structs import replace

from dpip.base.system.places import environment_of
from dpip.client.environments.target_environment import NoEnvironment, target_python, target_version
from dpip.projects.files import ProjectFiles
from dpip.projects.keys import UV_KEYS, KeyEffect
from dpip.projects.uv import settings_of_uv_pip
from dpip.resolver.markers.environment import target

if TYPE_CHECKING:
    import argparse
    from collections.abc import Collection, Sequence

    from dpip.features.resolve.options import ResolveOptions
    from dpip.tools.uv_merge import UvSettings

_FILE_VARIABLES = {
    "UV_CONSTRAINT": "constraint",
    "UV_OVERRIDE": "override",
    "UV_EXCLUDE": "excludes",
    "UV_BUILD_CONSTRAINT": "build_constraint",
}
"""Each with the option that replaces it."""


def _settings(*, is_untrusted: bool) -> UvSettings:
    if is_untrusted:
        ProjectFiles().check_uv_settings(Path.cwd())
    return settings_of_uv_pip(Path.cwd(), os.environ)


def set_switches(args: argparse.Namespace, irrelevant: Collection[str] = ()) -> None:
    """Turn on the flags that uv's settings have, unless the command line has their opposites."""
    if args.no_config:
        return
    for setting in _settings(is_untrusted=args.no_build).in_force:
        key = setting.key
        is_on = (
            UV_KEYS.get(key) is KeyEffect.SWITCH and setting.value is True and "python" not in key
        )
        if is_on and not (key in irrelevant or is_turned_off(key, vars(args).get("argv", ()))):
            setattr(args, key.replace("-", "_"), True)


def is_turned_off(key: str, argv: Sequence[str]) -> bool:
    """Return whether a command line has the opposite of a setting, as --no-generate-hashes."""
    opposite = key.removeprefix("no-") if key.startswith("no-") else f"no-{key}"
    return f"--{opposite}" in argv


def with_files_of_variables(options: ResolveOptions) -> ResolveOptions:
    """Return options with the files of constraints, overrides and exclusions in uv's variables."""
    files = {
        name: getattr(options, name) or os.environ.get(variable, "").split()
        for variable, name in _FILE_VARIABLES.items()
    }
    return replace(options, **files)


def wanted_python(options: ResolveOptions) -> str | None:
    """Return the version that uv's settings ask for; None if the user's Python meets them."""
    settings = _settings(is_untrusted=options.no_build)
    request = str(settings.value("python-version") or settings.value("python") or "")
    if not request or is_met(request, target_version(os.environ)):
        return None
    return version_in(request)


def version_in(request: str) -> str | None:
    """Return the version in a request for a Python, such as "3.12" or "/usr/bin/python3.12"."""
    found = re.fullmatch(r"(?:c?python[@-]?)?(3(?:\.\d+){1,2})", Path(request).name)
    return found[1] if found else None


def is_met(request: str, python_version: str | None) -> bool:
    """Return whether a resolve for a version is one for the Python that a setting asks for."""
    if version := version_in(request):
        return f"{target(python_version, None).python}.".startswith(f"{version}.")
    if request in {"3", "python", "python3", "cpython"}:
        return True
    with suppress(NoEnvironment, OSError):
        if python := target_python(os.environ):
            return python.samefile(request) or environment_of(python).samefile(request)
    return False
