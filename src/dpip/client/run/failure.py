"""Explains in one line why a command has failed that ran through the node.

pip says "no matching distribution" whether a release does not exist, is blocked by the user's
rules, or is not stored while the node is offline. The node knows the difference, so after a failure
`tool_run.py` asks it with these functions. So does dpip's own resolver if it finds no solution.

A parameter `began` is the start of the command, in seconds since the epoch.
"""

from __future__ import annotations

import os
import re
import shlex
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError, NotRunning
from dpip.base.secrets.url_secrets import bare_url
from dpip.client.node import queries
from dpip.ipc.admin import MISSING, REFUSAL, WITHHELD, Admin
from dpip.settings import load as load_settings
from dpip.tools import environment_managers_in, named_packages
from dpip.tools.files import nearest
from dpip.tools.pip import PIP
from dpip.tools.uv import UV

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence
    from pathlib import Path

    from dpip.client.command.command_files import ToolCommand
    from dpip.ipc.answers import RefusalJson
    from dpip.tools import CommandLine

MAX_COMMAND = 1000
"""The most characters of a command line that are repeated in a hint."""
_COMMAND_PLACEHOLDER = "{command}"
_NOT_STORED = frozenset({"project-not-found", "not-stored"})
"""The errors with which an offline node answers a request for something that it lacks."""
_UNPRINTABLE = re.compile(r"[\x00-\x20\x7f-\x9f\u2028\u2029]+")


def failure_reason(
    began: float, command: CommandLine | None = None, *, should_mention_offline: bool = True
) -> str:
    """Return the most likely reason in one line; empty if the node knows none.

    With the `command` that has failed, the advice about a blocked release fits its project.

    Pass `should_mention_offline=False` if `offline_message` has already told the user that the node
    is offline and lacks something, so that this is not said twice.
    """
    reason = next(_reasons(began, command, should_mention_offline=should_mention_offline), "")
    return _UNPRINTABLE.sub(" ", reason).strip()


def ignored_trust_hint(command: CommandLine) -> str:
    """Return advice if a command has a `--trusted-host` that counted for no tool; else ""."""
    named = command.possible_values(PIP, "trusted-host")
    named += command.possible_values(UV, "allow-insecure-host")
    obeyed = {*PIP.trusted_hosts(command), *UV.trusted_hosts(command)}
    # uv also takes a URL, of which only the host counts.
    named = [host.rpartition("://")[2].partition("/")[0] for host in named]
    if obeyed.issuperset(named):
        return ""
    return (
        "dpip cannot tell which requests should get this command's `--trusted-host`, and has"
        " ignored it; if you need it, set PIP_TRUSTED_HOST or UV_INSECURE_HOST"
    )


def offline_message(began: float, command: ToolCommand) -> str:
    """Return what the command could not get without a network, and how to prefetch it; or ""."""
    requirements = "\n".join(named_packages(command.argv).requirements)
    command_line = command_to_prefetch(command)
    missing_lock = ""
    if not requirements and not command_line and _has_to_lock(command):
        missing_lock = command.tool.lock_name
    # A command line may have secrets, and the query may end up in the node's log. So the node gets
    # a placeholder, which is replaced in its answer.
    placeholder = _COMMAND_PLACEHOLDER if command_line else ""
    try:
        admin = queries.admin(load_settings().home)
        # The node lists what it has lacked since `began`. It words its advice on `dpip prefetch`
        # from the requirements, the command line, or the name of a lock file that is still missing.
        line = admin.get(
            MISSING,
            since=began,
            named=requirements,
            program=placeholder,
            missing_lock=missing_lock,
            command=os.getpid(),
        )
    except DpipError:
        return ""
    return _UNPRINTABLE.sub(" ", line.replace(_COMMAND_PLACEHOLDER, command_line))


def _has_to_lock(command: CommandLine) -> bool:
    """Return whether a command works on a project that has no lock file yet."""
    tool = command.tool
    if not (tool.lock_name and tool.project_file and tool.uses_project(command)):
        return False
    writes_no_lock = tool.lock_files(command) == []  # None would mean that dpip cannot tell.
    if writes_no_lock or command.call.has("no-project"):
        return False
    has_project = nearest(tool.project_file, command.project) is not None
    return has_project and nearest(tool.lock_name, command.project) is None


def command_to_prefetch(command: ToolCommand) -> str:
    """Return the command line to suggest for `dpip prefetch -- COMMAND`, without secrets.

    That form runs a command to see what it downloads. The result is "" if there is no need for
    it, because the command's arguments and files show which packages it uses.
    """
    packages = named_packages(command.argv)
    is_unknown_program = not command.tool.is_known and not packages.requirements
    must_be_run = (
        # With an option such as `--index-url`, the names alone do not identify the packages.
        packages.may_be_elsewhere
        or is_unknown_program
        # It locks the dependencies of all platforms, of which `--with` would fetch only this one's.
        or command.call.subcommand == "add"
        # Programs such as tox and pre-commit install packages by settings of their own.
        or environment_managers_in(command.argv)
        # A script with inline metadata has requirements of its own, and ignores the project.
        or command.script_metadata()
    )
    if not must_be_run:
        return ""
    return shlex.join(map(bare_url, command.argv))[:MAX_COMMAND]


def no_solution_reason(projects: Sequence[str], began: float) -> str:
    """Return why the node lacks or withholds files of the projects in a conflict, or ""."""
    home = load_settings().home
    try:
        return withheld_reason(home, projects) or failure_reason(began)
    except DpipError:
        return ""


def withheld_reason(home: Path, projects: Sequence[str]) -> str:
    """Return why the node's rules hide files of one of some projects, or "" if they hide none.

    `projects` are normalized names. Raises DpipError if the node cannot be asked.
    """
    # The names are sent in a URL, whose length is limited.
    notice = queries.admin(home).get(WITHHELD, names=",".join(projects[:100]))
    return f"{notice['message']}; {notice['hint']}" if notice else ""


def _is_mere_outage(refusal: RefusalJson) -> bool:
    """Return whether an index has not responded, and the node has no particular advice on that."""
    from dpip.simple.repository import NoResponse  # noqa: PLC0415 - rarely needed

    return refusal["hint"] == NoResponse.default_hint


def _reasons(
    began: float, command: CommandLine | None, *, should_mention_offline: bool
) -> Iterator[str]:
    """Yield why a command may have failed; the most likely reason first."""
    home = load_settings().home
    try:
        node = queries.running(home)
        recent = Admin(home, node).get(REFUSAL, since=began, command=os.getpid())
        refusal = recent["refusal"]  # an error with which the node has answered a request, if any
        is_offline = queries.is_offline(node.url)
        has_error_besides_cache_miss = refusal and refusal["error"] not in _NOT_STORED
        if is_offline and not should_mention_offline and not has_error_besides_cache_miss:
            return  # `offline_message` has said all that there is to say.
        if refusal and not should_mention_offline and _is_mere_outage(refusal):
            return  # The same holds if the network is gone.
        # The tool itself reports a project that does not exist, so only a hint would add anything.
        if refusal and (refusal["error"] != "project-not-found" or refusal["hint"]):
            hint = refusal["hint"]
            if command and refusal["error"] == "blocked":
                from dpip.client.command import upgrades  # noqa: PLC0415 - rarely needed

                hint = upgrades.hint_for_project(command, refusal["project"], hint)
            yield "; ".join(filter(None, (refusal["message"], hint)))
        if is_offline:
            yield "the node works offline: it has only what is stored"
        if not recent["requests"]:
            # The problems of the node do not explain a command that has not used it.
            return
        for problem in queries.readiness(home, node.url).get("problems", ()):
            if problem["part"] == "store":
                continue  # A failure to store fails no tool, and `ProxyReport` has a line for it.
            detail: str = problem.get("detail", "")
            text = f"{problem['message']} {detail}".rstrip()
            separator = " " if text.endswith(".") else "; "
            yield f"{text}{separator}{problem['hint']}"
    except NotRunning as error:
        yield f"{error.message}; the next command starts one"
    except DpipError:
        return  # A failed search for the reason must not replace the command's own error.
