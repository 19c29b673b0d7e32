"""The credentials in the setting `kubo` reach the daemon, and no message."""

from __future__ import annotations

import json
import threading
from contextlib import closing
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

from dpip.base.errors import UsageError
from dpip.features.published import kubo
from dpip.settings import Settings, coerce


class Echo(BaseHTTPRequestHandler):
    """Answers with the header `Authorization` as its version."""

    def do_POST(self) -> None:
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps({"Version": self.headers.get("Authorization", "")}).encode())


@pytest.mark.parametrize(
    ("credentials", "header"),
    [
        ("", ""),
        ("to%2Fken=@", "Bearer to/ken="),
        ("ann:p@ss@", "Basic YW5uOnBAc3M="),
        ("ann:@", "Basic YW5uOg=="),
    ],
)
def test_the_credentials_in_the_url_are_sent(credentials: str, header: str) -> None:
    with HTTPServer(("127.0.0.1", 0), Echo) as server:
        threading.Thread(target=server.handle_request, daemon=True).start()
        url = coerce("kubo", f"http://{credentials}127.0.0.1:{server.server_port}")
        with closing(kubo.client(Settings(Path(), kubo=url))) as daemon:
            assert daemon.call("version")["Version"] == header


@pytest.mark.promise(name="secrets-in-urls")
def test_an_invalid_address_is_shown_without_its_credentials() -> None:
    with pytest.raises(UsageError, match=r"setting kubo: 'http://\*\*\*' is neither"):
        kubo.client(Settings(Path(), kubo="http://ann:s3cret@host:port"))
