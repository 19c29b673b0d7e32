"""Connection settings: proxies, certificates and trusted hosts, as pip understands them."""

from __future__ import annotations

import errno
import ipaddress
import os
import ssl
import threading
from functools import lru_cache
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple, Self

from dpip.base.http.addresses import is_loopback
from dpip.base.http.credentials import basic
from dpip.base.http.errors import Unreachable
from dpip.base.http.urls import origin_of, split_credentials
from dpip.base.system.places import expand_home
from dpip.base.system.proxies import system_proxy
from dpip.base.system.roots import HAS_VERIFIER, system_bundles

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

_making_context = threading.Lock()


class ConnectionSettings(NamedTuple):
    """How to connect to package indexes."""

    http_proxy: str = ""
    https_proxy: str = ""
    no_proxy: str = ""
    """Hosts that are reached without a proxy, separated by commas."""
    certificates: tuple[str, ...] = ()
    """Files or directories of certificates to trust besides the system's."""
    client_certificate: str = ""
    trusted_hosts: tuple[str, ...] = ()
    """Hosts, or host:port, whose certificates are not checked."""

    def trusting(self, hosts: Iterable[str]) -> Self:
        """Return the same settings with more trusted hosts."""
        return self._replace(trusted_hosts=(*self.trusted_hosts, *hosts))

    def bypasses_proxy(self, url: str) -> bool:
        """Return whether `no_proxy` names the host of a URL."""
        _, host, port = origin_of(url)
        return any(_matches(rule.strip(), host, port) for rule in self.no_proxy.lower().split(","))

    def proxy_for(self, url: str) -> tuple[str, dict[str, str]]:
        """Return the proxy URL for a request, or "", and the headers for the proxy.

        Raises Unreachable for an unsupported kind of proxy.
        """
        scheme, host, _ = origin_of(url)
        proxy = self.https_proxy if scheme == "https" else self.http_proxy
        if self.bypasses_proxy(url):
            return "", {}
        # As for pip, any variable about proxies replaces the settings of the system.
        if not (self.http_proxy or self.https_proxy or self.no_proxy or is_loopback(host)):
            proxy = system_proxy(scheme, host)
        if proxy and "://" not in proxy:
            proxy = f"http://{proxy}"
        proxy, credentials = split_credentials(proxy)
        if proxy and not proxy.lower().startswith(("http://", "https://")):
            raise Unreachable(f"{proxy} is not an HTTP proxy", permanent=True)
        return proxy, {"Proxy-Authorization": basic(*credentials)} if credentials else {}

    def is_trusted(self, url: str) -> bool:
        """Return whether the certificate of a URL's host is not checked."""
        _, host, port = origin_of(url)
        names = {host, f"{host}:{port}", f"[{host}]", f"[{host}]:{port}"}
        return not names.isdisjoint(map(str.lower, self.trusted_hosts))

    def tls_context(self, url: str) -> ssl.SSLContext:
        """Return the TLS context for a host. Hosts with the same settings share one.

        Raises Unreachable if a certificate file cannot be read.
        """
        # Threads that connect at the same time wait for one context.
        with _making_context:
            return _context(self.certificates, self.client_certificate, self.is_trusted(url))


class Identity(NamedTuple):
    """As whom a client connects to a host, and whether it checks the host's certificate."""

    authorization: str | None
    client_certificate: str = ""
    verify_tls: bool = True

    @classmethod
    def of(cls, authorization: str | None, connection: ConnectionSettings, url: str) -> Self:
        """Return the identity of a client of `url`."""
        if not url.startswith("https:"):
            return cls(authorization)
        return cls(authorization, connection.client_certificate, not connection.is_trusted(url))


def from_environment(environ: Mapping[str, str] = os.environ) -> ConnectionSettings:
    """Return the settings in environment variables. `PIP_…` variables have priority."""

    def value(*names: str) -> str:
        values = (environ.get(each) for name in names for each in (name.lower(), name))
        return next(filter(None, values), "")

    bundles = map(value, ("PIP_CERT", "SSL_CERT_FILE", "REQUESTS_CA_BUNDLE"))
    return ConnectionSettings(
        http_proxy=value("PIP_PROXY", "HTTP_PROXY", "ALL_PROXY"),
        https_proxy=value("PIP_PROXY", "HTTPS_PROXY", "ALL_PROXY"),
        no_proxy=value("NO_PROXY"),
        certificates=tuple(dict.fromkeys(filter(None, bundles))),
        client_certificate=value("PIP_CLIENT_CERT"),
        trusted_hosts=tuple(value("PIP_TRUSTED_HOST").split()),
    )


def _matches(rule: str, host: str, port: int) -> bool:
    """Return whether a rule of NO_PROXY, such as `.example:8080` or `10.0.0.0/8`, names a host."""
    if "/" in rule:
        try:
            return ipaddress.ip_address(host) in ipaddress.ip_network(rule, strict=False)
        except ValueError:
            return False
    name, _, only_port = rule.partition(":") if rule.count(":") == 1 else (rule, "", "")
    name = name.strip("[]").removeprefix("*").lstrip(".")
    is_named = rule == "*" or (name != "" and f".{host}".endswith(f".{name}"))
    return is_named and only_port in {"", str(port)}


@lru_cache(32)
def _context(
    certificates: tuple[str, ...], client_certificate: str, is_trusted: bool, /
) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    if is_trusted:
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
        certificates = ()
    elif HAS_VERIFIER:
        import truststore  # noqa: PLC0415 - slow

        context = truststore.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    path = ""
    try:
        if not is_trusted and not HAS_VERIFIER:
            # truststore would read the system's file anew, under a lock, for each connection.
            certificates = tuple(dict.fromkeys((*_system_certificates(), *certificates)))
        for path in certificates:
            place = expand_home(path)
            is_folder = place.is_dir()
            context.load_verify_locations(
                None if is_folder else place, place if is_folder else None
            )
        if path := client_certificate:
            context.load_cert_chain(expand_home(path))
    except OSError as error:
        is_temporary = error.errno in {errno.EMFILE, errno.ENFILE}
        message = f"cannot read certificates from {path}: {error}"
        raise Unreachable(message, permanent=not is_temporary) from None
    return context


def _system_certificates() -> list[str]:
    """Return where the system has its certificates; not every Python's OpenSSL knows."""
    known = ssl.get_default_verify_paths()
    paths = [known.capath] if known.capath else []
    # A folder is read only as needed, so it is faster than a file with the same authorities.
    if known.cafile or not any(any(Path(path).glob("*.0")) for path in paths):
        paths += system_bundles()
    return paths
