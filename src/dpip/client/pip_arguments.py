"""The options of `pip install`, from every place where pip reads them.

dpip compiles bytecode only for a command that it understands. An unknown or abbreviated option on
the command line may mean anything, so nothing is returned for it. Configuration files are read
here, because `pip config` would take as long as pip's own start.
"""

from __future__ import annotations

import argparse
import configparser
import os
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple, NoReturn

from dpip.base.errors import UsageError
from dpip.base.http.pip_config import configuration

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

_FLAGS = (
    "--dry-run",
    # These make no difference to dpip.
    "--upgrade -U --ignore-installed -I --force-reinstall --no-deps --no-dependencies --pre",
    "--prefer-binary --ignore-requires-python --no-index --no-cache-dir --no-cache --verbose -v",
    "--quiet -q --user --no-user --no-input --no-color --no-clean --require-hashes",
    "--disable-pip-version-check --no-warn-script-location --no-warn-conflicts",
    "--break-system-packages --no-build-isolation --use-pep517 --require-virtualenv",
)
_VALUES = (
    "--target -t", "--prefix", "--root",
    # Nor do these.
    "--requirement -r --constraint -c --editable -e --no-binary --only-binary",
    "--index-url -i --pypi-url --find-links -f --extra-index-url",
    "--platform --abi --python-version --implementation --cache-dir --log --log-file --local-log",
    "--report --progress-bar --root-user-action --timeout --default-timeout --src",
    "--retries --trusted-host --exists-action --config-settings -C --upgrade-strategy",
)  # fmt: skip
_COMPILE = ("--compile", "--no-compile")
_NOT_FOLLOWED = ("--python", "--isolated")
"""Settings that count as unknown. On the command line, every option that is not listed does."""
_FALSE = frozenset({"", "0", "n", "no", "f", "false", "off"})


class PipArguments(NamedTuple):
    """A `pip install` that installs for `python`."""

    python: Path
    options: argparse.Namespace


def read_arguments(command: Sequence[str], environ: Mapping[str, str]) -> PipArguments | None:
    """Return the options of `PYTHON -m pip install …`; None for any other command."""
    if tuple(command[1:3]) != ("-m", "pip") or "--" in command:
        return None
    python, arguments, parser = Path(command[0]), command[3:], _Parser()
    if len(arguments) > 1 and arguments[0] == "--python" and Path(arguments[1]).is_file():
        python, arguments = Path(arguments[1]).absolute(), arguments[2:]
    try:
        configured = [*_from_files(python, environ), *_from_variables(environ)]
        options = parser.parse_intermixed_args([*configured, *arguments])
    except (UsageError, OSError, ValueError, configparser.Error):
        return None
    return PipArguments(python, options)


class _Parser(argparse.ArgumentParser):
    def __init__(self) -> None:
        super().__init__(usage="pip", add_help=False, allow_abbrev=False)
        self.add_argument("command", choices=["install"])
        self.add_argument("names", nargs="*")
        self.add_argument(*_COMPILE, action="store_true", dest="has_compile_option")
        for names in _FLAGS:
            self.add_argument(*names.split(), action="store_true")
        for names in _VALUES:
            self.add_argument(*names.split())

    def error(self, message: str) -> NoReturn:
        raise UsageError(message)


def _from_files(python: Path, environ: Mapping[str, str]) -> Iterator[str]:
    if environ.get("PIP_CONFIG_FILE") == os.devnull:
        return
    for path in filter(Path.is_file, configuration(python, environ)):
        file = configparser.RawConfigParser()
        file.read(path)
        for section in filter(file.has_section, ("global", "install")):
            for key, value in file.items(section):
                yield from _as_options(key, value)


def _from_variables(environ: Mapping[str, str]) -> Iterator[str]:
    for name, value in environ.items():
        if name.startswith("PIP_"):
            yield from _as_options(name.removeprefix("PIP_"), value)


def _as_options(key: str, value: str) -> list[str]:
    option = "--" + key.lower().replace("_", "-").removeprefix("--")
    if option in _COMPILE:
        # Whatever the value: for pip, `no-compile = false` means not to compile.
        return [option]
    if option in " ".join(_FLAGS).split():
        return [] if value.lower() in _FALSE else [option]
    is_relevant = option in (*" ".join(_VALUES).split(), *_NOT_FOLLOWED)
    return [f"{option}={value}"] if is_relevant and value else []
