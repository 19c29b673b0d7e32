"""Finds options that may make pip bypass dpip's proxy, such as `--proxy`.

dpip gives pip a proxy in its environment variables. The proxy leads to the node, dpip's caching
server, which enforces the user's rules, such as blocked releases. Without the proxy, none apply.

New versions of pip add options, so this module lists the options that are known to be safe, and
reports all others. It looks wherever pip reads options: on its command line, in variables, in its
configuration, in requirements files, and in the settings of tools that start it.

pip is not always the command itself. It may be a part of it, as in `uv run pip install six` or
`sh -c 'pip install six'`, or be started by a program that dpip cannot see into, such as `make`.
Arguments are checked for each pip that can be found, and settings for any command that may run one.

This module does not know which of pip's options take a value. So an argument that could be either
an option or a value is treated as an option. `run/without_node.py` decides whether a reported
option stops the command.
"""

from __future__ import annotations

import os
import re
from contextlib import suppress
from itertools import pairwise
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from dpip.base.pip.config import in_file, option_names, option_of, settings_on
from dpip.base.pip.program import configuration, environment_python
from dpip.base.system.places import PIP_FILE, environment_of, environment_program
from dpip.base.system.programs import find_program
from dpip.base.system.venv_file import venv_in
from dpip.client.command.pip_commands import LOCAL, REMOTE
from dpip.tools import TOOLS, commands_in_scripts, option_values, package_tool
from dpip.tools.pip import PIP
from dpip.tools.uv import mentions_uv, mentions_uv_run

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

    from dpip.client.command.command_files import ToolCommand

_SAFE_NAMES = """
    abi all-releases break-system-packages build-constraint build-option cache-dir cert
    check-build-dependencies client-cert compile config-settings constraint debug default-timeout
    dest destination-dir destination-directory disable-pip-version-check dry-run editable exclude
    exclude-editable exists-action extra-index-url find-links force-reinstall format global-option
    group hash help ignore-installed ignore-requires-python implementation include-editable index
    index-url install-option isolated json keyring-provider local local-log log log-file no-binary
    no-build-isolation no-cache-dir no-clean no-color no-compile no-dependencies no-deps no-index
    no-input no-python-version-warning no-require-hashes no-use-pep517 no-user no-verify
    no-warn-conflicts no-warn-script-location not-required only-binary only-dependencies only-deps
    only-final outdated output path platform pre prefer-binary prefix progress-bar pypi-url python
    python-version quiet refresh-package report require-hashes require-venv require-virtualenv
    requirement requirements-from-script resume-retries retries root root-user-action source
    source-dir source-directory src target timeout trusted-host upgrade upgrade-strategy
    uploaded-prior-to uptodate use-deprecated use-feature use-pep517 user verbose version wheel-dir
"""
SAFE = frozenset(_SAFE_NAMES.split())
"""The options of pip 23.0 to 26.3 with which it still uses the proxy in its variables."""
BYPASSES = {
    "proxy": "use the variable HTTPS_PROXY instead",
    "no-proxy-env": "use the variable NO_PROXY instead",
}
"""The options that are known to bypass the proxy, each with a hint for the user."""
_SAFE_LETTERS = re.compile(r"-[hIlqUuVv]*(?:[Ccdefiortw].*)?", re.DOTALL)
"""Short options such as `-qUr FILE`: flags, then perhaps one that takes the rest as its value."""
_BUILD_OPTIONS = frozenset(
    {"-C", "--config-settings", "--build-option", "--global-option", "--install-option"}
)
"""Options whose value goes to the build backend, and may itself begin with a dash."""
_PIP_ARGS_OPTIONS = frozenset({"--pip-args", "--extra-pip-args"})
"""Options of pip-tools, pipx and pipenv whose value is passed on to pip."""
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
    pip_commands = list(_pip_commands(command.argv))
    if command.tool.reads_uv_settings and not command.may_start(PIP) and not pip_commands:
        # The command is uv and starts no pip, and uv does not read pip's settings.
        return []
    options = [
        option
        for arguments in pip_commands
        if not _is_local(arguments)
        for option in _options_in_arguments(arguments)
    ]
    tools = filter(command.may_start, TOOLS)
    # Several tools may read the same file.
    for path, text in dict.fromkeys(each for tool in tools for each in tool.pip_arguments(command)):
        pip_commands.append(passed_on := _passed_on(text))
        options += [
            option._replace(shown=f"{option.shown} in {path}")
            for option in _options_in_arguments(passed_on)
        ]
    options += _options_in_settings(pip_commands, command)
    if pip_commands:
        for text in command.files.texts:
            options += _options_in_requirements(text)
    return [option for option in options if option.name not in SAFE]


def first_real_pip_option(options: Sequence[PipOption], command: ToolCommand) -> PipOption | None:
    """Return the first of `options` that is meant for pip, or None. Raises PipMissing.

    `options` are from `unsafe_options`. A command-line argument is always meant for pip. A name
    from a variable or a file counts only if the installed pip has an option of that name.
    """
    if argument := next((option for option in options if option.is_argument), None):
        return argument
    # Other programs have variables such as PIP_VERSION, so only pip can tell which are its own.
    pip_commands = _pip_commands(command.argv)
    environ = command.environ
    pythons = (python for arguments in pip_commands for python in _pythons(arguments, environ))
    python = next(filter(Path.is_file, pythons), None) or environment_python(environ)
    names = option_names(python, environ)
    return next((option for option in options if option.name in names), None)


def _pip_commands(command: Sequence[str]) -> Iterator[Sequence[str]]:
    """Yield the commands that start pip: also in `sh -c`, `uv run pip` and `--pip-args`."""
    if package_tool(command).takes_pip_options:
        yield command
        return
    for arguments in (command, *commands_in_scripts(command)):
        if pip := _trailing_pip_command(arguments):
            yield pip
        for before, arg in pairwise(("", *arguments)):
            name, _, value = arg.partition("=")
            if before in _PIP_ARGS_OPTIONS:
                # pip-compile --pip-args '--retries 1'
                yield _passed_on(arg)
            elif name in _PIP_ARGS_OPTIONS:
                # pipenv sync --extra-pip-args=--pre
                yield _passed_on(value)


def _passed_on(text: str) -> list[str]:
    """Return the command of pip that gets the options in a text, as that of `--pip-args`."""
    # The tools split the text like a shell, so quotes must not hide an option.
    return ["pip", "install", *re.sub(r"""['"\\]""", "", text).split()]


def _trailing_pip_command(arguments: Sequence[str]) -> Sequence[str]:
    """Return the command of pip at the end of another, as in `timeout 60 pip install six`."""
    start = len(arguments)
    for position in range(len(arguments)):
        # In `uv run --with pip pip install six`, the first `pip` is a package.
        is_package = position > 0 and arguments[position - 1] in {"--with", "--from"}
        if not is_package and package_tool(arguments[position:]).takes_pip_options:
            start = position
            break
    before, pip = arguments[:start], arguments[start:]
    if mentions_uv(before) and not mentions_uv_run(before):
        return ()  # `uv pip install` is a command of uv, with options of its own
    if REMOTE.isdisjoint(pip):
        return ()  # `npm install pip --save` runs no pip, and `pip show` asks no index
    return pip


def _is_local(arguments: Sequence[str]) -> bool:
    """Return whether a command of pip certainly asks no index."""
    # The name of a local command is not enough: in `pip --log show install six`, it is a value.
    return REMOTE.isdisjoint(arguments) and not LOCAL.isdisjoint(arguments)


def _options_in_arguments(arguments: Sequence[str]) -> Iterator[PipOption]:
    # The options before the argument that names pip are Python's.
    start = 0
    for position in range(len(arguments)):
        if package_tool(arguments[: position + 1]).takes_pip_options:
            start = position
            break
    for previous, arg in pairwise(arguments[start:]):
        if not arg.startswith("-") or _SAFE_LETTERS.fullmatch(arg):
            continue
        # Skip the value of a build option, as in `-C --build-option=x`. But never skip a proxy
        # option: in `--log -C --proxy=URL`, `-C` is the log's name, and pip obeys `--proxy`.
        looks_like_bypass = arg.startswith(("--pro", "--no-pro"))
        if previous in _BUILD_OPTIONS and not looks_like_bypass:
            continue
        shown = arg.partition("=")[0]
        name = shown.removeprefix("--")
        if name and name not in SAFE:
            # pip accepts abbreviations. Bypasses are tried first, as `--pro` may mean `--proxy`.
            # If the full name turns out to be a safe one, `unsafe_options` drops it.
            name = next((full for full in (*BYPASSES, *SAFE) if full.startswith(name)), name)
            yield PipOption(name, shown, is_argument=True)


def _options_in_requirements(text: str) -> Iterator[PipOption]:
    """Yield the long options in the text of a requirements file."""
    # They are on lines that begin with a dash, up to any comment.
    for line in re.findall(r"(?m)^[ \t]*(-[^#\n]*)", text):
        for name in re.findall(r"(?<!\S)--([\w-]+)", line):
            yield PipOption(name, f"--{name} in a requirements file")


def _options_in_settings(
    pip_commands: Sequence[Sequence[str]], command: ToolCommand
) -> list[PipOption]:
    """Return the options in pip's configuration files and variables.

    `pip_commands` has the arguments of each pip that was found in the command, and may be empty.
    """
    environ = command.environ
    pythons = [python for arguments in pip_commands for python in _pythons(arguments, environ)]
    # If no Python of a pip is known, the command may still start the pip in the folder's `.venv`.
    environments = [*map(environment_of, pythons)] or [Path(venv_in(command.folder))]
    environment_files = [environment / PIP_FILE for environment in environments]
    # With this option pip ignores its variables, including the PIP_PROXY that dpip sets.
    is_isolated = any("--isolated" in arguments for arguments in pip_commands)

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
    # The files' values have been filtered already, but not those of the variables.
    return [
        PipOption(name, shown)
        for name, (value, shown) in configured.items()
        if _may_take_effect(name, value)
    ]


def _has_proxy(environ: Mapping[str, str]) -> bool:
    return bool(environ.get("PIP_PROXY") or settings_on(["proxy"], environ).get("proxy"))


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


def _pythons(arguments: Sequence[str], environ: Mapping[str, str]) -> Iterator[Path]:
    """Yield the Python that runs this pip, and any given by `--python` or PIP_PYTHON."""
    if program := find_program(arguments[0]):
        yield environment_program(environment_of(Path(program).absolute()))
    for value in filter(None, (*option_values(arguments, "--python"), environ.get("PIP_PYTHON"))):
        path = Path(value).absolute()
        # `--python` takes the folder of an environment as well as a program.
        yield environment_program(path) if path.is_dir() else path
