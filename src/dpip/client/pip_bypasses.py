"""Whether the options of pip may take it past the proxy, and so past the node and its rules.

pip gains options, so those are listed that are known to be safe. They count wherever pip reads
them: on its command line, in variables, in its configuration and in requirements files.
"""

from __future__ import annotations

import configparser
import os
import re
import shlex
from contextlib import suppress
from itertools import groupby, pairwise
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from dpip.base.http.pip_config import configuration, environment_python, option_names, settings_on
from dpip.base.system.places import PIP_FILE, environment_of, environment_program
from dpip.base.system.programs import find_program
from dpip.client.command_files import option_values, read_files
from dpip.client.processes import package_tool

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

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
"""The others, with their hints."""
_SAFE_LETTERS = re.compile(r"-[hIlqUuVv]*(?:[Ccdefiortw].*)?", re.DOTALL)
_FOR_BUILDS = frozenset(
    {"-C", "--config-settings", "--build-option", "--global-option", "--install-option"}
)
"""Options whose values look like options."""
_FOR_PIP = frozenset({"--pip-args", "--extra-pip-args"})
"""Options of pip-tools, pipx and pipenv."""
_COMMANDS = frozenset({"download", "index", "install", "list", "lock", "search", "wheel"})
_LOCAL_COMMANDS = frozenset(
    {"cache", "check", "completion", "config", "freeze", "hash", "inspect", "show", "uninstall"}
)
"""These ask no index, whatever their options are."""
_SUBSTITUTION = re.compile(r"\$\(([^()]*)\)|`([^`]*)`")
_HANDLED = frozenset({"PIP_PROXY", "PIP_CONFIG_FILE"})
"""dpip replaces the first, and reads the file of the second."""
_FALSE = frozenset({"0", "n", "no", "f", "false", "off"})


class PipOption(NamedTuple):
    """An option by its long name without dashes, and how to tell the user where it is."""

    name: str
    shown: str
    is_argument: bool = False


def unsafe_options(
    command: Sequence[str], folder: Path, environ: Mapping[str, str]
) -> list[PipOption]:
    """Return the options that a pip of this command would get, except those known to be safe."""
    pips = list(_pip_commands(command))
    if Path(command[0]).stem == "uv" and "run" not in command and not pips:
        # uv reads nothing of this.
        return []
    found = [option for words in pips if not _is_local(words) for option in _in_arguments(words)]
    found += _in_settings(pips, folder, environ)
    for text in read_files(command, folder, environ).texts if pips else ():
        for line in re.findall(r"(?m)^[ \t]*(-[^#\n]*)", text):
            names = re.findall(r"(?<!\S)--([\w-]+)", line)
            found += [PipOption(name, f"--{name} in a requirements file") for name in names]
    return [option for option in found if option.name not in SAFE]


def first_unknown(
    options: Sequence[PipOption], command: Sequence[str], environ: Mapping[str, str]
) -> PipOption | None:
    """Return the first of these options that pip may obey. Raises PipMissing."""
    if argument := next((option for option in options if option.is_argument), None):
        return argument
    # Other programs have variables such as PIP_VERSION, so only pip can tell which are its own.
    pythons = (python for words in _pip_commands(command) for python in _pythons(words, environ))
    python = next(filter(Path.is_file, pythons), None) or environment_python(environ)
    names = option_names(python, environ)
    return next((option for option in options if option.name in names), None)


def _pip_commands(command: Sequence[str]) -> Iterator[Sequence[str]]:
    """Yield the commands that start pip: also in `sh -c`, `uv run pip` and `--pip-args`."""
    if package_tool(command) == "pip":
        yield command
        return
    scripts = [word for word in command if len(word.split()) > 1]
    for words in (command, *(each for script in scripts for each in _shell_commands(script))):
        starts = (at for at in range(len(words)) if package_tool(words[at:]) == "pip")
        at = next((at for at in starts if words[at - 1] not in {"--with", "--from"}), len(words))
        # `uv pip` is a command of uv, and `npm install pip` is none of pip.
        is_of_uv = any(Path(word).stem == "uv" for word in words[:at]) and "run" not in words[:at]
        if not is_of_uv and not _COMMANDS.isdisjoint(words[at:]):
            yield words[at:]
        for before, word in pairwise(("", *words)):
            name, _, value = word.partition("=")
            if before in _FOR_PIP or name in _FOR_PIP:
                yield ["pip", *(word if before in _FOR_PIP else value).split()]


def _shell_commands(text: str) -> list[list[str]]:
    """Return the commands that a word has for a shell."""
    if inner := _SUBSTITUTION.search(text):
        # In `pip install $(find . -name x) --upgrade`, pip gets the last option but not the first.
        outer = f"{text[: inner.start()]}VALUE{text[inner.end() :]}"
        return _shell_commands(outer) + _shell_commands(inner[1] or inner[2] or "")
    lexer = shlex.shlex(text.replace("\\\n", ""), posix=True, punctuation_chars=";&|()\n")
    lexer.whitespace, lexer.whitespace_split, lexer.commenters = " \t\r", True, ""
    try:
        words = list(lexer)
    except ValueError:
        words = text.split()
    groups = groupby(words, lambda word: bool(re.fullmatch(r"[;&|\n]+", word.strip("()"))))
    return [list(group) for is_separator, group in groups if not is_separator]


def _is_local(words: Sequence[str]) -> bool:
    # Either word may be a value, as in `pip --log show install six`.
    return _COMMANDS.isdisjoint(words) and not _LOCAL_COMMANDS.isdisjoint(words)


def _in_arguments(words: Sequence[str]) -> Iterator[PipOption]:
    # The options before the word that names pip are Python's.
    start = next((at for at in range(len(words)) if package_tool(words[: at + 1]) == "pip"), 0)
    for before, word in pairwise(words[start:]):
        # `before` may be a value itself, as in `--log -C --proxy=URL`, so a bypass always counts.
        is_for_build = before in _FOR_BUILDS and not word.startswith(("--pro", "--no-pro"))
        if is_for_build or not word.startswith("-") or _SAFE_LETTERS.fullmatch(word):
            continue
        shown = word.partition("=")[0]
        name = shown.removeprefix("--")
        if name and name not in SAFE:
            # pip takes the beginning of a name. `--pro` is a bypass for some of its commands.
            name = next((each for each in (*BYPASSES, *SAFE) if each.startswith(name)), name)
            yield PipOption(name, shown, is_argument=True)


def _in_settings(
    pips: Sequence[Sequence[str]], folder: Path, environ: Mapping[str, str]
) -> list[PipOption]:
    pythons = [python for words in pips for python in _pythons(words, environ)]
    # Any other command may start the pip of the project.
    places = [*map(environment_of, pythons)] or [folder / ".venv"]
    own_files = [place / PIP_FILE for place in places]
    is_isolated = any("--isolated" in words for words in pips)
    found: dict[str, tuple[str, str]] = {}
    if environ.get("PIP_CONFIG_FILE") != os.devnull:  # that turns all files off
        for path in (*configuration(None, environ), *own_files):
            for name, value in _in_file(path):
                # PIP_PROXY replaces a proxy that dpip has found. It may miss an environment's own.
                if (
                    name != "proxy"
                    or is_isolated
                    or (path in own_files and not _has_proxy(environ))
                ):
                    found.setdefault(name, (value, f"{name} in {path}"))
    for variable, value in () if is_isolated else environ.items():
        if variable.startswith("PIP_") and value and variable not in _HANDLED:
            found[_name(variable.removeprefix("PIP_"))] = value, variable
    return [PipOption(name, shown) for name, (value, shown) in found.items() if _is_on(name, value)]


def _has_proxy(environ: Mapping[str, str]) -> bool:
    return bool(environ.get("PIP_PROXY") or settings_on(["proxy"], environ).get("proxy"))


def _in_file(path: Path) -> Iterator[tuple[str, str]]:
    file = configparser.RawConfigParser()
    # pip reports invalid files itself.
    with suppress(ValueError, configparser.Error):
        file.read(path)
    for section in file.sections():
        settings = ((_name(key), value) for key, value in file.items(section))
        yield from ((name, value) for name, value in settings if value and _is_on(name, value))


def _name(key: str) -> str:
    return key.lower().replace("_", "-").removeprefix("--")


def _is_on(name: str, value: str) -> bool:
    """For an option that dpip does not know, "false" may be just what turns the proxy off."""
    return name != "no-proxy-env" or value.lower() not in _FALSE


def _pythons(words: Sequence[str], environ: Mapping[str, str]) -> Iterator[Path]:
    """Yield the Python that a command of pip starts with, and the one that it is told to use."""
    if program := find_program(words[0]):
        yield environment_program(environment_of(Path(program).absolute()))
    for named in filter(None, (*option_values(words, "--python"), environ.get("PIP_PYTHON"))):
        path = Path(named).absolute()
        yield environment_program(path) if path.is_dir() else path
