"""Fetches the wheels of a packed executable at its first start.

A wheel comes from the archive, dpip's cache, a node on this machine, or the URL in the lock, in
this order. Its hash is always verified. A wheel that the node has blocked is not installed,
wherever it is. Downloads are kept in the cache, for other programs and later versions.
"""

from __future__ import annotations

import base64
import contextlib
import hashlib
import http.client
import json
import netrc
import os
import ssl
import threading
import time
import urllib.error
import urllib.parse
import urllib.request
import zipfile
from pathlib import Path
from typing import IO, Any

from . import places

MAX_TRANSFERS = 8
ATTEMPTS = 3
TIMEOUT = 60
NODE_TIMEOUT = 20
NODE = "http://127.0.0.1:4747"
"""Where a node is asked if this user's home has none: that of the machine, or of another user."""
_REFUSALS = ("blocked", "team-error", "invitation-refused")
"""Errors of a node that stop a start: a block, or a member that lacks the rules of its team."""
WHEELS = "wheels/"
"""Directory of the included wheels in the archive. It has a folder for each hash."""
_MACOS_CERTIFICATES = "/etc/ssl/cert.pem"
"""The installer of Python for macOS brings no certificates, and does not use these."""
NETWORK_ERRORS = (OSError, ValueError, http.client.HTTPException)


class CannotStart(Exception):
    """The program cannot start. The message and the hint are for the user."""

    def __init__(self, message: str, hint: str = "") -> None:
        super().__init__(message)
        self.hint = hint


class AnonymousClient:
    """Opens URLs with the proxies of the environment, and no credentials unasked. Thread-safe."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._context: ssl.SSLContext | None = None

    def open(
        self, url: str, timeout: float, headers: dict[str, str] | None = None, login: str = ""
    ) -> IO[bytes]:
        """Return the body of a successful response. Raises one of NETWORK_ERRORS.

        `login` is the value of the header Authorization, which no redirect gets.
        """
        request = urllib.request.Request(url, None, {"User-Agent": "dpip", **(headers or {})})
        if login:
            request.add_unredirected_header("Authorization", login)
        context = self._tls_context() if url.startswith("https:") else None
        opener = urllib.request.build_opener(_TlsHandler(context))
        try:
            body: IO[bytes] = opener.open(request, timeout=timeout)
        except urllib.error.HTTPError as error:
            error.close()
            raise
        return body

    def _tls_context(self) -> ssl.SSLContext:
        # Loading the certificates takes longer than most downloads, so it is done once.
        with self._lock:
            if self._context is None:
                self._context = ssl.create_default_context()
                has_none = ssl.get_default_verify_paths().cafile is None
                for path in (os.environ.get("PIP_CERT"), has_none and _MACOS_CERTIFICATES):
                    if path and Path(path).is_file():
                        self._context.load_verify_locations(path)
            return self._context


class _TlsHandler(urllib.request.HTTPSHandler):
    """Unlike its base class since Python 3.13, it loads no certificates until they are needed."""

    def __init__(self, context: ssl.SSLContext | None) -> None:
        urllib.request.AbstractHTTPHandler.__init__(self)
        self._given = context

    def https_open(self, req: urllib.request.Request) -> http.client.HTTPResponse:
        return self.do_open(http.client.HTTPSConnection, req, context=self._given)


class WheelSources:
    """The places that wheels come from. `cache` has dpip's files, by hash."""

    def __init__(self, archive: str, cache: Path) -> None:
        self._archive = archive
        self._cache = cache
        self._client = AnonymousClient()
        self._node = (os.environ.get("DPIP_NODE") or _node_of_home() or NODE).rstrip("/")
        self._direct = urllib.request.build_opener(
            urllib.request.ProxyHandler({}), _TlsHandler(None)
        )
        self._has_node = True

    def fetch_all(self, files: dict[str, dict[str, Any]], directory: Path) -> list[Path]:
        """Save wheels, given as lock entries by hash, in parallel; return their paths.

        Raises CannotStart, or OSError if the directory cannot be written.
        """
        targets = {digest: directory / f"{number}.whl" for number, digest in enumerate(files)}
        for target in targets.values():
            target.touch()  # Not by a thread, which may go on while Ctrl-C removes the directory.
        waiting = sorted(files, key=lambda digest: files[digest]["size"])
        errors: list[BaseException] = []

        def work() -> None:
            while not errors:
                try:
                    digest = waiting.pop()
                except IndexError:
                    return
                try:
                    self._fetch(digest, files[digest], targets[digest])
                except BaseException as error:  # noqa: BLE001 - raised again below
                    errors.append(error)

        # Daemon threads, so that Ctrl-C does not wait for them.
        threads = [threading.Thread(target=work, daemon=True) for _ in waiting[:MAX_TRANSFERS]]
        for thread in threads:
            thread.start()
        for thread in threads:
            while thread.is_alive():
                thread.join(0.2)  # On Windows, Ctrl-C does not interrupt a wait.
        if errors:
            raise errors[0]
        return list(targets.values())

    def keep(self, digest: str, entry: dict[str, Any], wheel: Path) -> None:
        """Move a result of `fetch_all` into the cache, unless the archive has it."""
        if "url" in entry:
            # Renaming is atomic, and all who do it at once bring the same verified bytes.
            with contextlib.suppress(OSError):
                (self._cache / digest).mkdir(parents=True, exist_ok=True)
                wheel.replace(self._cache / digest / entry["filename"])
        wheel.unlink(missing_ok=True)

    def _fetch(self, digest: str, entry: dict[str, Any], target: Path) -> None:
        filename = entry["filename"]
        on_node = f"{self._node}/files/{digest}/{filename}"
        self._check_not_blocked(on_node)
        with target.open("r+b") as out:
            wheel = _Copy(out, digest, entry["size"])
            if "url" not in entry:
                self._extract(digest, filename, wheel)
            elif not (self._from_cache(digest, filename, wheel) or self._from_node(on_node, wheel)):
                self._download(entry, wheel)

    def _extract(self, digest: str, filename: str, wheel: _Copy) -> None:
        with contextlib.suppress(zipfile.BadZipFile), zipfile.ZipFile(self._archive) as packed:
            if wheel.read_from(packed.open(f"{WHEELS}{digest}/{filename}")):
                return
        raise CannotStart(f"{filename} in {self._archive} is damaged", "copy the file again")

    def _from_cache(self, digest: str, filename: str, wheel: _Copy) -> bool:
        try:
            return wheel.read_from((self._cache / digest / filename).open("rb"))
        except OSError:
            return False

    def _from_node(self, url: str, wheel: _Copy) -> bool:
        try:
            return self._has_node and wheel.read_from(self._direct.open(url, timeout=TIMEOUT))
        except urllib.error.HTTPError as error:
            error.close()
            return False
        except NETWORK_ERRORS:
            return False

    def _download(self, entry: dict[str, Any], wheel: _Copy) -> None:
        url, reason = entry["url"], ""
        login, needed = "", "the index, unless the file was packed with --include"
        if entry.get("needs_login"):
            login = _login_for(url)
            needed = f"a login for {urllib.parse.urlsplit(url).hostname} in .netrc"
        for attempt in range(ATTEMPTS):
            if attempt:
                time.sleep(0.5 * attempt)
            try:
                if wheel.read_from(self._client.open(url, TIMEOUT, login=login)):
                    return
            except NETWORK_ERRORS as error:
                reason = str(error)
                if isinstance(error, urllib.error.HTTPError) and error.code < 500:
                    break
            else:
                reason = "its bytes do not match the hash in the lock"
        raise CannotStart(
            f"cannot fetch {entry['filename']} from {url}: {reason}",
            f"the first start needs {needed}",
        )

    def _check_not_blocked(self, url: str) -> None:
        """Raise CannotStart if a node is running and has blocked a wheel."""
        if not self._has_node:
            return
        headers = {"Cache-Control": "only-if-cached"}
        try:
            request = urllib.request.Request(url + ".metadata", None, headers)
            self._direct.open(request, timeout=NODE_TIMEOUT).close()
        except urllib.error.HTTPError as error:
            # Another program may have the node's port.
            with error, contextlib.suppress(LookupError, TypeError, *NETWORK_ERRORS):
                answer = json.loads(error.read(2**16))
                if answer["error"] in _REFUSALS:
                    raise CannotStart(answer["message"]) from None
        except NETWORK_ERRORS as error:
            # Windows takes seconds to refuse a connection, so it is not tried for each wheel.
            if isinstance(getattr(error, "reason", None), ConnectionRefusedError):
                self._has_node = False


def _login_for(url: str) -> str:
    """Return the Authorization from the entry of .netrc for exactly the host of an https URL."""
    parts, named = urllib.parse.urlsplit(url), os.environ.get("NETRC")
    for path in [named] if named else ["~/.netrc", "~/_netrc"]:
        with contextlib.suppress(OSError, RuntimeError, ValueError, netrc.NetrcParseError):
            # Not `authenticators`, which falls back to the entry `default`.
            entry = netrc.netrc(Path(path).expanduser()).hosts.get(parts.hostname or "")
            if entry and parts.scheme == "https" and parts.hostname != "default":
                return "Basic " + base64.b64encode(f"{entry[0]}:{entry[2]}".encode()).decode()
    return ""


def _node_of_home() -> str | None:
    """Return the address of the node that runs on this user's home; it may have any port."""
    try:
        url: str = json.loads(Path(places.home(), "node.json").read_bytes())["url"]
    except (OSError, LookupError, TypeError, ValueError):
        return None
    # A server listens on all addresses, to which Windows cannot connect.
    return url.replace("//0.0.0.0:", "//127.0.0.1:").replace("//[::]:", "//[::1]:")


class _Copy:
    """A file that is to get known contents, from one source after the other."""

    def __init__(self, out: IO[bytes], digest: str, size: int) -> None:
        self._out = out
        self._digest = digest
        self._size = size

    def read_from(self, source: IO[bytes]) -> bool:
        """Copy a source up to the known size and close it; return whether the hash is right."""
        self._out.seek(0)
        hasher, left = hashlib.sha256(), self._size
        with source:
            while left and (chunk := source.read(min(left, 1 << 20))):
                left -= len(chunk)
                hasher.update(chunk)
                try:
                    self._out.write(chunk)
                except OSError as error:
                    # As an OSError, a full disk would count against the source.
                    raise cannot_write(self._out.name, error) from None
        return hasher.hexdigest() == self._digest


def cannot_write(place: object, error: Exception) -> CannotStart:
    """Return the error for a directory that is not writable, or full."""
    reason = getattr(error, "strerror", None) or error
    return CannotStart(
        f"cannot write {place}: {reason}", "choose another directory with DPIP_CACHE_DIR"
    )
