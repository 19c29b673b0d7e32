"""The configuration of the user's pip, read through its command line.

pip has no stable Python API, so its command line is used; only its default index is read from a
module. dpip itself contains no index URL.
"""

from __future__ import annotations

import ast
import configparser
import contextlib
import importlib.util
import json
import os
import re
import socket
import subprocess
import sys
from dataclasses import dataclass, field
from hashlib import blake2b
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from dpip.base.cache_directory import default_directory, replace, state
from dpip.base.config_lines import is_changed, restore
from dpip.base.errors import DpipError
from dpip.base.http.connection_settings import ConnectionSettings, from_environment
from dpip.base.http.urls import index_root, origin
from dpip.base.safe_path import with_safe_path
from dpip.base.system.places import PIP_FILE, environment_of, environment_program, pip_configuration
from dpip.base.system.programs import find_program

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping, Sequence


_PUBLIC = (
    "from pip._internal.models.index import PyPI; print(PyPI.simple_url, PyPI.file_storage_domain)"
)
_SECTIONS = (":env:", "install", "download", "global")
_CONNECTION = {
    "proxy": "PIP_PROXY",
    "cert": "PIP_CERT",
    "client-cert": "PIP_CLIENT_CERT",
    "trusted-host": "PIP_TRUSTED_HOST",
}
"""pip's options on connections, with their variables."""
_PROXIES = ("HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY", "NO_PROXY")
NETWORK_VARIABLES = (
    *_PROXIES, *map(str.lower, _PROXIES), "PIP_PROXY",
    "PIP_CERT", "SSL_CERT_FILE", "SSL_CERT_DIR", "REQUESTS_CA_BUNDLE",
)  # fmt: skip
"""Variables without which some machines reach no index at all."""
_FILES = frozenset(
    {"PIP_CONFIG_FILE", "PIP_CERT", "PIP_CLIENT_CERT", "NETRC"}
    | {"SSL_CERT_FILE", "REQUESTS_CA_BUNDLE"}
)
"""Variables that name a file."""
_OF_ONE_COMMAND = ("PIP_", "UV_", "POETRY_", "PDM_", "VIRTUAL_ENV", "CONDA_PREFIX")


class PipMissing(DpipError):
    """No Python environment with pip was found."""

    slug = "pip-missing"
    exit_code = 7
    default_hint = "activate an environment that has pip, or run `python -m ensurepip`"


@dataclass(frozen=True, slots=True)
class PipSettings:
    """pip's settings by section, as `pip config list` prints them; the order is pip's."""

    values: Mapping[str, Mapping[str, str]] = field(default_factory=dict)

    def get(self, key: str) -> str | None:
        """Return the value that `pip install` would use."""
        for section in _SECTIONS:
            # How `pip download` connects is of use, but its indexes are not those of installs.
            if section == "download" and key.endswith("index-url"):
                continue
            if value := self.values.get(section, {}).get(key):
                return value
        return None


def environment_python(environ: Mapping[str, str] | None = None) -> Path:
    """Return the Python whose pip is asked for its configuration.

    The first of these that has pip: the active virtual environment, the conda environment, the
    environment of dpip, Python on PATH.
    """
    environ = os.environ if environ is None else environ
    folders = [environ.get("VIRTUAL_ENV"), environ.get("CONDA_PREFIX")]
    pythons = [environment_program(folder) for folder in folders if folder]
    pythons.append(Path(sys.executable))
    pythons += [Path(found) for name in ("python3", "python") if (found := find_program(name))]
    for python in pythons:
        if python.is_file() and has_pip(python):
            return python
    raise PipMissing("no Python environment with pip was found")


def has_pip(python: Path) -> bool:
    """Return whether a Python has pip, if possible without starting it."""
    if python.samefile(sys.executable) and python.parent == Path(sys.executable).parent:
        return importlib.util.find_spec("pip") is not None
    places = ("lib/python*/site-packages", "Lib/site-packages")
    if any(any(environment_of(python).glob(f"{place}/pip/__main__.py")) for place in places):
        return True
    code = "import sys, importlib.util as u; sys.exit(u.find_spec('pip') is None)"
    return subprocess.run(with_safe_path(python, "-c", code), check=False).returncode == 0


def ask_pip(python: Path, environ: Mapping[str, str] | None = None) -> PipSettings:
    """Return the settings in `pip config list`."""
    values: dict[str, dict[str, str]] = {}
    for line in _pip(python, "config", "list", environ=environ).splitlines():
        name, equals, text = line.partition("=")
        section, dot, key = name.rpartition(".")
        if equals and dot:
            values.setdefault(section, {})[key] = _literal(text)
    return PipSettings(values)


def option_names(python: Path, environ: Mapping[str, str]) -> list[str]:
    """Return the long options in the help of `pip install`, without their dashes."""

    def ask() -> str:
        text = _run([python, "-m", "pip", "install", "--help"], {**environ, "COLUMNS": "400"})
        return " ".join(re.findall(r"--([a-z][a-z0-9-]*)", text))

    return cached_output(python, ["option names"], environ, ask).split()


class PublicIndex(NamedTuple):
    """pip's default index: its URL, and the host of its files."""

    url: str
    files: str


def public_index(python: Path | None = None) -> PublicIndex:
    """Return the index that pip uses without any configuration."""
    words = ("-c", _PUBLIC)
    python = python or environment_python()
    # No variable changes this answer, so commands with other variables share it.
    found = cached_output(python, words, {}, lambda: _run([python, *words], os.environ))
    return PublicIndex(*found.split())


@dataclass(frozen=True, slots=True)
class PipIndexes:
    """Where to look for packages, and how to connect."""

    index_url: str
    connection: ConnectionSettings
    find_links: tuple[str, ...] = ()


def pip_indexes(own_url: str, environ: Mapping[str, str] | None = None) -> PipIndexes:
    """Return `pip_index`, else the public index, with pip's other settings."""
    environ = os.environ if environ is None else environ
    url = pip_index(own_url, environ) or public_index(environment_python(environ)).url
    return PipIndexes(url, connection_settings(environ), find_links(environ))


def pip_index(own_url: str, environ: Mapping[str, str], *, undo_setup: bool = False) -> str | None:
    """Return the index that `pip install` uses without dpip, with its login; None for the default.

    Every command gets it from here. The node at `own_url` must not become its own upstream, so if
    pip names it, this is the index that pip had before. With `undo_setup`, that holds for any node
    that `dpip setup` has named, such as that of a deleted home.
    """
    if (named := environ.get("PIP_INDEX_URL")) and not is_on_node(named, own_url):
        return named
    environ = {name: value for name, value in environ.items() if name != "PIP_INDEX_URL"}
    found = settings_on(["index-url"], environ).get("index-url")
    if found and (undo_setup or is_on_node(found, own_url)):
        found = _before_setup(found, environ)
    return None if found is None or is_on_node(found, own_url) else found


def is_on_node(url: str, node_url: str) -> bool:
    """Return whether a URL leads to a node of this machine, under any of its usual names."""
    if not (node_url and index_root(url)):
        return False
    (_, host, port), (_, own_host, own_port) = origin(url), origin(node_url)
    local = {"127.0.0.1", "::1", "localhost"}
    if own_host in {"0.0.0.0", "::"}:
        local |= {own_host, socket.gethostname().lower()}
    return port == own_port and (host == own_host or {host, own_host} <= local)


def _before_setup(url: str, environ: Mapping[str, str]) -> str | None:
    """Return the index that `dpip setup` has replaced by a URL; that URL if the user wrote it."""
    python = environment_python(environ)
    paths = [path for kind in pip_files(python, environ).values() for path in kind]
    # The last file has priority.
    texts = [_text(path) for path in reversed(paths)]
    if not any(is_changed(text) and url in text and url not in restore(text) for text in texts):
        return url
    for text in texts:
        parser = configparser.RawConfigParser()
        with contextlib.suppress(configparser.Error):
            parser.read_string(restore(text))
        for key in ("index-url", "index_url"):
            if before := parser.get("global", key, fallback=""):
                return before
    return None


def pip_files(python: Path, environ: Mapping[str, str]) -> dict[str, list[Path]]:
    """Return the configuration files that pip looks for, by kind; pip edits the last of each."""
    found: dict[str, list[Path]] = {}
    kind = ""
    for line in _pip(python, "config", "debug", environ=environ).splitlines():
        if not line.startswith(" "):
            kind = line.rstrip(":")
        elif (path := line.rpartition(", exists: ")[0].strip()) and not line.startswith("   "):
            found.setdefault(kind, []).append(Path(path))
    return found


def extra_index_urls(own_url: str, environ: Mapping[str, str]) -> tuple[str, ...]:
    """Return the extra indexes of the user's pip, except the node at `own_url`."""
    urls = environ.get("PIP_EXTRA_INDEX_URL", "").split() or _words(
        settings_on(["extra-index-url"], environ), "extra-index-url"
    )
    return tuple(url for url in urls if not is_on_node(url, own_url))


def find_links(environ: Mapping[str, str]) -> tuple[str, ...]:
    """Return the --find-links of the user's pip."""
    named = tuple(environ.get("PIP_FIND_LINKS", "").split())
    return named or _words(settings_on(["find-links"], environ), "find-links")


def connection_settings(environ: Mapping[str, str] | None = None) -> ConnectionSettings:
    """Return how the user's pip connects, whichever index is asked."""
    environ = os.environ if environ is None else environ
    found = _connection(settings_on(_CONNECTION, environ), environ)
    # The node has another working directory.
    return found._replace(
        certificates=tuple(map(_absolute, found.certificates)),
        client_certificate=_absolute(found.client_certificate),
    )


def _absolute(path: str) -> str:
    return path and str(Path(path).expanduser().absolute())


def settings_on(options: Iterable[str], environ: Mapping[str, str]) -> PipSettings:
    """Return pip's settings if one of its files may name one of these options, else none.

    Only then is pip started. Variables (`PIP_…`) win over files.
    """
    unknown = [key for key in options if not environ.get(f"PIP_{key.upper().replace('-', '_')}")]
    if environ.get("PIP_CONFIG_FILE") != os.devnull:  # that turns all files off
        with contextlib.suppress(PipMissing):
            python = environment_python(environ)
            paths = configuration(python, environ)
            texts = (_text(path).lower().replace("_", "-") for path in paths)
            if any(key in text for text in texts for key in unknown):
                return ask_pip(python, environ)
    return PipSettings()


def _connection(pip: PipSettings, environ: Mapping[str, str]) -> ConnectionSettings:
    named = {variable: pip.get(key) or "" for key, variable in _CONNECTION.items()}
    return from_environment({**environ, **{name: text for name, text in named.items() if text}})


def _text(path: Path) -> str:
    try:
        return path.read_text("utf-8", "replace")
    except OSError:
        return ""


def _words(pip: PipSettings, key: str) -> tuple[str, ...]:
    return tuple((pip.get(key) or "").split())


def run_pip(python: Path, *words: str) -> str:
    """Return the output of a pip command. Raises PipMissing, also if the command fails."""
    return _pip(python, *words)


def _pip(python: Path, *words: str, environ: Mapping[str, str] | None = None) -> str:
    """Return the output of a pip command, from the cache if possible."""
    variables = {**(os.environ if environ is None else environ), "COLUMNS": "400"}
    command = [python, "-m", "pip", "--disable-pip-version-check", *words]
    if "inspect" in words:
        # It changes with each install.
        return _run(command, variables)
    return cached_output(python, words, variables, lambda: _run(command, variables))


def _run(command: Sequence[object], variables: Mapping[str, str]) -> str:
    shown = " ".join(map(str, command[:4]))
    try:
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


def _literal(text: str) -> str:
    try:
        return str(ast.literal_eval(text))
    except (ValueError, SyntaxError):
        return text


# Cache of pip's output, because starting pip takes half a second.
#
# The key of an entry is the command, the Python, and the variables that pip reads. An entry is
# valid as long as pip and its configuration files have the same size, time and inode. Output with
# an "@" is not cached, because it may contain a password.


FOLDER = "pip"
_PLACES = frozenset({"HOME", "USERPROFILE", "APPDATA", "XDG_CONFIG_HOME", "XDG_CONFIG_DIRS"})


def cached_output(
    python: Path, words: Sequence[str], environ: Mapping[str, str], ask: Callable[[], str]
) -> str:
    """Return the result of `ask`, from the cache if it is still valid."""
    installed = pip_of(python)
    if installed is None:
        return ask()
    variables = sorted(
        (name, value)
        for name, value in environ.items()
        if name.startswith("PIP_") or name in _PLACES
    )
    question = json.dumps([str(python), *words, variables])
    # Variables may contain secrets, so only a digest of them is stored.
    digest = blake2b(question.encode("utf-8", "surrogateescape"), digest_size=20).hexdigest()
    states = [state(str(path)) for path in (python, installed, *configuration(python, environ))]
    place = Path(default_directory()) / FOLDER / digest
    cached = _read(place)
    if cached is not None and cached.get("states") == states:
        return str(cached["answer"])
    answer = ask()
    if "@" not in answer:
        _keep(place, json.dumps({"states": states, "answer": answer}))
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
    found = [path for pattern in patterns for path in root.glob(pattern)]
    return found[0] if len(found) == 1 else None


def _read(place: Path) -> dict[str, object] | None:
    try:
        cached = json.loads(place.read_text("utf-8"))
    except (OSError, ValueError):
        return None
    return cached if isinstance(cached, dict) and isinstance(cached.get("answer"), str) else None


def _keep(place: Path, text: str) -> None:
    try:
        for folder in (place.parent.parent, place.parent):
            folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        replace(str(place), text.encode())
    except OSError:
        return


def user_environment(environ: Mapping[str, str]) -> dict[str, str]:
    """Return `environ` without the variables of package tools and of the active environment."""
    return {
        name: value
        for name, value in environ.items()
        if name in NETWORK_VARIABLES
        or not name.startswith(_OF_ONE_COMMAND)
        or (name, value) == ("PIP_CONFIG_FILE", os.devnull)
    }


def with_absolute_paths(environ: Mapping[str, str]) -> dict[str, str]:
    """Return `environ` for a node, which has another working directory."""
    return {
        name: _absolute(value) if name in _FILES and value != os.devnull else value
        for name, value in environ.items()
    }
