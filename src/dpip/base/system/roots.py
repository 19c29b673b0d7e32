"""The certificate authorities that the system trusts, for tools that read them from a file."""

from __future__ import annotations

import importlib.util
import os
import ssl
import sys
from pathlib import Path

HAS_VERIFIER = sys.platform in {"darwin", "win32"}
"""Whether the system checks certificates itself, and has its authorities in a store of its own."""
BUNDLES = (
    "/etc/ssl/cert.pem", "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/pki/tls/cert.pem", "/etc/ssl/certs/ca-certificates.crt", "/etc/ssl/ca-bundle.pem",
)  # fmt: skip
"""Where systems other than Windows have a file with them."""


def system_roots() -> bytes:
    """Return the authorities as PEM, with those that an administrator has added."""
    if sys.platform == "win32":
        server = ssl.Purpose.SERVER_AUTH.oid
        stored = (
            ssl.DER_cert_to_PEM_cert(certificate)
            for certificate, encoding, uses in ssl.enum_certificates("ROOT")
            if encoding == "x509_asn" and (uses is True or (uses and server in uses))
        )
        # Windows downloads a public authority only when it first needs it.
        return "".join(stored).encode() + _of_pip()
    else:
        roots = b"\n".join(Path(path).read_bytes() for path in system_bundles()) or _of_pip()
        if sys.platform == "darwin":
            from .keychain import added_roots

            roots += b"\n" + added_roots()
        return roots


def system_bundles() -> list[str]:
    """Return the files with the authorities: that of this Python's OpenSSL, and the system's.

    They differ for conda, whose file lacks the authorities that an administrator has added.
    """
    of_openssl = ssl.get_default_verify_paths().cafile
    if of_openssl and os.environ.get("SSL_CERT_FILE"):
        return [of_openssl]  # The user has chosen it.
    # Not `Path.is_file`, which raises an error for a folder that this user may not enter.
    paths = (of_openssl, next(filter(os.path.isfile, BUNDLES), None))
    return list({os.path.realpath(path): path for path in paths if path}.values())


def _of_pip() -> bytes:
    pip = importlib.util.find_spec("pip")
    folders = (pip and pip.submodule_search_locations) or []
    files = [Path(folder, "_vendor", "certifi", "cacert.pem") for folder in folders]
    return b"\n".join(file.read_bytes() for file in files if file.is_file())
