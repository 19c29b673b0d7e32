"""Run package tools in an environment in which they reach their indexes through the node.

Tools keep their index and find a proxy in their environment (`proxy.py`), with the certificates to
trust it. The user's own proxy and certificates apply behind it.
"""

from __future__ import annotations

import contextlib
import json
import os
import re
import shutil
import signal
import subprocess
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.client.certificates import certificate_for, trusted
from dpip.client.proxy import ProxiedIndexes, Proxy
from dpip.client.tool_settings import tool_settings
from dpip.errors import DpipError, UsageError
from dpip.home import disk_errors
from dpip.http.pip_config import public_index, settings_on
from dpip.http.urls import index_root, origin

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
    from types import FrameType

    from dpip.client.project_indexes import NamedIndex
    from dpip.client.proxy import NodeAccess, Origin
    from dpip.client.proxy_report import ProxyReport
    from dpip.client.tool_settings import ToolSettings

OUTSIDE = "DPIP_OUTSIDE"
"""Variable with the values of those that were changed, for dpip itself (`cli/main.py`)."""
_PROXIES = ("HTTPS_PROXY", "https_proxy")
_PLAIN_PROXIES = ("HTTP_PROXY", "http_proxy")
_LOOPBACK = ("localhost", "127.0.0.1", "::1")


class CommandNotFound(DpipError):
    """The command to run does not exist."""

    slug = "command-not-found"
    exit_code = 127


@contextlib.contextmanager
def through_node(
    node: NodeAccess,
    indexes: Collection[str],
    directory: Path,
    environ: Mapping[str, str],
    *,
    settings: ToolSettings | None = None,
    report: ProxyReport | None = None,
    has_routes: bool = False,
    has_rules: bool = False,
    extra: Sequence[NamedIndex] = (),
    uncached: Collection[str] = (),
) -> Iterator[dict[str, str]]:
    """Run the proxy, and yield a copy of `environ` in which tools use it.

    `indexes` are the origins for which the node answers; `directory` keeps the certificate. It
    also answers for the `extra` indexes, which it never asks for private names. The proxy only
    notes in `report` the use of the URLs in `uncached`.
    `has_rules`: the home has routes or other rules.
    """
    places = [origin(index) for index in indexes]
    proxied = _by_origin(extra, places)
    places += proxied
    hosts = {host for _, host, _ in places}
    if has_routes:
        # The proxy has the token for private packages.
        places.append(origin(node.url))
    pip = settings_on(("proxy", "cert"), environ)
    settings = settings or tool_settings((), Path.cwd(), environ)
    with contextlib.ExitStack() as stack:
        with disk_errors(Path(environ.get("TMPDIR") or "/tmp")):
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="dpip-")))
            certificate = certificate_for(hosts, folder, cache=directory)
        proxy = Proxy(
            node, indexes, certificate, settings, proxied, report=report, has_rules=has_rules
        )
        stack.enter_context(proxy)
        changed = proxy_variables(proxy.url, [*places, *map(origin, uncached)], environ)
        if environ.get("PIP_PROXY") or pip.get("proxy"):
            # pip would prefer this to all others.
            changed["PIP_PROXY"] = proxy.url
        for name, own in _ca_bundles(environ, pip.get("cert")).items():
            path = folder / f"{name}.pem"
            try:
                bundle = trusted(own, certificate)
            except OSError as error:
                message = f"cannot read the certificates in {own}: {error.strerror}"
                raise UsageError(message, hint=f"correct or unset {name}") from None
            with disk_errors(folder):
                path.write_bytes(bundle)
            changed[name] = str(path)
        if has_routes:
            # pip's cache may have the public page of a private name, from a run without dpip.
            changed["PIP_REFRESH_PACKAGE"] = ":all:"
        before = {name: environ.get(name) for name in changed}
        yield {**environ, **changed, OUTSIDE: json.dumps(before)}


def _by_origin(
    extra: Sequence[NamedIndex], upstream: Collection[Origin]
) -> dict[Origin, ProxiedIndexes]:
    """Group extra indexes by the hosts of their pages and files."""
    found: dict[Origin, ProxiedIndexes] = {}
    for index in extra:
        # Files that an index links to on the hosts of upstream belong to upstream.
        files = {origin(index.file_origin or index.url)}.difference(upstream)
        for place in {origin(index.url), *files}:
            proxied = found.setdefault(place, ProxiedIndexes([], []))
            if index.url not in proxied.urls:
                proxied.urls.append(index.url)
            if index.for_all_names:
                proxied.for_all_names.append(index.url)
    return found


def _ca_bundles(environ: Mapping[str, str], pip_cert: str | None) -> dict[str, str]:
    """Return the variables that name trusted certificates, with the user's own file or "".

    `pip_cert` is the file in pip's configuration.
    """
    own = {name: environ.get(name, "") for name in ("SSL_CERT_FILE", "REQUESTS_CA_BUNDLE")}
    own["REQUESTS_CA_BUNDLE"] = own["REQUESTS_CA_BUNDLE"] or environ.get("CURL_CA_BUNDLE", "")
    # pip prefers its own setting to the others.
    preferred = environ.get("PIP_CERT") or pip_cert
    return own | ({"PIP_CERT": preferred} if preferred else {})


def proxy_variables(
    url: str, indexes: Collection[tuple[str, str, int]], environ: Mapping[str, str]
) -> dict[str, str]:
    """Return the variables with which tools use the proxy at `url`.

    `indexes` are the origins that must be reached through it. It follows the user's own `NO_PROXY`
    for all hosts, so that only loopback is left in there.
    """
    changed = dict.fromkeys(_PROXIES, url)
    is_plain = any(scheme == "http" for scheme, *_ in indexes)
    if is_plain or any(environ.get(name) for name in (*_PLAIN_PROXIES, "ALL_PROXY", "all_proxy")):
        changed |= dict.fromkeys(_PLAIN_PROXIES, url)
    is_loopback = any(host in _LOOPBACK for _, host, _ in indexes)
    return changed | dict.fromkeys(
        ("NO_PROXY", "no_proxy"), "" if is_loopback else ",".join(_LOOPBACK)
    )


def as_activated(program: str, environ: Mapping[str, str]) -> Mapping[str, str]:
    """Return `environ` with a program's virtual environment active, if that configures pip.

    pip reads this configuration in any case, but `pip_config.py` only that of an active one.
    """
    folder = Path(shutil.which(program) or program).absolute().parent.parent
    is_configured = any((folder / name).is_file() for name in ("pip.conf", "pip.ini"))
    # For other tools, the variable would also change where they install.
    is_pip = re.fullmatch(r"(?:python|pip)[\d.]*|pip-\w+", Path(program).name.removesuffix(".exe"))
    if is_pip and is_configured and (folder / "pyvenv.cfg").is_file():
        return {**environ, "VIRTUAL_ENV": str(folder)}
    return environ


def without_setup(node_url: str, upstream: str, environ: Mapping[str, str]) -> dict[str, str]:
    """Return variables that replace pip's configuration, if `dpip setup` has put the node there.

    pipenv and pip-compile copy settings into their files, even those that a variable overrides.
    """
    pip = settings_on(["index-url"], environ)
    if index_root(pip.get("index-url") or "") != f"{node_url}/simple/":
        return {}
    values = {**pip.values.get("global", {}), **pip.values.get("install", {})}
    hosts = values.get("trusted-host", "").split()
    values["trusted-host"] = " ".join(host for host in hosts if host != origin(node_url)[1])
    values["index-url"] = "" if index_root(upstream) == index_root(public_index().url) else upstream
    variables = {
        f"PIP_{key.upper().replace('-', '_')}": text for key, text in values.items() if text
    }
    return variables | {"PIP_CONFIG_FILE": os.devnull}


def clean_uv_cache(uv: str, is_private: Callable[[str], bool]) -> None:
    """Remove from uv's cache what the public index has under private names.

    uv uses a page for ten minutes without asking, and has no variable that makes it ask.
    """
    with contextlib.suppress(OSError):
        found = subprocess.run([uv, "cache", "dir"], capture_output=True, text=True, check=False)
        pages = Path(found.stdout.strip()).glob("simple-v*/pypi/*.rkyv")
        names = {
            page.stem
            for page in pages
            if is_private(page.stem) and public_index().files.encode() in page.read_bytes()
        }
        if names:
            subprocess.run([uv, "cache", "clean", "--quiet", "--force", "--", *names], check=False)


def run(command: Sequence[str], environ: Mapping[str, str]) -> int:
    """Run a program in the foreground and return its exit code, as a shell does.

    Signals are passed on, except interrupts, which the terminal also sends to the child. Raises
    CommandNotFound.
    """
    child: subprocess.Popen[bytes] | None = None
    early: list[int] = []

    def pass_on(number: int, frame: FrameType | None) -> None:
        del frame
        if child is None:
            early.append(number)
        elif number != signal.SIGINT:
            child.send_signal(number)

    # Before the child starts: a signal in between would end this process and leave the child.
    before = {number: signal.signal(number, pass_on) for number in _handled_signals()}
    try:
        try:
            child = subprocess.Popen(command, env=dict(environ))
        except OSError as error:
            raise CommandNotFound(f"cannot run {command[0]}: {error.strerror}") from None
        for number in early:
            child.send_signal(number)
        code = child.wait()
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)
    return code if code >= 0 else 128 - code


def _handled_signals() -> list[int]:
    """Return the signals that end a command. Ignored ones (`nohup`) stay so, for the child too."""
    names = ("SIGINT", "SIGTERM", "SIGHUP", "SIGQUIT")
    numbers = [getattr(signal, name) for name in names if hasattr(signal, name)]
    return [number for number in numbers if signal.getsignal(number) != signal.SIG_IGN]
