"""The configuration of the user's pip.

pip has no stable Python API. Its default index and the folders of its files are read from two small
modules; if those have changed, its command line is asked. dpip itself contains no index URL.

Three things make this more than reading those files:

1. Starting pip takes half a second, and most commands need its configuration. So pip is asked only
   if one of its possible files mentions the option (`settings_on`), and its answer is cached
   (`cached_output`).
2. pip may be configured to use the node, by `dpip setup` or by hand. A node that followed that
   would ask itself, so `pip_index` finds the index that pip had before.
3. A node outlives the command that starts it, and serves other shells. `user_environment` separates
   what holds for the user from what holds for one command, such as its PIP_INDEX_URL.
"""

from __future__ import annotations

import configparser
import contextlib
import json
import os
import re
import socket
import subprocess
import sys
from functools import lru_cache, partial
from hashlib import blake2b
from importlib.machinery import PathFinder
from itertools import chain
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import urlsplit

from dpip.base.cache_directory import default_directory, replace, state
from dpip.base.config_lines import restore
from dpip.base.errors import DpipError, UsageError
from dpip.base.http.connection_settings import ConnectionSettings, from_environment
from dpip.base.http.urls import index_root, origin_of
from dpip.base.pip_options import PipSetting, combine
from dpip.base.safe_path import with_safe_path
from dpip.base.system.places import PIP_FILE, environment_of, environment_program, pip_configuration
from dpip.base.system.programs import find_program

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence

_PUBLIC = """
try:
    from pip._internal.models.index import PyPI
    print(PyPI.simple_url, PyPI.file_storage_domain)
except (ImportError, AttributeError):
    pass
"""
"""Prints nothing if pip has changed this private module, so that this result is cached too.

See https://github.com/pypa/pip/blob/main/src/pip/_internal/models/index.py
"""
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
_SECTIONS = (":env:", "install", "download", "global")
"""By priority. As in `pip config list`, the variables are under ":env:"."""
_KINDS = ("global", "user", "site", "env")
"""The kinds of pip's files. Each overrides those before it; "env" is PIP_CONFIG_FILE."""
_CONNECTION = {
    "proxy": "PIP_PROXY",
    "cert": "PIP_CERT",
    "client-cert": "PIP_CLIENT_CERT",
    "trusted-host": "PIP_TRUSTED_HOST",
}
"""pip's options on connections, with their variables."""
_PROXIES = ("HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY", "NO_PROXY")
INHERITED_VARIABLES = (
    *_PROXIES, *map(str.lower, _PROXIES), "PIP_PROXY",
    "PIP_CERT", "SSL_CERT_FILE", "SSL_CERT_DIR", "REQUESTS_CA_BUNDLE",
)  # fmt: skip
"""The network variables that even an automatic node gets from the command that starts it.

Without them, some machines reach no index at all.
"""
_NETWORK_VARIABLE = re.compile(
    r"(?ai)[a-z]\w*_proxy|SSL_CERT_(FILE|DIR)|REQUESTS_CA_BUNDLE|PIP_(\w*CERT|TRUSTED_HOST)"
)
_FILES = frozenset(
    {"PIP_CONFIG_FILE", "PIP_CERT", "PIP_CLIENT_CERT", "NETRC"}
    | {"SSL_CERT_FILE", "REQUESTS_CA_BUNDLE"}
)
"""Variables that name a file."""
CONFIGURED_PYTHON = "DPIP_CONFIGURED_PYTHON"
"""The variable with a command's Python, if that has a pip.conf and cannot be activated."""
_OF_ONE_COMMAND = (
    "PIP_",
    "UV_",
    "POETRY_",
    "PDM_",
    "VIRTUAL_ENV",
    "CONDA_PREFIX",
    CONFIGURED_PYTHON,
)
"""Prefixes of the variables that may be set for one command or one shell only."""
_SITE_PACKAGES = ("lib/python*/site-packages", "Lib/site-packages")
_IS_ISOLATED = re.compile(r"^include-system-site-packages *= *false *$", re.MULTILINE)


class PipMissing(DpipError):
    """No Python environment with pip was found."""

    slug = "pip-missing"
    exit_code = 7
    default_hint = "activate an environment that has pip, or run `python -m ensurepip`"


class PipSettings(NamedTuple):
    """pip's settings by section."""

    values: Mapping[str, Mapping[str, str]] = {}
    invalid_files: tuple[Path, ...] = ()
    """Their settings are missing. pip itself refuses to run with such a file."""

    def sections(self, command: str) -> list[Mapping[str, str]]:
        """Return the sections that a command of pip reads. The last has priority."""
        return [self.values.get(name, {}) for name in ("global", command, ":env:")]

    def get(self, key: str) -> str | None:
        """Return the value that `pip install` would use."""
        for section in _SECTIONS:
            # How `pip download` connects is of use, but its indexes are not those of installs.
            if section == "download" and key.endswith("index-url"):
                continue
            if value := self.values.get(section, {}).get(key):
                return value
        return None


def environment_python(environ: Mapping[str, str] = os.environ) -> Path:
    """Return the Python whose pip is asked for its configuration.

    The first of these that has pip: the active virtual environment, the conda environment,
    `CONFIGURED_PYTHON`, the environment of dpip, Python on PATH.
    """
    folders = [environ.get("VIRTUAL_ENV"), environ.get("CONDA_PREFIX")]
    pythons = [environment_program(folder) for folder in folders if folder]
    pythons += map(Path, filter(None, (environ.get(CONFIGURED_PYTHON), sys.executable)))
    # PATH is searched only if none of these has pip.
    on_path = (Path(program) for name in ("python3", "python") if (program := find_program(name)))
    for python in chain(pythons, on_path):
        if python.is_file() and has_pip(python):
            return python
    raise PipMissing("no Python environment with pip was found")


def has_pip(python: Path) -> bool:
    """Return whether a Python has pip, if possible without starting it."""
    # The Pythons of virtual environments are links to the same file, so the folder counts too.
    is_this_python = (
        python.samefile(sys.executable) and python.parent == Path(sys.executable).parent
    )
    if is_this_python:
        # Not `importlib.util.find_spec`: setuptools hooks into that, and imports more for "pip".
        return PathFinder.find_spec("pip") is not None
    for place in _SITE_PACKAGES:
        if any(environment_of(python).glob(f"{place}/pip/__main__.py")):
            return True
    if _imports_only_own_packages(environment_of(python)):
        return False
    return _finds_pip(python, python.lstat().st_mtime_ns)


def _imports_only_own_packages(environment: Path) -> bool:
    """Return whether a virtual environment has no way to find a pip outside its site-packages."""
    try:
        config = (environment / "pyvenv.cfg").read_text("utf-8")
    except (OSError, ValueError):
        return False
    if os.environ.get("PYTHONPATH") or not _IS_ISOLATED.search(config):
        return False
    # A .pth file can add any folder. That of virtualenv and uv, and that of setuptools, do not.
    added = {path.name for place in _SITE_PACKAGES for path in environment.glob(f"{place}/*.pth")}
    return added <= {"_virtualenv.pth", "distutils-precedence.pth"}


@lru_cache(16)
def _finds_pip(python: Path, _modified: int) -> bool:
    """Ask a Python, once. Its pip may be anywhere, as in Debian's dist-packages.

    The time of modification is only part of the key: an environment may be made anew at its path.
    """
    code = "import sys, importlib.util as u; sys.exit(u.find_spec('pip') is None)"
    return subprocess.run(with_safe_path(python, "-c", code), check=False).returncode == 0


def pip_settings(
    environ: Mapping[str, str], *, before_setup: bool = False, environment: Path | None = None
) -> PipSettings:
    """Return the settings in pip's files and variables. Raises PipMissing.

    `pip config list` would not do: newer pips print the values of all files, sorted by their path.

    With `environment`, that is for the pip in there. It may have come with a repository, so it is
    not started, and no pip gets to see its configuration, which can name a Python to run.
    """
    files = pip_files(environ)
    if environment is not None:
        files["site"] = [environment / PIP_FILE]
    paths = [path for kind in _KINDS for path in files.get(kind, ())]
    return read_settings(paths, environ, before_setup=before_setup)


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

    The node at `own_url` is left out of the extra indexes. `environment` is as for `pip_settings`.
    """
    pip = read_settings((), environ)
    if environ.get("PIP_CONFIG_FILE") != os.devnull:
        # Without pip, as on a machine that has only uv, there are no files of pip's to follow.
        with contextlib.suppress(PipMissing):
            paths = configuration(environment_python(environ), environ)
            if environment or any(map(os.path.isfile, paths)):
                pip = pip_settings(environ, environment=environment)
    if pip.invalid_files:
        # It may have a safeguard such as `only-binary`. pip does not go on without it either.
        raise UsageError(
            f"cannot read pip's settings in {pip.invalid_files[0]}",
            hint="`pip config list` says what is wrong",
        )
    settings = []
    for setting in combine(pip.sections("install")):
        if setting.name == "extra-index-url" and is_on_node(setting.value, own_url):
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
    parser = configparser.RawConfigParser()
    try:
        parser.read_string(restore(text) if before_setup else text)
    except configparser.Error as error:
        raise ValueError(str(error).splitlines()[0]) from None
    return {
        section: {option_of(key): value for key, value in parser.items(section)}
        for section in parser.sections()
    }


def is_network_variable(name: str) -> bool:
    """Return whether a variable says how to connect: by which proxy, with which certificates."""
    return _NETWORK_VARIABLE.fullmatch(name) is not None


def network_variables(environ: Mapping[str, str]) -> dict[str, str]:
    """Return the network variables that are set, with absolute paths."""
    return with_absolute_paths(
        {name: value for name, value in environ.items() if is_network_variable(name)}
    )


def without_network_variables(environ: Mapping[str, str]) -> dict[str, str]:
    """Return all variables but the network variables."""
    return {name: value for name, value in environ.items() if not is_network_variable(name)}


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


class PublicIndex(NamedTuple):
    """pip's default index: its URL, and the host of its files."""

    url: str
    files: str


def public_index(python: Path | None = None) -> PublicIndex:
    """Return the index that pip uses without any configuration.

    Only a private module of pip names the host of the files. If the pip of `python` lacks it,
    dpip's own pip is asked. Raises PipMissing if both do; `public_index_url` works even then.
    """
    arguments = ("-c", _PUBLIC)
    for candidate in (python or environment_python(), Path(sys.executable)):
        ask = partial(_run, [candidate, *arguments], os.environ)
        # No variable changes this answer, so commands with other variables share it.
        if output := cached_output(candidate, arguments, {}, ask):
            return PublicIndex(*output.split())
    raise PipMissing(
        "this version of pip does not tell dpip where PyPI has its files",
        hint="upgrade dpip, or install an earlier pip in dpip's environment",
    )


def public_index_url(python: Path | None = None) -> str:
    """Return the URL of `public_index`, if necessary from pip's help. Raises PipMissing."""
    python = python or environment_python()
    with contextlib.suppress(PipMissing):
        return public_index(python).url

    def ask() -> str:
        # The help shows a configured index as the default, so all configuration is turned off.
        environ = {name: value for name, value in os.environ.items() if not name.startswith("PIP_")}
        environ["PIP_CONFIG_FILE"] = os.devnull
        text = run_pip(python, "install", "--help", environ=environ)
        if default := re.search(r"--index-url.*\(default:? (https://[^\s)]+)\)", text):
            return default[1]
        raise PipMissing("pip does not name its default index", hint="upgrade dpip")

    return cached_output(python, ["default index"], {}, ask)


def is_public_index(url: str) -> bool:
    """Return whether a URL is that of `public_index`; False if pip cannot be asked."""
    root = index_root(url)
    try:
        return root is not None and root == index_root(public_index_url())
    except DpipError:
        return False


def is_at_public_index(url: str) -> bool:
    """Return whether a URL is on the host with PyPI's pages; False if pip cannot be asked."""
    try:
        return urlsplit(url).hostname == urlsplit(public_index_url()).hostname
    except (DpipError, ValueError):
        return False


class PipIndexes(NamedTuple):
    """Where to look for packages, and how to connect."""

    index_url: str
    connection: ConnectionSettings


def pip_indexes(own_url: str, environ: Mapping[str, str] = os.environ) -> PipIndexes:
    """Return `pip_index`, else the public index, and how pip connects."""
    url = pip_index(own_url, environ) or public_index_url(environment_python(environ))
    return PipIndexes(url, connection_settings(environ))


def pip_index(
    own_url: str,
    environ: Mapping[str, str],
    *,
    undo_setup: bool = False,
    environment: Path | None = None,
) -> str | None:
    """Return the index that `pip install` uses without dpip, with credentials; None if default.

    Every command gets it from here. The node at `own_url` must not become its own upstream, so if
    pip names it, this is the index that pip had before. With `undo_setup`, that holds for any node
    that `dpip setup` has named, such as that of a deleted home.
    """
    named = environ.get("PIP_INDEX_URL")
    if named and not is_on_node(named, own_url):
        return named
    # If the variable names the node, the files decide. pip must not see it, or it would win again.
    environ = {name: value for name, value in environ.items() if name != "PIP_INDEX_URL"}
    index_url = settings_on(["index-url"], environ, environment).get("index-url")
    if index_url and (undo_setup or is_on_node(index_url, own_url)):
        before = pip_settings(environ, before_setup=True, environment=environment)
        index_url = before.get("index-url")
    if index_url is None or is_on_node(index_url, own_url):
        # If the user has written the node's URL by hand, nothing says what was there before.
        return None
    return index_url


def is_on_node(url: str, node_url: str) -> bool:
    """Return whether a URL leads to a node of this machine, under any of its usual names."""
    if not (node_url and index_root(url)):
        return False
    (_, host, port), (_, own_host, own_port) = origin_of(url), origin_of(node_url)
    local = {"127.0.0.1", "::1", "localhost"}
    if own_host in {"0.0.0.0", "::"}:
        # A node that listens on all addresses is also reached by the name of the machine.
        local |= {own_host, socket.gethostname().lower()}
    are_both_local = host in local and own_host in local
    return port == own_port and (host == own_host or are_both_local)


def pip_files(environ: Mapping[str, str]) -> dict[str, list[Path]]:
    """Return the configuration files that pip looks for, by kind; pip edits the last of each."""
    python = environment_python(environ)
    ask = partial(_run, [python, "-c", _FOLDERS], environ)
    places = {name: value for name, value in environ.items() if name in _PLACES}
    folders = json.loads(cached_output(python, [_FOLDERS], places, ask).splitlines()[-1])
    if not folders:
        return _files_from_command(python, environ)
    files = {kind: [Path(each, PIP_FILE) for each in paths] for kind, paths in folders.items()}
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
    environ: Mapping[str, str] = os.environ, environment: Path | None = None
) -> ConnectionSettings:
    """Return how the user's pip connects, whichever index is asked."""
    pip = settings_on(_CONNECTION, environ, environment)
    # pip's settings are written as its variables, so that one function ranks them against those
    # of other programs, such as HTTPS_PROXY.
    named = {variable: text for key, variable in _CONNECTION.items() if (text := pip.get(key))}
    settings = from_environment({**environ, **named})
    # The node has another working directory.
    return settings._replace(
        certificates=tuple(map(_absolute, settings.certificates)),
        client_certificate=_absolute(settings.client_certificate),
    )


def _absolute(path: str) -> str:
    return path and str(Path(path).expanduser().absolute())


def settings_on(
    options: Iterable[str], environ: Mapping[str, str], environment: Path | None = None
) -> PipSettings:
    """Return pip's settings if one of its files may name one of these options, else none.

    Only then is pip asked. Variables (`PIP_…`) win over files. The result may lack them, so the
    caller has to read them itself. `environment` is as for `pip_settings`.
    """
    if environ.get("PIP_CONFIG_FILE") == os.devnull:
        # This is how pip is told to read no file at all.
        return PipSettings()
    undecided = [option for option in options if not environ.get(_variable(option))]
    # Without pip, as on a machine that has only uv, there are no settings of pip's to follow.
    with contextlib.suppress(PipMissing):
        if environment is not None:
            return pip_settings(environ, environment=environment)
        python = environment_python(environ)
        for path in configuration(python, environ):
            # A search of the text is enough: a false hit, say in a comment, only costs time.
            text = _text(path).lower().replace("_", "-")
            if any(option in text for option in undecided):
                return pip_settings(environ)
    return PipSettings()


def _text(path: Path) -> str:
    try:
        return path.read_text("utf-8", "replace")
    except OSError:
        return ""


def run_pip(python: Path, *arguments: str, environ: Mapping[str, str] = os.environ) -> str:
    """Return the output of a pip command. Raises PipMissing, also if the command fails."""
    command = [python, "-m", "pip", "--disable-pip-version-check", *arguments]
    # Wide, so that no option in a help text is broken at a hyphen. With `quiet` in its settings,
    # pip would print nothing at all.
    return _run(command, {**environ, "COLUMNS": "400", "PIP_QUIET": "0"})


def _run(command: Sequence[object], variables: Mapping[str, str]) -> str:
    shown = " ".join(map(str, command[:4]))
    try:
        # With the safe path, a pip.py in the current directory is not run in place of pip. Both
        # sides use the same encoding, so that paths arrive intact whatever the locale is.
        done = subprocess.run(
            with_safe_path(*command),
            capture_output=True, encoding="utf-8", errors="surrogateescape", check=False,
            env={**variables, "PYTHONIOENCODING": "utf-8:surrogateescape"}, timeout=60,
        )  # fmt: skip
    except (OSError, subprocess.TimeoutExpired) as error:
        raise PipMissing(f"cannot run {shown}: {error}") from None
    if done.returncode != 0:
        raise PipMissing(f"{shown} failed: {done.stderr.strip()[-300:]}")
    return done.stdout


# Cache of pip's output, because starting pip takes half a second.
#
# The key of an entry is the command, the Python, and the variables that pip reads. An entry is
# valid as long as pip and its configuration files have the same size, time and inode. Output with
# an "@" is not cached, because it may contain a password.


FOLDER = "pip"
_PLACES = frozenset({"HOME", "USERPROFILE", "APPDATA", "XDG_CONFIG_HOME", "XDG_CONFIG_DIRS"})
"""Variables that decide where pip looks for its files."""


def cached_output(
    python: Path, arguments: Sequence[str], environ: Mapping[str, str], ask: Callable[[], str]
) -> str:
    """Return the result of `ask`, from the cache if it is still valid."""
    installed = pip_of(python)
    if installed is None:
        # Nothing would show that this pip has been upgraded.
        return ask()
    variables = sorted(
        (name, value)
        for name, value in environ.items()
        if name.startswith("PIP_") or name in _PLACES
    )
    question = json.dumps([str(python), *arguments, variables])
    # Variables may contain secrets, so only a digest of them is stored.
    digest = blake2b(question.encode("utf-8", "surrogateescape"), digest_size=20).hexdigest()
    # Files that do not exist count too, so that a new one is noticed.
    states = [state(str(path)) for path in (python, installed, *configuration(python, environ))]
    place = Path(default_directory()) / FOLDER / digest
    with contextlib.suppress(OSError, ValueError, LookupError, TypeError):
        cached = json.loads(place.read_text("utf-8"))
        if cached["states"] == states and isinstance(cached["answer"], str):
            return cached["answer"]
    answer = ask()
    if "@" not in answer:
        # The cache only saves time; a full or read-only disk must not fail the command.
        with contextlib.suppress(OSError):
            for folder in (place.parent.parent, place.parent):
                folder.mkdir(mode=0o700, parents=True, exist_ok=True)
            replace(str(place), json.dumps({"states": states, "answer": answer}).encode())
    return answer


def configuration(python: Path | None, environ: Mapping[str, str]) -> list[Path]:
    """Return the possible paths of pip's configuration, as documented by pip."""
    paths = pip_configuration(environ)
    sites: Iterable[str | None] = (environ.get("VIRTUAL_ENV"), environ.get("CONDA_PREFIX"))
    roots = [Path(site) for site in (*sites, sys.prefix) if site]
    if python is not None:
        roots.append(environment_of(python))
    paths += [root / PIP_FILE for root in roots]
    if named := environ.get("PIP_CONFIG_FILE"):
        paths.append(Path(named))
    return paths


def pip_of(python: Path) -> Path | None:
    """Return the directory of a Python's pip; None if it is not in the usual place."""
    root = environment_of(python)
    patterns = ("lib/python*/*-packages/pip", "Lib/site-packages/pip")
    paths = [path for pattern in patterns for path in root.glob(pattern)]
    # Several Pythons may share a prefix. Then it is not known which pip belongs to this one.
    # conda has one folder under two names.
    return paths[0] if len({path.resolve() for path in paths}) == 1 else None


def user_environment(environ: Mapping[str, str]) -> dict[str, str]:
    """Return `environ` without the variables of package tools and of the active environment."""
    return {name: value for name, value in environ.items() if _holds_for_user(name, value)}


def _holds_for_user(name: str, value: str) -> bool:
    if name in INHERITED_VARIABLES:
        # Even PIP_PROXY and PIP_CERT: without them, the node might reach no index at all.
        return True
    if (name, value) == ("PIP_CONFIG_FILE", os.devnull):
        # Without it, the node would read the files that the user has turned off.
        return True
    return not name.startswith(_OF_ONE_COMMAND)


def with_absolute_paths(environ: Mapping[str, str]) -> dict[str, str]:
    """Return `environ` for a node, which has another working directory."""
    return {
        name: _absolute(value) if name in _FILES and value != os.devnull else value
        for name, value in environ.items()
    }
