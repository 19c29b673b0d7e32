"""`dpip prefetch -- COMMAND`: run a command, and add what it fetches to the project in this folder.

The command runs as under `dpip run`, but with empty caches, so that each file passes the proxy. The
proxy notes their URLs, and a wrapper around git notes the repositories (`client/git/wrapper.py`).
The result is stored as a `Recording`, whose files each later `dpip prefetch` and snapshot includes.
"""

from __future__ import annotations

import contextlib
import os
import re
import sys
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec.structs import replace

from dpip.base.units import counted
from dpip.cli.output import print_result
from dpip.cli.text import printable
from dpip.client.proxy.own_commands import HomeNode
from dpip.client.proxy.report import ProxyReport
from dpip.client.run.tool_run import run_through_node
from dpip.features.prefetch import platforms
from dpip.features.prefetch.reading import unread
from dpip.features.prefetch.reading.python_candidates import Pythons
from dpip.features.prefetch.reading.pythons import minor_version
from dpip.features.prefetch.recordings import Recording, digest_of, save_recording
from dpip.features.prefetch.running.observed_files import observed_files, wheels_in
from dpip.features.prefetch.running.scratch import scratch_folder
from dpip.features.team.status import ensure_current
from dpip.projects.uv import is_script
from dpip.resolver.markers.environment import current_target
from dpip.tools import (
    environment_managers_in,
    may_reuse_tox_environments,
    only_prints,
    package_tool,
)
from dpip.tools.calls import possible_installer_options

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from dpip.client.run.tool_additions import ToolAdditions
    from dpip.features.prefetch.recordings import RecordedFile
    from dpip.settings import Settings

_CACHE_VARIABLES = ("PIP_CACHE_DIR", "UV_CACHE_DIR", "PRE_COMMIT_HOME")
"""The caches that are emptied. Poetry's is not, because it has the user's virtual environments."""
_UV_VARIABLES = {
    # The environments outlive the cache, so they must not have symbolic links into it.
    "UV_LINK_MODE": "copy",
    # uv would ask GitHub's API for the commit of a branch, and git would never see that name.
    "UV_NO_GITHUB_FAST_PATH": "1",
}


def record(
    command: Sequence[str],
    settings: Settings,
    features: ToolAdditions,
    *,
    quiet: bool,
    as_json: bool,
) -> int:
    """Run a command and keep what it fetches; return its exit code, or 1 if something is not kept.

    Raises DpipError.
    """
    # The node is checked first: without it, the command would run for nothing.
    node = HomeNode(settings, ensure_current(settings))
    folder, report = Path.cwd(), ProxyReport(is_recording=True)
    # Tested before the command creates .tox. An empty result would not reveal reused environments:
    # `uvx tox` fetches tox itself, even if tox then fetches nothing.
    may_reuse_environments = (folder / ".tox").exists() and may_reuse_tox_environments(command)
    # Looked up first: after the command, starting a Python may run a newly installed package.
    usual_pythons = Pythons(os.environ).candidates_for_command(command)
    with scratch_folder(settings.home) as caches, _output_to_stderr(as_json):
        variables = {name: str(caches / name.lower()) for name in _CACHE_VARIABLES} | _UV_VARIABLES
        warning_without_node = "nothing is kept"
        exit_code = run_through_node(
            command, warning_without_node, features, variables=variables, report=report
        )
        built = []
        # A source archive that counts as built is taken to need nothing more. But a build without
        # isolation fetches no build requirements, so its wheel does not count.
        options = possible_installer_options(command)
        if not any(option.name.startswith("no-build-isolation") for option in options):
            built = list(wheels_in(caches))
    files, problems = observed_files(
        node, report.archive_urls, report.fetched_repositories, built, quiet=quiet
    )

    warnings = [f"not kept: {problem}" for problem in problems]
    if not files:
        warnings.append(_why_nothing_was_fetched(command))
    elif may_reuse_environments:
        warnings.append("tox may have reused environments in .tox; run this again with --recreate")
    elif exit_code:
        warnings.append(f"the command has failed with exit code {exit_code}, so it may need more")
    sys.stderr.writelines(f"warning: {printable(line)}\n" for line in warnings)

    lines = []
    if files:
        recording = _recording(command, files, usual_pythons, is_whole=not warnings)
        save_recording(settings.home, folder, replace(recording, has_failed=exit_code != 0))
        packages = counted(len({file.name for file in files}), "package")
        lines.append(f"Added {packages} to this project, for offline use and for snapshots")
    names = sorted({file.filename for file in files})
    result = {"files": names, "not_kept": problems, "exit_code": exit_code}
    print_result(result, *lines, as_json=as_json, is_prose=True)
    if exit_code:
        return exit_code
    return 1 if problems else 0


def _recording(
    command: Sequence[str],
    files: tuple[RecordedFile, ...],
    usual_pythons: Sequence[str],
    *,
    is_whole: bool,
) -> Recording:
    """Return the recording of a command. `is_whole`: it has fetched all that it needs."""
    compiled_for = platforms.pythons_of(file.filename for file in files)
    pythons = compiled_for or pythons_named_in(command) or list(usual_pythons)
    covered: tuple[str, ...] = ()
    if is_whole:
        covered = tuple(file.version for file in _files_run_by(command))
    platform = platforms.platform_of(current_target())
    return Recording(
        digest_of(command), files, platform, tuple(map(minor_version, pythons)), covered
    )


def pythons_named_in(command: Sequence[str]) -> list[str]:
    """Return the versions in arguments such as `python3.9`, `--python 3.9` and tox's `-e py39`."""
    pattern = r"(?:\bpython[ =]?3\.|\s-[pe] ?3\.|[\s,=]py3\.?)(\d\d?)\b"
    return sorted({f"3.{number}" for number in re.findall(pattern, " ".join(command))})


def _files_run_by(command: Sequence[str]) -> Iterator[unread.UnreadFile]:
    """Yield the files, such as tox.ini or a script, whose packages a command installs."""
    programs = {
        program for program in environment_managers_in(command) if not only_prints(program, command)
    }
    for file in unread.unread_files([Path.cwd()]):
        if file.kind.program in programs:
            yield file
    for argument in filter(is_script, command):
        if script := unread.unread_script(Path(argument)):
            yield script


def _why_nothing_was_fetched(command: Sequence[str]) -> str:
    tool = package_tool(command)
    if tool.clear_cache_command:
        return (
            f"the command has fetched no package. {tool.name} has a cache of its own: run"
            f" `{tool.clear_cache_command}`, and then this again with a new environment"
        )
    return (
        "the command has fetched no package. If its environments exist already, remove them and run"
        " this again; tox has --recreate for that"
    )


@contextlib.contextmanager
def _output_to_stderr(is_wanted: bool) -> Iterator[None]:
    """If wanted, send the command's standard output to standard error, to keep it out of JSON."""
    saved = os.dup(1)
    try:
        if is_wanted:
            os.dup2(2, 1)
        yield
    finally:
        os.dup2(saved, 1)
        os.close(saved)
