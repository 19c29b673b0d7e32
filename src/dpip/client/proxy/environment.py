"""Run package tools in an environment in which they reach their indexes through the node.

Tools keep their index and find a proxy in their environment (`proxy.py`), with the certificates to
trust it. The user's own proxy and certificates apply behind it.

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
from dpip.base.http.pip_config import CONFIGURED_PYTHON, public_index_url, settings_on
from dpip.base.http.urls import Origin, index_root, origin_of
from dpip.base.system.locks import try_lock
from dpip.base.system.places import environment_of
from dpip.base.system.programs import find_program
from dpip.client.proxy.process import serving
from dpip.client.proxy.proxy import Proxy
from dpip.home import disk_errors
from dpip.ipc.certificates import DAY, ProxyCertificates, trusted
from dpip.ipc.relay_protocol import own_index_urls
from dpip.tools.pip import REFRESH_ALL, may_use_own_pip

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterator, Mapping, Sequence

    from dpip.client.proxy.routing import Routing
    from dpip.tools import NamedIndex

OUTSIDE = "DPIP_OUTSIDE"
"""Variable with the values of those that were changed, for dpip itself (`cli/main.py`)."""
_IN_USE = "in-use.lock"
_PROXIES = ("HTTPS_PROXY", "https_proxy")
_PLAIN_PROXIES = ("HTTP_PROXY", "http_proxy")
_LOOPBACK = ("localhost", "127.0.0.1", "::1")


class ProxyOptions(NamedTuple):
    """What the proxy has to know about the command that uses it."""

    other_urls: Collection[str] = ()
    """URLs for which tools must ask the proxy too, although they are none of its indexes."""
    expects_tools: bool = True
    """Whether a client counts as a package tool if there is no way to tell."""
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

    `directory` keeps the certificate. For `at_end` and `may_fork` see `serving`.
    """
    pip = settings_on(("proxy", "cert"), environ)
    bundles = _ca_bundles(environ, pip.get("cert"))
    # Variables that name the same file, as most do, share a copy. It is named after the first.
    copies = {own: name for name, own in reversed(bundles.items())}
    # With `proxy` in pip.conf, pip ignores HTTPS_PROXY. Only PIP_PROXY overrides that setting.
    is_in_pip_config = any(section.get("proxy") for section in pip.values.values())
    has_pip_proxy = bool(environ.get("PIP_PROXY")) or is_in_pip_config

    def prepare(folder: Path) -> ProxyCertificates:
        hosts = {index.host for index in routing.index_origins}
        # A kept certificate saves time at the start, but cannot be renewed.
        cache = None if routing.takes_all_hosts or options.may_run_long else directory
        certificates = ProxyCertificates(
            hosts, folder, cache, for_all_hosts=routing.takes_all_hosts
        )
        for own, name in copies.items():
            (folder / f"{name}.pem").write_bytes(_trusted(name, own, certificates.path))
        return certificates

    folder, certificates, remove = _in_new_folder(directory, prepare)
    try:
        # pip repeats its setting `proxy`, with the password, on the command lines of its builds.
        proxy = Proxy(routing, expects_tools=options.expects_tools, checks_user=has_pip_proxy)
    except OSError:
        remove()
        raise
    with serving(proxy, certificates, remove, at_end, may_fork=may_fork):
        changed = proxy_variables(
            proxy.url, [*routing.index_origins, *map(origin_of, options.other_urls)], environ
        )
        changed |= {name: str(folder / f"{copies[own]}.pem") for name, own in bundles.items()}
        if routing.takes_all_hosts:
            # An index that dpip has not found may well have an http:// URL.
            changed |= dict.fromkeys(_PLAIN_PROXIES, proxy.url)
        if has_pip_proxy:
            changed["PIP_PROXY"] = proxy.url
        if routing.has_rules:
            # pip's cache may have a page from a run without dpip: with a blocked release, or the
            # public one of a private name.
            changed |= REFRESH_ALL
        # The command may run dpip again, as in `dpip run -- make`. That one restores the variables,
        # so that a node which it starts does not depend on this proxy.
        before = {name: environ.get(name) for name in changed}
        yield {**environ, **changed, OUTSIDE: json.dumps(before)}


def _in_new_folder(
    parent: Path, prepare: Callable[[Path], ProxyCertificates]
) -> tuple[Path, ProxyCertificates, Callable[[], None]]:
    """Return a folder in `parent` or else /tmp, what `prepare` has put there, and what removes it.

    Raises DiskFull, HomeNotWritable and the errors of `prepare`.
    """
    try:
        # In /tmp, another user could put their own certificates where ours have been.
        return _in_folder_below(parent, prepare)
    except (DiskFull, HomeNotWritable):
        # A full or read-only home still has packages to serve.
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
        (folder := parent / f"dpip-{os.urandom(8).hex()}").mkdir(0o700)
        stack.callback(shutil.rmtree, folder, ignore_errors=True)
        # The lock shows `_remove_abandoned` of other commands that this proxy still runs.
        stack.callback(try_lock(folder / _IN_USE))
        # If `prepare` fails, the stack removes the folder. Otherwise the caller does, later.
        return folder, prepare(folder), stack.pop_all().close


def _remove_abandoned(parent: Path) -> None:
    """Remove the folders of proxies that were killed."""
    for folder in parent.glob("dpip-*"):
        with contextlib.suppress(OSError):
            # A new one is not locked yet.
            if folder.stat().st_mtime < time.time() - DAY:
                # Lock and release it. If its proxy still runs, that raises, and it stays.
                try_lock(folder / _IN_USE)()
                shutil.rmtree(folder)


def check_certificates(environ: Mapping[str, str]) -> None:
    """Raise UsageError if trusted certificates are missing, as starting the proxy would."""
    for variable, own in _ca_bundles(environ, settings_on(["cert"], environ).get("cert")).items():
        if own:
            with _reading_certificates(variable, own):
                Path(own).expanduser().stat()


def _trusted(variable: str, own: str, certificate: Path) -> bytes:
    with _reading_certificates(variable, own):
        return trusted(own, certificate)


@contextlib.contextmanager
def _reading_certificates(variable: str, own: str) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        message = f"cannot read the certificates in {own}: {error.strerror}"
        raise UsageError(message, hint=f"correct or unset {variable}") from None


def with_file_hosts(
    indexes: Sequence[NamedIndex], origins: Mapping[str, Sequence[str]]
) -> list[NamedIndex]:
    """Add where indexes have their files. The proxy's certificate must name these hosts."""
    more = (each._replace(file_origin=at) for each in indexes for at in origins.get(each.url, ()))
    return [*indexes, *more]


def _ca_bundles(environ: Mapping[str, str], pip_cert: str | None) -> dict[str, str]:
    """Return the variables that name trusted certificates, with the user's own file or "".

    `pip_cert` is the file in pip's configuration.
    """
    own = {name: environ.get(name, "") for name in ("SSL_CERT_FILE", "REQUESTS_CA_BUNDLE")}
    # requests falls back to curl's variable. Once dpip sets the first, it would no longer do so.
    own["REQUESTS_CA_BUNDLE"] = own["REQUESTS_CA_BUNDLE"] or environ.get("CURL_CA_BUNDLE", "")
    # pip prefers its own setting to the others.
    preferred = environ.get("PIP_CERT") or pip_cert
    return own | ({"PIP_CERT": preferred} if preferred else {})


def proxy_variables(
    url: str, indexes: Collection[Origin], environ: Mapping[str, str]
) -> dict[str, str]:
    """Return the variables with which tools use the proxy at `url`.

    `indexes` are the origins that must be reached through it. It follows the user's own `NO_PROXY`
    for all hosts, so that only loopback is left in there.
    """
    changed = dict.fromkeys(_PROXIES, url)
    is_plain = any(index.scheme == "http" for index in indexes)
    has_own_plain_proxy = any(
        environ.get(name) for name in (*_PLAIN_PROXIES, "ALL_PROXY", "all_proxy")
    )
    # Plain HTTP is left alone unless an index uses it, or the user has a proxy for it. NO_PROXY is
    # replaced below, so only dpip's proxy still knows which hosts are exempt from the user's.
    if is_plain or has_own_plain_proxy:
        changed |= dict.fromkeys(_PLAIN_PROXIES, url)
    # Programs reach local servers directly, as in `dpip run -- pytest`. But if an index is on this
    # machine, such as a devpi at localhost:3141, that would take tools past the node.
    has_local_index = any(index.host in _LOOPBACK for index in indexes)
    no_proxy = "" if has_local_index else ",".join(_LOOPBACK)
    return changed | dict.fromkeys(("NO_PROXY", "no_proxy"), no_proxy)


def as_activated(program: str, environ: Mapping[str, str]) -> Mapping[str, str]:
    """Return `environ` with a program's environment active, if that configures pip.

    pip reads this configuration in any case, but `pip_config.py` only that of an active one.
    """
    path = Path(find_program(program) or program).absolute()
    folder = environment_of(path)
    is_configured = any((folder / name).is_file() for name in ("pip.conf", "pip.ini"))
    # For other tools, the variable would also change where they install.
    is_pip = may_use_own_pip(program)
    if is_pip and is_configured and (folder / "pyvenv.cfg").is_file():
        return {**environ, "VIRTUAL_ENV": str(folder)}
    if is_pip and is_configured and path.name.startswith("python"):
        return {**environ, CONFIGURED_PYTHON: str(path)}
    return environ


def without_setup(node_url: str, upstream: str, environ: Mapping[str, str]) -> dict[str, str]:
    """Return variables that replace pip's configuration, if `dpip setup` has put the node there.

    pipenv and pip-compile copy settings into their files, even those that a variable overrides.
    """
    pip = settings_on(["index-url"], environ)
    if index_root(pip.get("index-url") or "") not in own_index_urls(node_url):
        return {}
    # pip's files are turned off altogether, so their other settings become variables.
    values = {**pip.values.get("global", {}), **pip.values.get("install", {})}
    # `dpip setup` has added the node's host to those that the user trusts.
    hosts = values.get("trusted-host", "").split()
    values["trusted-host"] = " ".join(host for host in hosts if host != origin_of(node_url).host)
    # The public index is the default. If it were named, the tools would write it into their files.
    values["index-url"] = "" if index_root(upstream) == index_root(public_index_url()) else upstream
    variables = {
        f"PIP_{key.upper().replace('-', '_')}": text for key, text in values.items() if text
    }
    return variables | {"PIP_CONFIG_FILE": os.devnull}
