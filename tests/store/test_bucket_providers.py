"""Providers of S3 that lack a part of its API."""

from __future__ import annotations

import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest

from dpip.store.bucket import connect


def test_an_object_is_deleted_without_the_bulk_api(monkeypatch: pytest.MonkeyPatch) -> None:
    deleted = []

    class OnlySingleDeletes(BaseHTTPRequestHandler):
        def do_DELETE(self) -> None:
            deleted.append(self.path)
            self.send_response(204)
            self.end_headers()

    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"):
        monkeypatch.setenv(name, "test")
    with HTTPServer(("127.0.0.1", 0), OnlySingleDeletes) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            connect(f"s3://team/dpip?endpoint=http://127.0.0.1:{server.server_port}").delete("old")
        finally:
            server.shutdown()
    assert deleted == ["/team/dpip/old"]
