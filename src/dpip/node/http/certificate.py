"""The certificate for HTTPS, which is loaded again when it has been renewed."""

from __future__ import annotations

import logging
import ssl
from pathlib import Path

from dpip.base.errors import UsageError
from dpip.base.times import moment
from dpip.store.checks.problems import Problem

log = logging.getLogger(__name__)


class ServerCertificate:
    """The PEM files of the setting `tls_files`. Nothing is read before `load`."""

    def __init__(self, chain: str, key: str = "") -> None:
        self._chain = chain
        self._key = key or chain
        self._contents: list[bytes] = []
        self._errors: list[UsageError] = []
        """Those of the last two attempts at renewal, unless one has succeeded since."""
        self.context: ssl.SSLContext | None = None
        """For new connections. Open ones keep theirs."""
        self.expires_at: float | None = None
        """In seconds since the epoch."""

    def load(self) -> None:
        """Use the files if they have changed. Blocks. Raises UsageError."""
        from cryptography import x509  # noqa: PLC0415 - slow, and most nodes have no certificate

        try:
            # Not their times: certbot and Kubernetes switch symbolic links, and `cp -p` keeps them.
            contents = [Path(name).read_bytes() for name in (self._chain, self._key)]
            if contents == self._contents:
                return
            context = ssl.create_default_context(ssl.Purpose.CLIENT_AUTH)
            context.set_alpn_protocols(["http/1.1"])
            # The empty password keeps OpenSSL from asking for one on a terminal.
            context.load_cert_chain(self._chain, self._key, password="")
            expiry = x509.load_pem_x509_certificates(contents[0])[0].not_valid_after_utc
        except (OSError, ValueError) as error:
            hint = "set tls_files to CERTIFICATE,KEY in PEM format, with an unencrypted key"
            if isinstance(error, PermissionError):
                hint = "let the user who runs the node read both files, as with `chown`"
            raise UsageError(
                f"cannot load the certificate {self._chain!r} with the key {self._key!r}: {error}",
                hint=hint,
            ) from None
        self.context = context
        self.expires_at = expiry.timestamp()
        self._contents = contents
        log.info("loaded the certificate %s, which expires on %s", self._chain, expiry.date())

    def problem(self, now: float) -> Problem | None:
        """Return a problem if it has expired or cannot be renewed. `now` is a Unix time."""
        if self.expires_at is None:
            return None
        if now >= self.expires_at:
            return Problem(
                "certificate",
                "The certificate for HTTPS has expired, so clients refuse to connect.",
                "Renew the files in the setting tls_files. The node needs no restart.",
                f"{self._chain} expired on {moment(self.expires_at)}.",
            )
        # For a moment, the certificate may be the new one and the key still the old one.
        if len(self._errors) < 2:
            return None
        return Problem(
            "certificate",
            "The files for HTTPS cannot be loaded, so a restart would end HTTPS.",
            self._errors[-1].hint,
            f"({self._errors[-1].message})",
            is_degraded=True,
        )

    def renew(self) -> None:
        """Like `load`, but keep the earlier certificate if the files are not usable. Blocks."""
        try:
            self.load()
            self._errors = []
        except UsageError as error:
            is_new = all(each.message != error.message for each in self._errors)
            if self.context is not None and is_new:
                log.warning("%s; the earlier one stays in use", error.message)
            self._errors = [*self._errors[-1:], error]
