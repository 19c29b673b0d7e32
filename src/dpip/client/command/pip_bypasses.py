"""Finds options that may make pip bypass dpip's proxy, such as `--proxy`.

dpip gives pip a proxy in its environment variables. The proxy leads to the node, which enforces the
user's rules, such as blocked releases. Without the proxy, none apply.

New versions of pip add options, so this module reports all that are not known to be safe, which are
those in `base/pip/option_table.py` except `BYPASSES`.

It looks wherever pip reads options: on its command line, in variables, in its configuration, in
requirements files, and in the settings of tools that start it.

pip is not always the command itself. It may be a part of it, as in `uv run pip install six` or
`sh -c 'pip install six'`, or be started by a program that dpip cannot see into, such as `make`.
Arguments are checked for each pip that can be found, and settings for any command that may run one.

In a call that is not certain, an argument that could be either an option or a value is treated as
an option. `run/without_node.py` decides whether a reported option stops the command.
"""

from __future__ import annotations

import os
import re
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from dpip.base.pip.config import in_file, option_names, option_of, settings_on
from dpip.base.pip.option_table import options_of, options_of_files
from dpip.base.pip.program import configuration, environment_python
from dpip.base.system.places import PIP_FILE, environment_of, environment_program
from dpip.base.system.programs import find_program
from dpip.base.system.venv_file import venv_in
from dpip.client.command.pip_commands import LOCAL, REMOTE
from dpip.tools import TOOLS
from dpip.tools.calls import is_proxy_variable, passed_to_pip
from dpip.tools.pip import PIP
from dpip.tools.uv import UV

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from dpip.client.command.command_files import ToolCommand
    from dpip.tools.calls import Call

BYPASSES = {
    "proxy": "use the variable HTTPS_PROXY instead",
    "no-proxy-env": "use the variable NO_PROXY instead",
}
"""The options that are known to bypass the proxy, each with a hint for the user."""
_BUILD_OPTIONS = ("config-settings", "build-option", "global-option", "install-option")
"""Options whose value goes to the build backend, and may itself begin with a dash."""
_HANDLED_VARIABLES = frozenset({"PIP_PROXY", "PIP_CONFIG_FILE"})
"""Variables that are no bypass: dpip replaces PIP_PROXY, and checks the configuration file."""
_FALSE = frozenset({"0", "n", "no", "f", "false", "off"})


class PipOption(NamedTuple):
    """An option of pip. `name` is its long name without dashes.

    `shown` tells the user where it is set, as in "--proxy" or "proxy in /etc/pip.conf".
    `is_argument` says that it is on the command line, and not in a variable or a file.
    """

    name: str
    shown: str
    is_argument: bool = False


def unsafe_options(command: ToolCommand) -> list[PipOption]:
    """Return the options that a pip of this command would get, except those known to be safe."""
    calls = _pip_calls(command)
    if command.tool is UV and not command.may_start(PIP) and not calls:
        # The command is uv and starts no pip, and uv does not read pip's settings.
        return []
    options = [option for call in calls if not _is_local(call) for option in _options_in_call(call)]
    tools = filter(command.may_start, TOOLS)
    # Several tools may read the same file.
    for path, text in dict.fromkeys(each for tool in tools for each in tool.pip_arguments(command)):
        calls.append(passed_on := passed_to_pip(text))
        options += [
            option._replace(shown=f"{option.shown} in {path}")
            for option in _options_in_call(passed_on)
        ]
    options += _options_in_settings(calls, command)
    if calls:
        for text in command.files.texts:
            options += _options_in_requirements(text)
    return [option for option in options if not is_safe(option.name)]


def is_safe(name: str) -> bool:
    """Return whether pip is known to use the proxy in its variables with this long option."""
    # The tables are made on demand, and the first has nearly all options that people use.
    tables = map(options_of, ("install", *REMOTE))
    is_known = any(f"--{name}" in table.names for table in tables)
    return name not in BYPASSES and (is_known or f"--{name}" in options_of_files().names)


def first_real_pip_option(options: Sequence[PipOption], command: ToolCommand) -> PipOption | None:
    """Return the first of `options` that is meant for pip, or None. Raises PipMissing.

    `options` are from `unsafe_options`. A command-line argument is always meant for pip. A name
    from a variable or a file counts only if the installed pip has an option of that name.
    """
    if argument := next((option for option in options if option.is_argument), None):
        return argument
    # Other programs have variables such as PIP_VERSION, so only pip can tell which are its own.
    environ = command.environ
    pythons = (python for call in _pip_calls(command) for python in _pythons(call, environ))
    python = next(filter(Path.is_file, pythons), None) or environment_python(environ)
    names = option_names(python, environ)
    return next((option for option in options if option.name in names), None)


def _pip_calls(command: ToolCommand) -> list[Call]:
    """Return the command itself if it is pip, and each pip inside it that may ask an index."""
    if command.tool is PIP:
        return command.calls_of(PIP)
    return [call for call in command.calls_of(PIP) if not REMOTE.isdisjoint(call.argv)]


def _is_local(call: Call) -> bool:
    """Return whether a call of pip certainly asks no index."""
    # In `pip --tomorrow show install six`, the name of a local command may be a value.
    return call.subcommand in LOCAL and (call.is_certain or REMOTE.isdisjoint(call.argv))


def _options_in_call(call: Call) -> Iterator[PipOption]:
    # As in `-C --jobs=2`, which is no option of pip.
    for_builds = {option.start + 1 for option in call.options if option.name in _BUILD_OPTIONS}
    for option in dict.fromkeys(call.possible_options):
        # Even an abbreviation that is ambiguous here may mean a bypass in another version of pip.
        bypass = next((name for name in BYPASSES if name.startswith(option.name)), None)
        if bypass and (option.fault == "is unknown" or bypass == option.name):
            yield PipOption(bypass, option.spelling, is_argument=True)
        elif option.start not in for_builds:
            yield PipOption(option.name, option.spelling, is_argument=True)


def _options_in_requirements(text: str) -> Iterator[PipOption]:
    """Yield the long options in the text of a requirements file."""
    # They are on lines that begin with a dash, up to any comment.
    for line in re.findall(r"(?m)^[ \t]*(-[^#\n]*)", text):
        for name in re.findall(r"(?<!\S)--([\w-]+)", line):
            yield PipOption(name, f"--{name} in a requirements file")


def _options_in_settings(calls: Sequence[Call], command: ToolCommand) -> list[PipOption]:
    """Return the options in pip's configuration files and variables.

    `calls` has each pip that was found in the command, and may be empty.
    """
    environ = command.environ
    pythons = [python for call in calls for python in _pythons(call, environ)]
    # If no Python of a pip is known, the command may still start the pip in the folder's `.venv`.
    environments = [*map(environment_of, pythons)] or [Path(venv_in(command.folder))]
    environment_files = [environment / PIP_FILE for environment in environments]
    # With this option pip ignores its variables, including the PIP_PROXY that dpip sets.
    is_isolated = any(call.may_have("isolated") for call in calls)

    def is_proxy_replaced(path: Path) -> bool:
        """Return whether dpip overrides the `proxy` in a file, which is then no bypass."""
        if is_isolated:
            return False
        if path in environment_files:
            # This is the pip.conf of an environment that may not be active, as with `pip --python
            # env install six`. `proxy/environment.py` does not read it, and so overrides its proxy
            # with PIP_PROXY only if the settings that it does read have a proxy too.
            return _has_proxy(environ)
        return True

    # For each option's name: its value, and where it is set.
    configured: dict[str, tuple[str, str]] = {}
    if environ.get("PIP_CONFIG_FILE") != os.devnull:  # that turns all files off
        for path in (*configuration(None, environ), *environment_files):
            for name, value in _options_in_file(path):
                if name == "proxy" and is_proxy_replaced(path):
                    continue
                configured.setdefault(name, (value, f"{name} in {path}"))
    if not is_isolated:
        # Variables override files: PIP_NO_PROXY_ENV=0 turns off what pip.conf has turned on.
        for variable, value in environ.items():
            if variable.startswith("PIP_") and value and variable not in _HANDLED_VARIABLES:
                configured[option_of(variable.removeprefix("PIP_"))] = value, variable
    for variable, value in (pair for call in calls for pair in call.variables):
        if is_proxy_variable(variable):
            # This replaces the variable with which dpip names its proxy.
            configured["proxy"] = value or "none", variable
        elif variable.startswith("PIP_") and value and variable not in _HANDLED_VARIABLES:
            configured[option_of(variable.removeprefix("PIP_"))] = value, variable
    # The files' values have been filtered already, but not those of the variables.
    return [
        PipOption(name, shown)
        for name, (value, shown) in configured.items()
        if _may_take_effect(name, value)
    ]


def _has_proxy(environ: Mapping[str, str]) -> bool:
    return bool(settings_on(["proxy"], environ).get("proxy"))


def _options_in_file(path: Path) -> Iterator[tuple[str, str]]:
    # pip reports invalid files itself.
    with suppress(ValueError):
        for section in in_file(path).values():
            yield from (
                (key, text) for key, text in section.items() if text and _may_take_effect(key, text)
            )


def _may_take_effect(name: str, value: str) -> bool:
    """Return False only for `no-proxy-env` with a false value, which is known to be harmless.

    For an option that dpip does not know, "false" may be just what turns the proxy off.
    """
    return name != "no-proxy-env" or value.lower() not in _FALSE


def _pythons(call: Call, environ: Mapping[str, str]) -> Iterator[Path]:
    """Yield the Python that runs this pip, and any given by `--python` or PIP_PYTHON."""
    if program := find_program(call.argv[0]):
        yield environment_program(environment_of(Path(program).absolute()))
    named = [option.value for option in call.possible_options if option.name == "python"]
    for value in filter(None, (*named, environ.get("PIP_PYTHON"))):
        path = Path(value).absolute()
        # `--python` takes the folder of an environment as well as a program.
        yield environment_program(path) if path.is_dir() else path
