"""Starts dpip's proxy, and builds the environment variables with which package tools use it.

Tools keep their index URLs. The proxy (`proxy.py`) sends their requests to the node. The user's own
proxy and certificates still apply to the connections behind it.

To answer for `https://index.example`, the proxy must show a certificate for that host. dpip makes
one, and only this command trusts it: each variable that names trusted certificates, such as
SSL_CERT_FILE, is pointed at a copy of the user's own file with that certificate added. The copies
are in a private folder, which is removed when the proxy ends.

So all is done with variables, which the builds and scripts that a tool starts inherit. No file of
the user's is changed.
"""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import tempfile
import time
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from dpip.base.errors import DiskFull, HomeNotWritable, UsageError
from dpip.base.http.connection_settings import ConnectionSettings, from_environment
from dpip.base.http.own_urls import OwnUrls
from dpip.base.http.urls import Origin, index_root, origin_of
from dpip.base.pip.config import settings_on
from dpip.base.pip.indexes import public_index_url
from dpip.base.pip.program import CONFIGURED_PYTHON
from dpip.base.system.locks import try_lock
from dpip.base.system.places import PIP_FILE, environment_of, environment_program, expand_home
from dpip.base.system.programs import find_program
from dpip.client.proxy.process import serving
from dpip.client.proxy.proxy import Proxy
from dpip.home import disk_errors
from dpip.ipc.certificates import DAY, ProxyCertificates, trusted
from dpip.tools.pip import REFRESH_ALL, may_use_own_pip
from dpip.tools.uv import PROXY_VARIABLE

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterator, Mapping, Sequence

    from dpip.client.proxy.routing import NodeAccess, Routing
    from dpip.projects.model import NamedIndex

OUTSIDE = "DPIP_OUTSIDE"
"""The variable with the former and the new values of the proxy's variables (see `cli/main.py`)."""
IN_USE = "in-use.lock"
"""The lock that keeps other commands from removing a temporary folder in `Home.tools`."""
_HTTPS_VARIABLES = ("HTTPS_PROXY", "https_proxy")
_HTTP_VARIABLES = ("HTTP_PROXY", "http_proxy")
_LOOPBACK = ("localhost", "127.0.0.1", "::1")


class ProxyOptions(NamedTuple):
    """What the proxy has to know about the command that uses it."""

    other_urls: Collection[str] = ()
    """More URLs for which tools must use the proxy: direct indexes, `--find-links`, the node."""
    expects_tools: bool = True
    """Whether to treat a client as a package tool if the proxy cannot identify its program."""
    may_run_long: bool = False
    """Whether the command may outlast a certificate, as a notebook server does."""


_DEFAULT_OPTIONS = ProxyOptions()


@contextlib.contextmanager
def running_proxy(
    routing: Routing,
    directory: Path,
    environ: Mapping[str, str],
    options: ProxyOptions = _DEFAULT_OPTIONS,
    at_end: contextlib.ExitStack | None = None,
    *,
    may_fork: bool = True,
) -> Iterator[dict[str, str]]:
    """Run a proxy, and yield a copy of `environ` in which tools use it.

    `directory` is where certificates are stored. If `at_end` is given, its exit waits for the
    proxy's process to end. Without `may_fork`, the proxy runs in threads of this process.
    """
    pip_config = settings_on(("proxy", "cert"), environ)
    bundles = _ca_bundles(environ, pip_config.get("cert"))
    # A *bundle* is a file of trusted certificates. Each distinct bundle is copied once, and the
    # copy is named after the first variable that refers to it.
    copy_names: dict[str, str] = {}
    for name, bundle in bundles.items():
        copy_names.setdefault(bundle, name)
    # With `proxy` in pip.conf, pip ignores HTTPS_PROXY. Only PIP_PROXY overrides that setting.
    has_pip_proxy = any(section.get("proxy") for section in pip_config.values.values())

    def prepare(folder: Path) -> ProxyCertificates:
        hosts = {index.host for index in routing.index_origins}
        # A cached certificate saves time at the start. But the key that has signed it is gone, so
        # it cannot be renewed, and no further host can get a certificate.
        cache = None if routing.intercepts_all_hosts or options.may_run_long else directory
        certificates = ProxyCertificates(
            hosts, folder, cache, for_all_hosts=routing.intercepts_all_hosts
        )
        for bundle, name in copy_names.items():
            (folder / f"{name}.pem").write_bytes(_extended_bundle(name, bundle, certificates.path))
        return certificates

    folder, certificates, remove = _in_new_folder(directory, prepare)
    try:
        # pip repeats its setting `proxy`, with the password, on the command lines of its builds,
        # where other users can read it. So the proxy then also checks which user connects.
        proxy = Proxy(routing, expects_tools=options.expects_tools, checks_user=has_pip_proxy)
    except OSError:
        remove()
        raise
    with serving(proxy, certificates, remove, at_end, may_fork=may_fork):
        origins = [*routing.index_origins, *map(origin_of, options.other_urls)]
        must_see_all = routing.intercepts_all_hosts or routing.has_rules
        changed = proxy_variables(proxy.url, origins, environ, must_see_all=must_see_all)
        for name, bundle in bundles.items():
            changed[name] = str(folder / f"{copy_names[bundle]}.pem")
        if routing.intercepts_all_hosts:
            # An index that dpip has not found may well have an http:// URL.
            changed |= dict.fromkeys(_HTTP_VARIABLES, proxy.url)
        changed |= _without_proxy_indexes(routing.node, environ)
        if has_pip_proxy:
            changed["PIP_PROXY"] = proxy.url
        if routing.has_rules:
            # pip's cache may have a page from a run without dpip: one with a blocked release, or
            # the public page of a private name. This makes pip ask again for each page.
            changed |= REFRESH_ALL
        # The command may run dpip again, as in `dpip run -- make`. The inner dpip restores the
        # variables, so that a node which it starts does not depend on this proxy.
        values = {name: (environ.get(name), changed[name]) for name in changed}
        inherited = {name: environ[name] for name in environ if name != CONFIGURED_PYTHON}
        yield {**inherited, **changed, OUTSIDE: json.dumps(values)}


def _without_proxy_indexes(node: NodeAccess, environ: Mapping[str, str]) -> dict[str, str]:
    """Return the variable that takes back the proxy indexes which `dpip setup` has given uv."""
    entries = environ.get(PROXY_VARIABLE, "").split()
    others = [each for each in entries if not node.is_from_setup(each.partition("=")[2])]
    return {} if others == entries else {PROXY_VARIABLE: " ".join(others)}


def _in_new_folder(
    parent: Path, prepare: Callable[[Path], ProxyCertificates]
) -> tuple[Path, ProxyCertificates, Callable[[], None]]:
    """Create a private folder in `parent`, or else in /tmp, and call `prepare` with it.

    Returns the folder, the result of `prepare`, and a function that removes the folder. Raises
    DiskFull, HomeNotWritable and the errors of `prepare`.
    """
    try:
        # Prefer `parent`. Once a folder in /tmp has been removed, another user could recreate it
        # with their own certificates, which a program that is still running would then trust.
        return _in_folder_below(parent, prepare)
    except (DiskFull, HomeNotWritable):
        # A full or read-only data directory can still serve cached packages, so do not fail.
        return _in_folder_below(None, prepare)


def _in_folder_below(
    parent: Path | None, prepare: Callable[[Path], ProxyCertificates]
) -> tuple[Path, ProxyCertificates, Callable[[], None]]:
    with (
        disk_errors(parent or Path(os.environ.get("TMPDIR") or "/tmp")),
        contextlib.ExitStack() as stack,
    ):
        if parent is None:
            parent = Path(tempfile.gettempdir())
        else:
            parent.mkdir(0o700, parents=True, exist_ok=True)
            _remove_abandoned(parent)
        folder = parent / f"dpip-{os.urandom(8).hex()}"
        folder.mkdir(0o700)
        stack.callback(shutil.rmtree, folder, ignore_errors=True)
        stack.callback(try_lock(folder / IN_USE))
        # If `prepare` fails, the stack removes the folder. Otherwise the caller does, later.
        return folder, prepare(folder), stack.pop_all().close


def _remove_abandoned(parent: Path) -> None:
    """Remove the folders of commands that were killed."""
    for folder in parent.glob("dpip-*"):
        with contextlib.suppress(OSError):
            # Only old folders are tried, because a new one may not be locked yet.
            if folder.stat().st_mtime < time.time() - DAY:
                # If the folder's command still runs, `try_lock` raises, and the folder stays.
                release = try_lock(folder / IN_USE)
                release()
                shutil.rmtree(folder)


def check_certificates(environ: Mapping[str, str]) -> None:
    """Raise UsageError if trusted certificates are missing, as starting the proxy would."""
    pip_cert = settings_on(["cert"], environ).get("cert")
    for variable, bundle in _ca_bundles(environ, pip_cert).items():
        if bundle:
            with _reading_certificates(variable, bundle):
                expand_home(bundle).stat()


def _extended_bundle(variable: str, bundle: str, certificate: Path) -> bytes:
    """Return the contents of a CA bundle with the proxy's certificate added."""
    with _reading_certificates(variable, bundle):
        return trusted(bundle, certificate)


@contextlib.contextmanager
def _reading_certificates(variable: str, bundle: str) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        message = f"cannot read the certificates in {bundle}: {error.strerror}"
        raise UsageError(message, hint=f"correct or unset {variable}") from None


def with_file_hosts(
    indexes: Sequence[NamedIndex], origins: Mapping[str, Sequence[str]]
) -> list[NamedIndex]:
    """Return `indexes` with a further entry for each origin on which one has its files.

    `origins` maps the URL of an index to the origins of its files, such as "https://files.example".
    The proxy's certificate must name these hosts too.
    """
    result = list(indexes)
    for index in indexes:
        result += [index._replace(file_origin=origin) for origin in origins.get(index.url, ())]
    return result


def _ca_bundles(environ: Mapping[str, str], pip_cert: str | None) -> dict[str, str]:
    """Return the variables that name trusted certificates, with the user's own file or "".

    `pip_cert` is the file in pip's settings.
    """
    bundles = {
        "SSL_CERT_FILE": environ.get("SSL_CERT_FILE", ""),
        "REQUESTS_CA_BUNDLE": environ.get("REQUESTS_CA_BUNDLE", ""),
    }
    if not bundles["REQUESTS_CA_BUNDLE"]:
        # requests falls back to curl's variable, but no longer once dpip has set its own.
        bundles["REQUESTS_CA_BUNDLE"] = environ.get("CURL_CA_BUNDLE", "")
    # pip prefers its own setting to the other variables.
    if pip_cert:
        bundles["PIP_CERT"] = pip_cert
    return bundles


def proxy_variables(
    url: str, indexes: Collection[Origin], environ: Mapping[str, str], *, must_see_all: bool = True
) -> dict[str, str]:
    """Return the variables with which tools use the proxy at `url`.

    `indexes` are the origins that must be reached through it. The proxy itself obeys the user's
    `NO_PROXY`. With `must_see_all`, the tools' `NO_PROXY` therefore names at most loopback.
    """
    changed = dict.fromkeys(_HTTPS_VARIABLES, url)
    has_http_index = any(index.scheme == "http" for index in indexes)
    user_has_http_proxy = any(
        environ.get(name) for name in (*_HTTP_VARIABLES, "ALL_PROXY", "all_proxy")
    )
    # Plain HTTP is left alone unless an index uses it, or the user has a proxy for it. NO_PROXY is
    # replaced below, so only dpip's proxy still knows which hosts are exempt from the user's.
    if has_http_index or user_has_http_proxy:
        changed |= dict.fromkeys(_HTTP_VARIABLES, url)
    # Exempt loopback from the proxy, so that `dpip run -- pytest` reaches its local servers. Do not
    # if an index is local, such as devpi at localhost:3141: tools would bypass the node.
    # A node that listens on all addresses is there too.
    has_local_index = any(index.host in {*_LOOPBACK, "0.0.0.0", "::"} for index in indexes)
    exempt = [] if has_local_index else [*_LOOPBACK]
    if not must_see_all:
        # A program with a proxy setting of its own, such as git with `http.proxy`, never reaches
        # dpip's proxy, and still needs the user's exceptions.
        rules = (rule.strip() for rule in from_environment(environ).no_proxy.split(","))
        exempt += [rule for rule in rules if not any(_may_match(rule, each) for each in indexes)]
    return changed | dict.fromkeys(("NO_PROXY", "no_proxy"), ",".join(dict.fromkeys(exempt)))


def _may_match(rule: str, index: Origin) -> bool:
    """Return whether any tool may take an entry of NO_PROXY for an index; tools differ."""
    name = rule.lower().partition(":")[0].strip("*.")
    return name in index.host or ConnectionSettings(no_proxy=rule).bypasses_proxy(index.url)


def with_own_pip_conf(program: str, environ: Mapping[str, str]) -> Mapping[str, str]:
    """Return `environ` with `CONFIGURED_PYTHON`, if the environment of `program` has a pip.conf.

    pip always reads the pip.conf of its own environment. dpip's `base/pip/` would read that of the
    active one. Setting VIRTUAL_ENV instead would change where other tools install.
    """
    path = Path(find_program(program) or program).absolute()
    folder = environment_of(path)
    if not (may_use_own_pip(program) and (folder / PIP_FILE).is_file()):
        return environ
    python = path if path.name.startswith("python") else environment_program(folder)
    return {**environ, CONFIGURED_PYTHON: str(python)}


def variables_replacing_pip_config(
    node_url: str, upstream: str, environ: Mapping[str, str], program: str
) -> dict[str, str]:
    """Return variables that replace pip's configuration, if `dpip setup` has put the node there.

    pipenv and pip-compile copy settings into their files, even those that a variable overrides.
    These files must not name the node, so the tools get the index `upstream` in its place.
    `program` is the tool's name or path.
    """
    # The tool reads the pip.conf of the environment that it is installed in, also if that is not
    # active. pipx puts a link on PATH. The link of a Python leads out of its environment instead.
    path = Path(find_program(program) or program).absolute()
    folder = environment_of(path if path.name.startswith("python") else path.resolve())
    pip_config = settings_on(
        ["index-url"], environ, folder if (folder / PIP_FILE).is_file() else None
    )
    own = OwnUrls(node_url).find(pip_config.get("index-url") or "")
    if not (own and own.is_default_index):
        return {}
    if pip_config.values.keys() == {":env:"}:
        return {}  # A variable names the node, and no file was read.
    if pip_config.invalid_files:
        return {}  # Their settings cannot be copied. The tool stops at such a file, and says why.
    # pip's files are turned off altogether, so their other settings become variables.
    values = {**pip_config.values.get("global", {}), **pip_config.values.get("install", {})}
    # `dpip setup` has added the node's host to those that the user trusts.
    hosts = values.get("trusted-host", "").split()
    values["trusted-host"] = " ".join(host for host in hosts if host != origin_of(node_url).host)
    # The public index is the default. If it were named, the tools would write it into their files.
    values["index-url"] = "" if index_root(upstream) == index_root(public_index_url()) else upstream
    variables = {
        f"PIP_{key.upper().replace('-', '_')}": text for key, text in values.items() if text
    }
    return variables | {"PIP_CONFIG_FILE": os.devnull}
