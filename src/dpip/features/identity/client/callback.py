"""The port on this machine to which the browser returns after a sign-in (RFC 8252, 7.3)."""

from __future__ import annotations

import hmac
import os
import queue
import secrets
import threading
import time
from contextlib import suppress
from http.server import BaseHTTPRequestHandler
from socketserver import ThreadingTCPServer
from typing import Any
from urllib.parse import parse_qsl

from dpip.cli.text import printable
from dpip.features.identity.protocol import SignInFailed

PATH = "/callback"


class CallbackServer(ThreadingTCPServer):
    """Listens at `url` for the end of a sign-in, on any free port for 0. A context manager.

    Raises SignInFailed if the port is taken.
    """

    # Browsers open connections that they never use, and nothing may wait for those.
    daemon_threads = True
    # Otherwise a sign-in would block its port for a minute. On Windows it does not, and there the
    # option would take a port on which another program listens.
    allow_reuse_address = os.name != "nt"

    def __init__(self, issuer: str, port: int) -> None:
        try:
            super().__init__(("127.0.0.1", port), _Handler)
        except OSError as error:
            raise SignInFailed(
                f"cannot listen on port {port}, to which the browser returns: {error.strerror}",
                hint="stop the program that uses this port, or add --no-browser",
            ) from None
        self.url = f"http://127.0.0.1:{self.server_address[1]}{PATH}"
        self._issuer = issuer
        self.new_state()

    def new_state(self) -> str:
        """Return the `state` for a new sign-in, and accept no answer to an earlier one."""
        self._state = secrets.token_urlsafe(24)
        self.results: queue.Queue[str | SignInFailed] = queue.Queue()
        return self._state

    def wait_for_code(self, seconds: float) -> str:
        """Return the authorization code. Raises SignInFailed."""
        threading.Thread(target=self.serve_forever, args=[0.05], daemon=True).start()
        deadline, result = time.monotonic() + seconds, None
        try:
            while result is None and time.monotonic() < deadline:
                # In short steps, because Ctrl-C does not interrupt a wait on Windows.
                with suppress(queue.Empty):
                    result = self.results.get(timeout=0.2)
        finally:
            self.shutdown()
        if result is None:
            hint = "run the command again; if the browser is on another machine, add --no-browser"
            raise SignInFailed("the browser has not returned in time", hint=hint)
        if isinstance(result, SignInFailed):
            raise result
        return result

    def code_in(self, fields: dict[str, str]) -> str | SignInFailed:
        """Return the code in the query with which a browser has returned, or why there is none."""
        # Any web page can send a browser here, with the code for its author's account.
        if not hmac.compare_digest(fields.get("state", "").encode(), self._state.encode()):
            hint = "run the command again, and use the new link"
            return SignInFailed("the answer is for another sign-in: its state is wrong", hint=hint)
        # RFC 9207: a code must not be sent to another provider than the one that has made it.
        if fields.get("iss", self._issuer) != self._issuer:
            return SignInFailed(f"the answer is from another issuer than {self._issuer}")
        if "code" not in fields:
            reason = fields.get("error_description") or fields.get("error", "no reason given")
            return SignInFailed(f"the provider has refused the sign-in: {printable(reason[:600])}")
        return fields["code"]

    def handle_error(self, *_: Any) -> None:
        """Ignore a browser that hangs up."""


class _Handler(BaseHTTPRequestHandler):
    server: CallbackServer

    def do_GET(self) -> None:
        path, _, query = self.path.partition("?")
        if path != PATH or not query:
            self._answer(404, "There is nothing here.")
            return
        result = self.server.code_in(dict(parse_qsl(query)))
        try:
            if isinstance(result, SignInFailed):
                self._answer(400, f"dpip could not sign you in: {result.message}.")
            else:
                self._answer(200, "You can close this tab, and return to dpip in your terminal.")
        finally:
            self.server.results.put(result)

    def _answer(self, status: int, text: str) -> None:
        self.send_response(status)
        self.send_header("Content-Type", "text/plain; charset=utf-8")
        self.send_header("Cache-Control", "no-store")
        self.end_headers()
        self.wfile.write(f"{text}\n".encode())

    def log_message(self, *_: Any) -> None:
        """Log nothing, because the URL has the code."""
