"""The certificate authorities that were added to the keychains of a Mac."""

from __future__ import annotations

import hashlib
import plistlib
import re
import ssl
import subprocess
import tempfile
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Iterable

_SECURITY = "/usr/bin/security"
_TRUST_ROOT, _TRUST_AS_ROOT, _DENY = 1, 2, 3
_PEM = re.compile(r"-----BEGIN CERTIFICATE-----.*?-----END CERTIFICATE-----", re.DOTALL)
_LIMITS = frozenset({"kSecTrustSettingsPolicyString", "kSecTrustSettingsApplication"})
"""Keys that limit a rule to one host or one program, which a file cannot express."""


def trusted_in_keychains(certificates: str, settings: Iterable[dict[str, Any]]) -> str:
    """Return those certificates (PEM) that the trust settings of a Mac allow for TLS servers.

    Keychains also hold certificates that are not trusted. `settings` are property lists from
    `security trust-settings-export`, which name certificates by their SHA-1.
    """
    results: dict[str, set[int]] = {}
    for each in settings:
        for digest, entry in each.get("trustList", {}).items():
            # No rule at all means "always trust".
            for rule in entry.get("trustSettings") or [{}]:
                is_for_tls = rule.get("kSecTrustSettingsPolicyName", "sslServer") == "sslServer"
                if is_for_tls and _LIMITS.isdisjoint(rule):
                    result = rule.get("kSecTrustSettingsResult", _TRUST_ROOT)
                    results.setdefault(digest.lower(), set()).add(result)

    def is_trusted(pem: str) -> bool:
        digest = hashlib.sha1(ssl.PEM_cert_to_DER_cert(pem), usedforsecurity=False).hexdigest()
        trust_results = results.get(digest, set())
        return _DENY not in trust_results and not trust_results.isdisjoint(
            {_TRUST_ROOT, _TRUST_AS_ROOT}
        )

    return "".join(f"{pem}\n" for pem in filter(is_trusted, _PEM.findall(certificates)))


def added_roots() -> bytes:
    """Return the authorities that the user and the administrator of a Mac have added."""

    def security(*arguments: object) -> bytes:
        command = [_SECURITY, *map(str, arguments)]
        return subprocess.run(command, capture_output=True, check=False, timeout=10).stdout

    with (
        suppress(OSError, ValueError, subprocess.SubprocessError),
        tempfile.TemporaryDirectory() as folder,
        ThreadPoolExecutor() as pool,
    ):
        listed = pool.submit(security, "find-certificate", "-a", "-p")
        # Each writes no file if there are no settings.
        exported = pool.submit(security, "trust-settings-export", Path(folder, "user"))
        security("trust-settings-export", "-d", Path(folder, "administrator"))
        exported.result()
        settings = [plistlib.loads(path.read_bytes()) for path in Path(folder).iterdir()]
        return trusted_in_keychains(listed.result().decode(), settings).encode()
    return b""
