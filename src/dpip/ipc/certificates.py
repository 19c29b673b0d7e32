"""Certificates of the proxy, and the certificate bundles for the tools that use it.

The certificate is signed by an authority whose key is forgotten at once, and which name constraints
limit to the hosts of the index. Only tools that dpip runs trust it. So a stolen key lets somebody
pretend to be an index only to these tools, for a few days, and only with access to the home.

In a home with rules, the proxy must see all requests of package tools, also to hosts that no file
names. Then each command has an authority for all hosts, whose key exists only in its memory.

A command that runs other programs, such as a notebook server, may last for months. It too keeps the
key of its authority in memory, and with that replaces a certificate before it expires.

On macOS and Windows, pip hands the certificates to the system. They follow Apple's "Requirements
for trusted certificates" and RFC 5280, on which Microsoft's verifier is based.
See https://pip.pypa.io/en/latest/topics/https-certificates/
"""

from __future__ import annotations

import os
import re
import ssl
import threading
import time
from contextlib import suppress
from datetime import UTC, datetime
from hashlib import sha256
from ipaddress import ip_address, ip_network
from typing import TYPE_CHECKING, Any, NamedTuple

from dpip.base.files.cache_directory import write_without_sync
from dpip.base.system.clock import is_recent
from dpip.base.system.places import expand_home
from dpip.base.system.roots import system_roots

if TYPE_CHECKING:
    from collections.abc import Callable, Collection
    from pathlib import Path

    from cryptography import x509
    from cryptography.hazmat.primitives.asymmetric import ec

DAY = 24 * 3600.0
VALID = 14 * DAY
"""Seconds for which a certificate is valid. It is used for half of them, so that it outlasts the
command."""
AUTHORITY_VALID = 3650 * DAY
"""The same for an authority. Its key is never written, and so ends with its process."""
_ISSUED = b"Issued: "
"""Begins a line before the PEM blocks, with seconds since the epoch. Parsing the certificate would
be slow, and the time of its file changes when a home is copied."""
_SUFFIX = r"\.(?:\d+|pem|crt|cer)"
_BEGIN = b"-----BEGIN CERTIFICATE-----"
_END = b"-----END CERTIFICATE-----"


def certificate_for(hosts: Collection[str], directory: Path, cache: Path | None = None) -> Path:
    """Write a certificate for `hosts`, its authority and its key to a file in `directory`.

    Creating one takes longer than a short command, so it is kept in the directory `cache`. Other
    commands may replace it there at any moment: it is read once, and the caller gets a copy.
    """
    path = directory / _file_name(hosts)
    _write(path, keep_certificate(hosts, cache) if cache else Authority(only=hosts).issue(hosts))
    return path


def keep_certificate(hosts: Collection[str], cache: Path) -> bytes:
    """Return what `certificate_for` writes: from `cache`, or else new, and then kept there."""
    path = cache / _file_name(hosts)
    if (content := _cached(path, time.time())) is None:
        content = Authority(only=hosts).issue(hosts)
        # A node still serves if the disk of its home is full.
        with suppress(OSError):
            _write(path, content)
    return content


class ProxyCertificates:
    """The certificates of one proxy, in `directory`. Thread-safe.

    `path` has the one for `hosts`, as `certificate_for` writes it. With a `cache`, the certificate
    of an earlier command may do. Without one, certificates are renewed, and with `for_all_hosts`
    other hosts get theirs when they are needed.
    """

    def __init__(
        self,
        hosts: Collection[str],
        directory: Path,
        cache: Path | None,
        *,
        for_all_hosts: bool = True,
    ) -> None:
        self._hosts = hosts
        self._directory = directory
        self._authority = None
        if cache:
            self.path = certificate_for(hosts, directory, cache)
        else:
            self._authority = Authority(only=None if for_all_hosts else hosts)
            self.path = self._issue(hosts)
        self._contexts: dict[str, _LoadedCertificate] = {}
        self._lock = threading.Lock()

    def context(self, other_host: str = "") -> ssl.SSLContext | None:
        """Return the context for a TLS server; None if it has expired, and cannot be renewed.

        Raises OSError, and ValueError for a bad name.
        """
        with self._lock:
            if not other_host and "" not in self._contexts:
                self._contexts[""] = _load(self.path)
            loaded = self._contexts.get(other_host)
            if loaded is not None and loaded.is_valid:
                return loaded.context
            if self._authority is None:
                return None
            hosts = [other_host] if other_host else self._hosts
            loaded = self._contexts[other_host] = _load(self._issue(hosts))
            return loaded.context

    def _issue(self, hosts: Collection[str]) -> Path:
        assert self._authority is not None
        path = self._directory / _file_name(hosts)
        _write(path, self._authority.issue(hosts))
        return path


class _LoadedCertificate(NamedTuple):
    context: ssl.SSLContext
    issued_at: float

    @property
    def is_valid(self) -> bool:
        # It is valid from the day before. Its last day is left as a margin.
        return is_recent(self.issued_at - DAY, VALID)


def _load(path: Path) -> _LoadedCertificate:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(path)
    return _LoadedCertificate(context, _issued_at(path.read_bytes()))


def _issued_at(content: bytes) -> float:
    """Return when `Authority.issue` has made a certificate; 0 if it does not say."""
    try:
        return float(content.partition(b"\n")[0].removeprefix(_ISSUED))
    except ValueError:
        return 0.0


def _file_name(hosts: Collection[str]) -> str:
    digest = sha256("\n".join(sorted(hosts)).encode()).hexdigest()
    return f"proxy-{digest[:16]}.pem"


def _cached(path: Path, now: float) -> bytes | None:
    """Return a certificate if it is fresh and complete, and delete the old ones beside it."""
    try:
        for other in path.parent.glob("proxy-*.pem"):
            # The margin is for one that another command has written since `now`.
            if not now - VALID / 2 < other.stat().st_mtime <= now + DAY / 2:
                other.unlink(missing_ok=True)
        content = path.read_bytes()
    except OSError:
        return None
    if content.count(_END) == 2 and is_recent(_issued_at(content), VALID / 2):
        return content
    return None


def _write(path: Path, content: bytes) -> None:
    path.parent.mkdir(0o700, parents=True, exist_ok=True)
    write_without_sync(str(path), content, mode=0o600)


def trusted(own: str, certificate: Path) -> bytes:
    """Return the certificates that a tool trusts by itself, and the authority of `certificate`.

    `own` is the file or directory that the user has configured; the default is the system's.
    """
    path = expand_home(own)
    if not own:
        known = system_roots()
    elif path.is_dir():
        # As for OpenSSL, a dangling link or a file for root does not spoil the folder.
        named = (each for each in sorted(path.iterdir()) if re.fullmatch(_SUFFIX, each.suffix))
        known = b"\n".join(each.read_bytes() for each in named if os.access(each, os.R_OK))
    else:
        known = path.read_bytes()
    return known + b"\n" + _BEGIN + certificate.read_bytes().rpartition(_BEGIN)[2]


class Authority:
    """A certificate authority with a new key, for the hosts in `only`, or for all."""

    def __init__(self, only: Collection[str] | None) -> None:
        # Loading the library takes longer than all the rest.
        from cryptography import x509
        from cryptography.hazmat.primitives.asymmetric import ec

        self._key = ec.generate_private_key(ec.SECP256R1())
        self._name = x509.Name(
            [x509.NameAttribute(x509.NameOID.COMMON_NAME, "dpip on this machine")]
        )
        limits = [] if only is None else [x509.NameConstraints(_names(only, ip_network), None)]
        self._certificate = self._sign(
            self._key,
            self._name,
            x509.BasicConstraints(ca=True, path_length=0),
            *limits,
            _key_usage(is_authority=True),
        )

    def issue(self, hosts: Collection[str]) -> bytes:
        """Return a new key, its certificate and that of the authority, as PEM."""
        from cryptography import x509
        from cryptography.hazmat.primitives import serialization
        from cryptography.hazmat.primitives.asymmetric import ec

        key = ec.generate_private_key(ec.SECP256R1())
        secret = key.private_bytes(
            serialization.Encoding.PEM,
            serialization.PrivateFormat.PKCS8,
            serialization.NoEncryption(),
        )
        certificate = self._sign(
            key,
            # Not a host's name, to which the authority's limits would apply.
            x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "proxy of dpip")]),
            _key_usage(is_authority=False),
            x509.BasicConstraints(ca=False, path_length=None),
            x509.SubjectAlternativeName(_names(hosts, ip_address)),
            x509.ExtendedKeyUsage([x509.oid.ExtendedKeyUsageOID.SERVER_AUTH]),
        )
        return b"%s%d\n" % (_ISSUED, time.time()) + secret + certificate + self._certificate

    def _sign(
        self, owner: ec.EllipticCurvePrivateKey, subject: x509.Name, *extensions: x509.ExtensionType
    ) -> bytes:
        from cryptography import x509
        from cryptography.hazmat.primitives import hashes, serialization

        of_owner, of_authority, now = owner.public_key(), self._key.public_key(), time.time()
        lifetime = AUTHORITY_VALID if owner is self._key else VALID
        builder = x509.CertificateBuilder(
            self._name,
            subject,
            of_owner,
            x509.random_serial_number(),
            datetime.fromtimestamp(now - DAY, UTC),
            datetime.fromtimestamp(now + lifetime, UTC),
        )
        for extension in extensions:
            is_optional = isinstance(extension, x509.SubjectAlternativeName | x509.ExtendedKeyUsage)
            builder = builder.add_extension(extension, critical=not is_optional)
        builder = builder.add_extension(x509.SubjectKeyIdentifier.from_public_key(of_owner), False)
        builder = builder.add_extension(
            x509.AuthorityKeyIdentifier.from_issuer_public_key(of_authority), False
        )
        return builder.sign(self._key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)


def _key_usage(*, is_authority: bool) -> x509.KeyUsage:
    from cryptography import x509

    return x509.KeyUsage(
        key_cert_sign=is_authority, crl_sign=is_authority, digital_signature=not is_authority,
        content_commitment=False, key_encipherment=False, data_encipherment=False,
        key_agreement=False, encipher_only=False, decipher_only=False,
    )  # fmt: skip


def _names(hosts: Collection[str], address: Callable[[str], Any]) -> list[x509.GeneralName]:
    """Return hosts as a certificate names them; `address` parses those that are IP addresses."""
    from cryptography import x509

    names: list[x509.GeneralName] = []
    for host in sorted(hosts):
        try:
            names.append(x509.IPAddress(address(host)))
        except ValueError:
            names.append(x509.DNSName(host))
    return names
