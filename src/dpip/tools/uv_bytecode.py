"""Whether a command asks uv to compile bytecode, and for which environment.

Only a call that dpip fully understands counts. For any other, uv compiles as always.
https://docs.astral.sh/uv/reference/settings/#compile-bytecode
"""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from dpip.base.option_parser import END_OF_OPTIONS
from dpip.base.system.venv_file import VENV, venv_in
from dpip.tools.programs import program_at
from dpip.tools.uv_merge import is_variable_on
from dpip.tools.uv_settings import settings_of_call
from dpip.tools.uv_workspace import workspace_root

if TYPE_CHECKING:
    from collections.abc import Mapping

    from dpip.tools.calls import Call
    from dpip.tools.model import CommandLine
    from dpip.tools.uv_merge import UvSettings

VARIABLE = "UV_COMPILE_BYTECODE"
_OPTION = "compile-bytecode"
_LEFT_TO_UV = (
    # These compile nothing.
    "no-compile-bytecode", "dry-run", "check", "help", "show-settings",
    # These choose another environment.
    "target", "prefix", "script", "active", "isolated", "no-system",
    # A second run of the command would print its result again.
    "output-format",
)  # fmt: skip
_SETTINGS_LEFT_TO_UV = ("target", "prefix", "system")
_VARIABLES_LEFT_TO_UV = ("PYC_INVALIDATION_MODE", "UV_ISOLATED", "UV_PIP_SYSTEM_PYTHON")
_FOR_FINDING = frozenset(
    {"directory", "project", "config-file", "no-config", "cache-dir", "no-cache", "offline"}
    | {"managed-python", "no-managed-python", "python-preference"}
)
"""The options that `uv python find` needs, to find the same Python in the same way."""


class CompileRequest(NamedTuple):
    """A call of uv that would install and then compile."""

    argv: list[str]
    """The same call, which compiles nothing unless it has `VARIABLE`."""
    find_python: list[str]
    """The command that prints its Python, or the one from which it would create an environment."""
    needs_virtual: bool
    """Whether it would pass over that Python unless that is in a virtual environment."""
    project_environment: Path | None
    """For `uv sync`, the environment. It need not exist, and uv may replace it."""
    subcommand: str
    is_quiet: bool


def compile_request(command: CommandLine) -> CompileRequest | None:
    """Return how a command would compile; None if it would not, or if that is not certain."""
    call, environ = command.call, command.environ
    if not _is_plain_install(command):
        return None
    settings = settings_of_call(call, command.folder, environ)
    if not _asks_to_compile(call, settings, environ) or _is_left_to_uv(call, settings, environ):
        return None
    passed_on = (option for option in call.options if option.name in _FOR_FINDING)
    spans = dict.fromkeys((option.start, option.end) for option in passed_on)
    find_python = [call.argv[0], "python", "find"]
    find_python += [word for start, end in spans for word in call.argv[start:end]]
    python = call.value("python") or environ.get("UV_PYTHON")
    environment, needs_virtual = None, False
    if call.subcommand == "sync":
        if (root := workspace_root(command.project)) is None:
            return None
        environment = Path(venv_in(root, environ.get("UV_PROJECT_ENVIRONMENT") or VENV))
        find_python += ["--system", *filter(None, [python])]
    else:
        # With any request, `uv python find` ignores .python-version, as `uv pip` does.
        python = python or str(settings.value("python") or "default")
        is_system = call.has("system") or is_variable_on(environ, "UV_SYSTEM_PYTHON")
        find_python += ["--no-project", *["--system"] * is_system, python]
        needs_virtual = not is_system
    return CompileRequest(
        argv=[*call.argv_without(_OPTION), f"--no-{_OPTION}"],
        find_python=find_python,
        needs_virtual=needs_virtual,
        project_environment=environment,
        subcommand=call.subcommand,
        is_quiet=call.has("quiet"),
    )


def _is_plain_install(command: CommandLine) -> bool:
    """Return whether a command is uv itself, with no shell or other program before it."""
    call = command.call
    return (
        call.subcommand in {"sync", "pip install", "pip sync"}
        and call.is_certain
        and call.argv == tuple(command.argv)
        and program_at(call.argv) == ("uv", 1)
        and END_OF_OPTIONS not in call.argv
    )


def _asks_to_compile(call: Call, settings: UvSettings, environ: Mapping[str, str]) -> bool:
    if VARIABLE in environ:
        # What any other value means beside an option or a setting depends on the version of uv.
        return is_variable_on(environ, VARIABLE)
    return call.has(_OPTION) or settings.value(_OPTION) is True


def _is_left_to_uv(call: Call, settings: UvSettings, environ: Mapping[str, str]) -> bool:
    return (
        call.has(*_LEFT_TO_UV)
        or any(settings.value(key) is not None for key in _SETTINGS_LEFT_TO_UV)
        or any(name in environ for name in _VARIABLES_LEFT_TO_UV)
    )
