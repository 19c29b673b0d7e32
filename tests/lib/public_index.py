"""The public index on loopback, with its real host names and URLs.

    with PublicIndex(tmp_path) as index:
        index.add("demo", wheel("demo", "1.0"))
        subprocess.run(["uv", "lock"], env={**os.environ, **index.variables})

Programs reach it as the real one, by way of a proxy whose certificate they trust.
"""

from __future__ import annotations

import contextlib
import json
import ssl
from dataclasses import dataclass
from hashlib import blake2b
from pathlib import Path
from typing import Any, Self

from pip._internal.models.index import PyPI
from tests.lib.fixture_index import FixtureIndex, IndexHandler
from tests.lib.wheels import Archive

from dpip.ipc.certificates import certificate_for, trusted


@dataclass
class PublicIndex(FixtureIndex):
    """A fixture index that answers as the hosts of the public index; `folder` is scratch space."""

    folder: Path = Path()
    hosts: tuple[str, ...] = (PyPI.netloc, PyPI.file_storage_domain)

    def __enter__(self) -> Self:
        certificate = certificate_for(self.hosts, self.folder / "tls")
        self.context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.context.load_cert_chain(certificate)
        (self.folder / "trusted.pem").write_bytes(trusted("", certificate))
        return super().__enter__()

    @property
    def variables(self) -> dict[str, str]:
        """The variables with which programs reach the index, and nothing else."""
        names = ("HTTPS_PROXY", "https_proxy", "HTTP_PROXY", "http_proxy")
        files = ("SSL_CERT_FILE", "REQUESTS_CA_BUNDLE")
        return {
            **dict.fromkeys(names, self.origin),
            **dict.fromkeys(files, str(self.folder / "trusted.pem")),
            "PIP_CERT": "",
        }

    @property
    def is_stopped(self) -> bool:
        return self._server.socket.fileno() < 0

    def handler(self) -> type[IndexHandler]:
        return _Handler

    def _file_url(self, archive: Archive) -> str:
        digest = blake2b(archive.content, digest_size=32).hexdigest()
        path = f"{digest[:2]}/{digest[2:4]}/{digest[4:]}"
        return f"https://{PyPI.file_storage_domain}/packages/{path}/{archive.filename}"

    def release(self, name: str, version: str) -> dict[str, Any]:
        """Return the answer of the legacy JSON API for a version."""
        archives = [each for each in self.projects[name] if each.version == version]
        [first, *_] = archives
        fields = [line.partition(": ") for line in (first.metadata or b"").decode().splitlines()]
        requires = [value for key, _, value in fields if key == "Requires-Dist"]
        rows = map(self._row, archives)
        return {
            "info": {
                "name": name, "version": version, "requires_dist": requires or None,
                "requires_python": first.requires_python, "yanked": False, "yanked_reason": None,
                "summary": next((value for key, _, value in fields if key == "Summary"), ""),
            },
            "urls": [
                {
                    "filename": row["filename"], "url": row["url"], "digests": row["hashes"],
                    "packagetype": "bdist_wheel" if row["filename"].endswith("whl") else "sdist",
                    "size": row["size"], "upload_time_iso_8601": row["upload-time"],
                    "yanked": bool(row["yanked"]), "yanked_reason": None,
                }
                for row in rows
            ],
        }  # fmt: skip


class _Handler(IndexHandler):
    fixture: PublicIndex

    def do_CONNECT(self) -> None:  # noqa: N802
        self.send_response(200)
        self.end_headers()
        with (
            contextlib.suppress(OSError),
            self.fixture.context.wrap_socket(self.connection, server_side=True) as secure,
        ):
            type(self)(secure, self.client_address, self.server)
        self.close_connection = True

    def answer(self) -> None:
        if self.fixture.is_stopped:
            # Stopping the server does not close its tunnels.
            self.close_connection = True
            return None
        match self.path.split("/"):
            case ["", "pypi", name, version, "json"] if name in self.fixture.projects:
                body = json.dumps(self.fixture.release(name, version)).encode()
                return self.send(200, "application/json", body)
        return super().answer()
