"""Opens a link with a secret in a browser, whose command line all accounts can read.

The browser gets the address of a redirect on loopback, which only this account may follow.
"""

from __future__ import annotations

import threading
import webbrowser
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from dpip.base.system.sockets import is_other_user

PATIENCE = 20.0
"""Seconds for a browser to start. The link is then still valid, and can be printed."""


def open_secret_link(link: str) -> bool:
    """Return whether a browser has followed the link."""
    followed = threading.Event()

    class Redirect(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            if is_other_user(self.client_address, self.connection.getsockname()):
                self.send_error(403)
                return
            self.send_response_only(303)
            self.send_header("Location", link)
            self.end_headers()
            followed.set()

    with ThreadingHTTPServer(("127.0.0.1", 0), Redirect) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            url = f"http://127.0.0.1:{server.server_port}/"
            return webbrowser.open(url) and followed.wait(PATIENCE)
        finally:
            server.shutdown()
