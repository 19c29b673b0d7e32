"""The options of `pip install` and `pip download`, from every place where pip reads them.

dpip helps pip only with a command that it understands. An unknown or abbreviated option on the
command line may mean anything, so nothing is returned for it. Configuration files are read here,
because `pip config` would take as long as pip's own start.
"""

from __future__ import annotations

import argparse
import configparser
import os
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple, NoReturn

from dpip.errors import UsageError
from dpip.http.pip_config import configuration

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

_FLAGS = (
    "--upgrade -U", "--ignore-installed -I --force-reinstall", "--no-deps --no-dependencies",
    "--pre", "--prefer-binary", "--ignore-requires-python", "--no-index", "--dry-run",
    "--no-cache-dir --no-cache", "--verbose -v",
    # These make no difference to dpip.
    "--quiet -q --user --no-user --no-input --no-color --no-clean --require-hashes",
    "--disable-pip-version-check --no-warn-script-location --no-warn-conflicts",
    "--break-system-packages --no-build-isolation --use-pep517 --require-virtualenv",
)  # fmt: skip
_VALUES = (
    "--target -t", "--prefix", "--root", "--python-version", "--implementation", "--cache-dir",
    "--log --log-file --local-log",
    # Nor do these, or they only make pip fetch more.
    "--dest -d --report --progress-bar --root-user-action --timeout --default-timeout --src",
    "--retries --trusted-host --exists-action --config-settings -C --upgrade-strategy",
)  # fmt: skip
_LISTS = (
    "--requirement -r", "--constraint -c", "--editable -e", "--index-url -i --pypi-url",
    "--no-binary", "--only-binary", "--find-links -f --extra-index-url", "--platform", "--abi",
)  # fmt: skip
_COMPILE = ("--compile", "--no-compile")
_NOT_FOLLOWED = ("--python", "--uploaded-prior-to", "--isolated", "--group")
"""Settings that count as unknown. On the command line, every option that is not listed does."""
_FALSE = frozenset({"", "0", "n", "no", "f", "false", "off"})


class PipArguments(NamedTuple):
    """A command of pip, which is installed for `pip_python` and works for `python`.

    `options.index_url` begins with `indexes_in_files`, whose priorities are not known.
    """

    pip_python: Path
    python: Path
    options: argparse.Namespace
    indexes_in_files: list[str]


def read_arguments(command: Sequence[str], environ: Mapping[str, str]) -> PipArguments | None:
    """Return the options of `PYTHON -m pip install|download …`; None for any other command."""
    if tuple(command[1:3]) != ("-m", "pip") or "--" in command:
        return None
    python, words, parser = Path(command[0]), command[3:], _Parser()
    if len(words) > 1 and words[0] == "--python" and Path(words[1]).is_file():
        python, words = Path(words[1]).absolute(), words[2:]
    try:
        name = parser.parse_intermixed_args(words).command
        in_files = [*_from_files(python, name, environ)]
        options = parser.parse_intermixed_args([*in_files, *_from_variables(environ), *words])
    except (UsageError, OSError, ValueError, configparser.Error):
        return None
    indexes = parser.parse_args([name, *in_files]).index_url
    return PipArguments(Path(command[0]), python, options, indexes)


class _Parser(argparse.ArgumentParser):
    def __init__(self) -> None:
        super().__init__(usage="pip", add_help=False, allow_abbrev=False)
        self.add_argument("command", choices=["install", "download"])
        self.add_argument("names", nargs="*")
        self.add_argument(*_COMPILE, action="store_true", dest="has_compile_option")
        for names in _FLAGS:
            self.add_argument(*names.split(), action="store_true")
        for names in _VALUES:
            self.add_argument(*names.split())
        for names in _LISTS:
            self.add_argument(*names.split(), action="append", default=[])

    def error(self, message: str) -> NoReturn:
        raise UsageError(message)


def _from_files(python: Path, command: str, environ: Mapping[str, str]) -> Iterator[str]:
    if environ.get("PIP_CONFIG_FILE") == os.devnull:
        return
    for path in filter(Path.is_file, configuration(python, environ)):
        file = configparser.RawConfigParser()
        file.read(path)
        for section in filter(file.has_section, ("global", command)):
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
    if option in " ".join(_LISTS).split():
        return [f"{option}={word}" for word in value.split()]
    is_relevant = option in (*" ".join(_VALUES).split(), *_NOT_FOLLOWED)
    return [f"{option}={value}"] if is_relevant and value else []
