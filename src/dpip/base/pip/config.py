"""The settings in the files and variables of the user's pip.

pip has no stable Python API. The folders of its files are read from one small module; if that has
changed, its command line is asked. Starting pip takes half a second, and most commands need its
configuration. So pip is asked only if one of its possible files mentions the option
(`settings_on`), and its answer is cached.
"""

from __future__ import annotations

import configparser
import json
import os
import re
import sys
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from dpip.base.errors import UsageError
from dpip.base.files.config_lines import ADDED, restore
from dpip.base.http.connection_settings import ConnectionSettings, from_environment
from dpip.base.http.own_urls import OwnUrls
from dpip.base.pip.options import PipSetting, combine
from dpip.base.pip.output_cache import PLACE_VARIABLES, cached_output
from dpip.base.pip.program import (
    CONFIGURED_PYTHON,
    PipMissing,
    configuration,
    environment_python,
    last_line,
    run_pip,
    run_python,
)
from dpip.base.pip.variables import absolute_path
from dpip.base.system.places import PIP_FILE

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

_FOLDERS = """
import json, os, sys
try:
    from pip._internal.utils.appdirs import site_config_dirs, user_config_dir
    old = os.path.join(os.path.expanduser("~"), "pip" if os.name == "nt" else ".pip")
    user = [old, user_config_dir("pip")]
    folders = {"global": site_config_dirs("pip"), "user": user, "site": [sys.prefix]}
except (ImportError, TypeError):
    folders = {}
print("\\n" + json.dumps(folders))
"""
"""Prints the folders of pip's files by kind, in a tenth of the time that pip takes to start."""
_KINDS = ("global", "user", "site", "env")
"""The kinds of pip's files. Each overrides those before it; "env" is PIP_CONFIG_FILE."""
_CONNECTION = {
    "proxy": "PIP_PROXY",
    "cert": "PIP_CERT",
    "client-cert": "PIP_CLIENT_CERT",
    "trusted-host": "PIP_TRUSTED_HOST",
}
"""pip's options on connections, with their variables."""


class PipSettings(NamedTuple):
    """pip's settings by section. As in `pip config list`, the variables are under ":env:"."""

    values: Mapping[str, Mapping[str, str]] = {}
    invalid_files: tuple[Path, ...] = ()
    """Their settings are missing. pip itself refuses to run with such a file."""

    def sections(self, command: str) -> list[Mapping[str, str]]:
        """Return the sections that a command of pip reads. The last has priority."""
        return [self.values.get(name, {}) for name in ("global", command, ":env:")]

    def get(self, key: str, command: str = "install") -> str | None:
        """Return the value that a command of pip would use."""
        values = (section.get(key) for section in reversed(self.sections(command)))
        return next(filter(None, values), None)


def pip_settings(
    environ: Mapping[str, str], *, before_setup: bool = False, environment: Path | None = None
) -> PipSettings:
    """Return the settings in pip's files and variables. Raises PipMissing.

    `pip config list` would not do: newer pips print the values of all files, sorted by their path.

    With `environment`, that is for the pip in there. It may have come with a repository, so it is
    not started, and no pip gets to see its configuration, which can name a Python to run.
    """
    possible = _possible_files(environ)
    if not (possible and (environment or any(map(os.path.isfile, possible)))):
        return read_settings((), environ)
    files = pip_files(environ)
    if environment is not None:
        files["site"] = [environment / PIP_FILE]
    return read_settings(in_order(files), environ, before_setup=before_setup)


def in_order(files: Mapping[str, Iterable[Path]]) -> list[Path]:
    """Return pip's files, given by kind, in the order in which they override each other."""
    return [path for kind in _KINDS for path in files.get(kind, ())]


def read_settings(
    paths: Iterable[Path], environ: Mapping[str, str], *, before_setup: bool = False
) -> PipSettings:
    """Return the settings in pip's variables, and in files that each override those before."""
    if environ.get("PIP_CONFIG_FILE") == os.devnull:
        # This is how pip is told to read no file at all.
        paths = ()
    values = {":env:": in_variables(environ)}
    invalid = []
    for path in filter(os.path.isfile, paths):
        try:
            sections = in_file(path, before_setup=before_setup)
        except ValueError:
            invalid.append(path)
            continue
        for section, options in sections.items():
            values.setdefault(section, {}).update(options)
    return PipSettings(values, tuple(invalid))


def install_settings(
    own_url: str, environ: Mapping[str, str], environment: Path | None = None
) -> tuple[PipSetting, ...]:
    """Return the settings that `pip install` would apply, in its order. Raises UsageError.

    Those of `dpip setup` are left out, and so is the node at `own_url` among the extra indexes.
    `environment` is as for `pip_settings`.
    """
    pip = pip_settings(environ, before_setup=True, environment=environment)
    if pip.invalid_files:
        # It may have a safeguard such as `only-binary`. pip does not go on without it either.
        raise UsageError(
            f"cannot read pip's settings in {pip.invalid_files[0]}",
            hint="`pip config list` says what is wrong",
        )
    settings = []
    for setting in combine(pip.sections("install")):
        if setting.name == "extra-index-url" and OwnUrls(own_url).is_node(setting.value):
            continue
        if setting.effect or _is_new_option(setting.key, environ):
            settings.append(setting)
    return tuple(settings)


def _is_new_option(key: str, environ: Mapping[str, str]) -> bool:
    """Return whether an unknown key is for `pip install`, and not for another command."""
    if key == "config-file":
        return False
    try:
        return key in option_names(environment_python(environ), environ)
    except PipMissing:
        return False


def in_file(path: Path, *, before_setup: bool = False) -> dict[str, dict[str, str]]:
    """Return the settings in one of pip's files by section. Raises ValueError if it is invalid.

    `before_setup` takes back the changes of `dpip setup`.
    """
    try:
        text = path.read_text()
    except OSError:
        return {}  # as for pip
    return in_text(restore(text) if before_setup else text)


def in_text(text: str) -> dict[str, dict[str, str]]:
    """Like `in_file`, for the content of a file."""
    parser = configparser.RawConfigParser()
    try:
        parser.read_string(text)
    except configparser.Error as error:
        raise ValueError(str(error).splitlines()[0]) from None
    return {
        section: {option_of(key): value for key, value in parser.items(section)}
        for section in parser.sections()
    }


def in_variables(environ: Mapping[str, str]) -> dict[str, str]:
    """Return the settings in the variables that begin with `PIP_`."""
    own = (name for name in environ if name.startswith("PIP_"))
    return {option_of(name.removeprefix("PIP_")): environ[name] for name in own}


def option_of(key: str) -> str:
    """Return the option that a key stands for; pip takes `NO_PROXY_ENV` for `no-proxy-env`."""
    return key.lower().replace("_", "-").removeprefix("--")


def option_names(python: Path, environ: Mapping[str, str]) -> list[str]:
    """Return the long options in the help of `pip install`, without their dashes.

    They tell pip's own variables from those of other programs, such as PIP_VERSION.
    """

    def ask() -> str:
        text = run_pip(python, "install", "--help", environ=environ)
        return " ".join(re.findall(r"--([a-z][a-z0-9-]*)", text))

    return cached_output(python, ["option names"], environ, ask).split()


def pip_files(environ: Mapping[str, str]) -> dict[str, list[Path]]:
    """Return the configuration files that pip looks for, by kind; pip edits the last of each.

    Raises PipMissing.
    """
    try:
        files = _files_of(environment_python(environ), environ)
    except PipMissing:
        # An environment's pip stops working when its Python is upgraded. The files still say where
        # the user's packages come from.
        files = _files_of(Path(sys.executable), environ)
    active = None if environ.get(CONFIGURED_PYTHON) else environ.get("VIRTUAL_ENV")
    if active and os.path.isfile(Path(active, PIP_FILE)):  # noqa: PTH113 - it raises no error
        # It may have no pip that could be asked, but `pip --python` reads its file all the same.
        files["site"] = [Path(active, PIP_FILE)]
    return files


def _possible_files(environ: Mapping[str, str]) -> list[Path]:
    """Return a superset of `pip_files` without asking pip; empty if no settings are to be read."""
    if environ.get("PIP_CONFIG_FILE") == os.devnull:
        # This is how pip is told to read no file at all.
        return []
    try:
        return configuration(environment_python(environ), environ)
    except PipMissing:
        # Without pip, as on a machine that has only uv, there are no files of pip's to follow.
        return []


def _files_of(python: Path, environ: Mapping[str, str]) -> dict[str, list[Path]]:
    ask = partial(run_python, [python, "-c", _FOLDERS], environ)
    places = {name: value for name, value in environ.items() if name in PLACE_VARIABLES}
    folders = json.loads(last_line(cached_output(python, [_FOLDERS], places, ask)))
    if not folders:
        return _files_from_command(python, environ)
    files = {kind: [Path(each, PIP_FILE) for each in paths] for kind, paths in folders.items()}
    return with_named_file(files, environ)


def with_named_file(
    files: Mapping[str, list[Path]], environ: Mapping[str, str]
) -> dict[str, list[Path]]:
    """Add PIP_CONFIG_FILE to files by kind. If it exists, pip skips those of the user."""
    files = dict(files)
    if named := environ.get("PIP_CONFIG_FILE"):
        files["env"] = [Path(named)]
        if os.access(named, os.F_OK):
            del files["user"]
    return files


def _files_from_command(python: Path, environ: Mapping[str, str]) -> dict[str, list[Path]]:
    """Return `pip_files` by starting pip.

    `pip config debug` prints kinds, their files, and the values in those, each further indented:

        global:
          /etc/pip.conf, exists: True
            global.timeout: 60
    """

    def ask() -> str:
        # Only the paths are kept, because values may be passwords.
        by_kind: dict[str, list[str]] = {}
        kind = ""
        for line in run_pip(python, "config", "debug", environ=environ).splitlines():
            if not line.startswith(" "):
                kind = line.rstrip(":")
                continue
            is_value = line.startswith("   ")
            path = line.rpartition(", exists: ")[0].strip()
            if path and not is_value:
                by_kind.setdefault(kind, []).append(path)
        return json.dumps(by_kind)

    files = json.loads(cached_output(python, ["files"], environ, ask))
    return {kind: [*map(Path, paths)] for kind, paths in files.items()}


def _variable(option: str) -> str:
    return f"PIP_{option.upper().replace('-', '_')}"


def connection_settings(
    environ: Mapping[str, str] = os.environ,
    environment: Path | None = None,
    *,
    command: str = "install",
) -> ConnectionSettings:
    """Return how a command of the user's pip connects, whichever index is asked."""
    pip = settings_on(_CONNECTION, environ, environment)
    # pip's settings are written as its variables, so that one function ranks them against those
    # of other programs, such as HTTPS_PROXY.
    named = {name: text for key, name in _CONNECTION.items() if (text := pip.get(key, command))}
    settings = from_environment({**environ, **named})
    # The node has another working directory.
    return settings._replace(
        certificates=tuple(map(absolute_path, settings.certificates)),
        client_certificate=absolute_path(settings.client_certificate),
    )


def settings_on(
    options: Iterable[str], environ: Mapping[str, str], environment: Path | None = None
) -> PipSettings:
    """Like `pip_settings`, but without the files if they cannot decide any of these options."""
    undecided = [option for option in options if not environ.get(_variable(option))]
    for path in _possible_files(environ):
        # A search of the text is enough: a false hit, say in a comment, only costs time.
        text = _text(path).lower().replace("_", "-")
        if environment is not None or any(option in text for option in undecided):
            return pip_settings(environ, environment=environment)
    return read_settings((), environ)


def settings_without_python(environ: Mapping[str, str]) -> PipSettings:
    """Like `pip_settings`, but from the documented paths, so that no Python is started."""
    return read_settings(filter(os.path.isfile, _possible_files(environ)), environ)


def is_set_up(environ: Mapping[str, str]) -> bool:
    """Return whether `dpip setup` has written to a file that pip may read."""
    return any(ADDED in _text(path) for path in _possible_files(environ))


def _text(path: Path) -> str:
    try:
        return path.read_text("utf-8", "replace")
    except OSError:
        return ""
