"""Reads the present settings of pip, uv and poetry, to tell whether the plain tools use the node.

A *plain* tool is one that is run without dpip. `plain_tools.py` judges what is read here.
"""

from __future__ import annotations

import contextlib
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.pip.config import connection_settings, in_file, pip_settings
from dpip.base.pip.program import pip_of
from dpip.base.system.places import PIP_FILE, environment_program
from dpip.base.system.programs import find_program
from dpip.base.system.venv_file import venv_in
from dpip.cache.upstream_index import is_trusted_by_uv, why_unverified
from dpip.client.environments.target_environment import is_ours
from dpip.client.setup import shell_files
from dpip.client.setup.plain_tools import (
    FIRST_UV_WITH_PROXIES,
    ToolVerdict,
    broken_uv,
    bypassing_uv,
    plain_pip,
    plain_poetry,
    plain_uv,
    proxy_problem,
)
from dpip.client.setup.setup import has_mirror_plugin, poetry_file, project_uvs, read, uv_programs
from dpip.tools import TOOLS
from dpip.tools.files import read_toml
from dpip.tools.uv import PROXY_VARIABLE
from dpip.tools.uv_settings import settings_of_uv

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping


def plain_tools(folder: Path, environ: Mapping[str, str], node_url: str) -> Iterator[ToolVerdict]:
    """Yield for each installed tool whether it uses the node when run in `folder` without dpip."""
    environment = _project_environment(folder, environ)
    pip = pip_settings(environ, environment=environment)
    verdict = plain_pip(pip, node_url, overridden_by=_overriding_index(environment, environ))
    # A tool that is set up still misses the node if it sends its requests to a proxy, to which
    # 127.0.0.1 is another machine.
    yield verdict.unless(proxy_problem(environ, node_url, pip))
    problem = proxy_problem(environ, node_url)
    if find_program("uv", path=environ.get("PATH")):
        yield from (uv.unless(problem) for uv in _plain_uvs(folder, environ, node_url))
    if program := find_program("poetry", path=environ.get("PATH")):
        document, has_plugin = read_toml(poetry_file(environ)), has_mirror_plugin(Path(program))
        yield plain_poetry(document, node_url, has_plugin=has_plugin).unless(problem)
    for tool in TOOLS:
        if tool.needs_dpip_run and find_program(tool.name, path=environ.get("PATH")):
            yield ToolVerdict(tool.name, uses_node=False, reason=f"use `dpip run -- {tool.name}`")


def unverified_upstream(url: str, environ: Mapping[str, str]) -> str:
    """Return why a node with this upstream refuses plain uv or poetry; "" if it refuses neither."""
    if not (url.startswith("https:") and connection_settings(environ).is_trusted(url)):
        return ""
    refused = []
    if find_program("uv", path=environ.get("PATH")) and not is_trusted_by_uv(url):
        refused.append("uv")
    poetry = find_program("poetry", path=environ.get("PATH"))
    if poetry and has_mirror_plugin(Path(poetry)):
        refused.append("poetry")
    if not refused:
        return ""
    tools = " or ".join(refused)
    return f"{why_unverified(url, tools)}, so after `dpip setup` plain {tools} gets no packages"


def _project_environment(folder: Path, environ: Mapping[str, str]) -> Path | None:
    """Return the environment of a project, if it has pip: `.venv`, else the active one."""
    # Another user may have planted a `.venv`, as in /tmp.
    candidates = [venv_in(folder)] if is_ours(folder / ".venv") else []
    if active := environ.get("VIRTUAL_ENV"):
        candidates.append(active)
    for candidate in candidates:
        python = environment_program(candidate)
        if python.exists() and pip_of(python):
            return Path(candidate)
    return None


def _overriding_index(environment: Path | None, environ: Mapping[str, str]) -> str:
    """Describe the variable or file whose index-url overrides that of `dpip setup`; else ""."""
    if environ.get("PIP_INDEX_URL"):
        return "the variable PIP_INDEX_URL"
    paths = []
    if config_file := environ.get("PIP_CONFIG_FILE"):
        paths.append(Path(config_file))
    if environment is not None:
        paths.append(environment / PIP_FILE)
    for path in paths:
        with contextlib.suppress(ValueError):
            if any("index-url" in section for section in in_file(path).values()):
                return f"index-url from {path}"
    return ""


def _plain_uvs(folder: Path, environ: Mapping[str, str], node_url: str) -> Iterator[ToolVerdict]:
    """Yield the verdict on the first uv on PATH.

    If that one uses the node, also yield a verdict for each other uv that is too old to use it.
    """
    uv_settings = settings_of_uv((), folder, environ)
    on_path = uv_programs(environ)
    programs = [*on_path, *project_uvs(folder)]
    # An old uv that was installed after `dpip setup --uv file` stops at the settings. That is
    # reported first, even if the shell runs a newer one.
    for uv in programs:
        if broken := broken_uv(uv, [*uv_settings.files.values()]):
            yield broken
            return
    shell_uv = on_path[0] if on_path else None
    script = _command_for_variables(environ)
    verdict = plain_uv(uv_settings, environ, node_url, program=shell_uv, source_command=script)
    yield verdict
    if verdict.uses_node:
        yield from (bypassing_uv(uv) for uv in programs if uv.is_older_than(FIRST_UV_WITH_PROXIES))


def _command_for_variables(environ: Mapping[str, str]) -> str:
    """Return the shell command that sets uv's variables; "" if `dpip setup` has written none."""
    for scope in ("user", "global"):
        script = shell_files.script_path(scope, environ)
        if PROXY_VARIABLE in read(script):
            return shell_files.command_for(script)
    return ""
