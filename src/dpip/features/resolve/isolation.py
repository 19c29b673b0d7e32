"""`--isolated`: a resolve that depends only on its command line, its files and the indexes.

The command runs without the variables of pip, uv and dpip, and with an empty home. So no code has
to know of the option, and builds are isolated in the same way.

Isolation must not be a way around a safeguard. So the command stops if the real home has rules, or
if it would ask PyPI for names that are on a configured index.
"""

from __future__ import annotations

import os
import tempfile
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING

from dpip import settings
from dpip.base.errors import UsageError
from dpip.base.http.urls import index_root, is_on_web, local_path
from dpip.base.pip.config import install_settings
from dpip.features.guard.policy.in_force import rules_in_force
from dpip.features.resolve.indexes import (
    configured_environment,
    replacement_for_public_index,
    stands_for_default,
)
from dpip.projects.uv import asked_indexes, settings_of_uv_pip

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator

    from dpip.features.resolve.inputs import CommandInputs

_OF_THE_HOME = ("DPIP_HOME", "DPIP_TEAM", "DPIP_DATABASE_URL")
"""These say whose rules apply."""


def refuse_rules() -> None:
    """Raise UsageError if only the home's node could give the right result."""
    environ = {name: value for name, value in os.environ.items() if not name.startswith("DPIP_")}
    environ |= {name: os.environ[name] for name in _OF_THE_HOME if name in os.environ}
    loaded = settings.load(environ=environ)
    if loaded.team or rules_in_force(loaded).changes_pages:
        raise UsageError(
            f"{loaded.home} has a team, rules, private names, routes or a followed index, which"
            " --isolated would ignore",
            hint="leave out --isolated, or set DPIP_HOME to an empty folder",
        )


def configured_indexes() -> list[str]:
    """Return where the settings of dpip, pip and uv take packages from, besides PyPI."""
    of_pip = install_settings(settings.load().url, os.environ, configured_environment())
    names = {"index-url", "extra-index-url"}
    if any(each.name == "no-index" and each.switch for each in of_pip):
        names.add("find-links")
    urls = [replacement_for_public_index(), *(x.value for x in of_pip if x.name in names)]
    for index in asked_indexes(settings_of_uv_pip(Path.cwd(), os.environ)):
        is_path = "://" not in index.url
        urls.append(str(index.file.parent / index.url) if index.file and is_path else index.url)
    return [url for url in urls if url and not stands_for_default(url)]


def require_index(configured: Iterable[str], given: CommandInputs) -> None:
    """Raise UsageError if the command leaves out a configured index, and names no main one."""
    if given.own_inputs.index_url or not given.index_config.indexes:
        return
    asked = (*given.index_config.indexes, *given.index_config.find_links)
    locations = set(map(_normal_location, asked))
    for url in configured:
        if _normal_location(url) not in locations:
            raise UsageError(
                f"--isolated ignores the configured index {url}, and would ask PyPI in its place",
                hint="name the index to ask with --index-url",
            )


def _normal_location(location: str) -> str:
    """Return a URL without credentials and with a final slash, or an absolute path."""
    if is_on_web(location):
        return index_root(location) or location
    with suppress(ValueError, RuntimeError):
        return os.path.realpath(local_path(location))
    return location


@contextmanager
def without_settings() -> Iterator[None]:
    """Hide the settings and variables of pip, uv and dpip from this process and its builds."""
    names = [name for name in os.environ if name.startswith(("PIP_", "UV_", "DPIP_"))]
    with tempfile.TemporaryDirectory(prefix="dpip-") as home:
        hidden = {name: os.environ.pop(name) for name in names}
        os.environ.update(PIP_CONFIG_FILE=os.devnull, DPIP_HOME=home)
        try:
            yield
        finally:
            del os.environ["PIP_CONFIG_FILE"], os.environ["DPIP_HOME"]
            os.environ.update(hidden)
