"""What the client of the command line and the one of nodes must do alike."""

from __future__ import annotations

import asyncio
import sys
import threading
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from urllib.parse import quote, unquote

import pytest
from tests.base.http.certificates import authority, over_tls
from tests.lib.fixture_index import FixtureIndex, IndexHandler
from tests.lib.wheels import wheel

from dpip.base.errors import DpipError
from dpip.base.http.connection_settings import ConnectionSettings
from dpip.base.http.credentials import Credentials, basic
from dpip.base.http.transport import Transport, get
from dpip.base.http.urls import MAX_REDIRECTS
from dpip.simple.client import IndexClient

Ask = Callable[[str, str, ConnectionSettings], bytes]


def ask(index_url: str, url: str, settings: ConnectionSettings) -> bytes:
    transport = Transport([index_url], settings, attempts=1)
    try:
        return get(transport, url, {}, 10**6)
    finally:
        transport.close()


def ask_async(index_url: str, url: str, settings: ConnectionSettings) -> bytes:
    async def main() -> bytes:
        upstream = IndexClient(index_url, settings)
        try:
            return await upstream.read(url, 10**6)
        finally:
            await upstream.aclose()

    return asyncio.run(main())


both = pytest.mark.parametrize("ask", [ask, ask_async])


@pytest.fixture
def refusing_proxy() -> Iterator[str]:
    class Handler(BaseHTTPRequestHandler):
        def do_CONNECT(self) -> None:
            self.send_error(407)

        def log_message(self, *_: Any) -> None:
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        thread = threading.Thread(target=server.serve_forever, args=(0.02,))
        thread.start()
        yield f"http://user:s3cret@127.0.0.1:{server.server_port}"
        server.shutdown()
        thread.join()


@both
def test_no_message_holds_the_password_of_a_proxy(ask: Ask, refusing_proxy: str) -> None:
    url = "https://me:hidden@index.invalid/simple/"
    with pytest.raises(DpipError, match="407") as caught:
        ask(url, url, ConnectionSettings(https_proxy=refusing_proxy))
    told = str(caught.value.as_dict())
    assert "s3cret" not in told
    assert "hidden" not in told


class Redirecting(FixtureIndex):
    """Sends whoever asks for a file to the same server under another name."""

    def handler(self) -> type[IndexHandler]:
        class Handler(IndexHandler):
            def answer(self) -> None:
                if self.headers["Host"].startswith("localhost"):
                    return super().answer()
                there = f"https://localhost:{self.server.server_port}{self.path}"  # type: ignore[attr-defined]
                return self.send(302, "text/plain", b"", {"Location": there})

        return Handler


@pytest.mark.process
@both
def test_a_redirect_is_not_trusted_because_its_sender_is(ask: Ask, tmp_path: Path) -> None:
    index = Redirecting()
    index.add("demo", demo := wheel("demo", "1.0"))
    with over_tls(index, authority(tmp_path).certify("server")) as url:
        file = url.replace("simple/", f"packages/{demo.filename}")
        with pytest.raises(DpipError, match="certificate"):
            ask(url, file, ConnectionSettings(trusted_hosts=("127.0.0.1",)))
        trusted = ConnectionSettings(trusted_hosts=("127.0.0.1", "localhost"))
        assert ask(url, file, trusted) == demo.content


class Forwarding(FixtureIndex):
    """Redirects `/hops/N/URL` N times, and at last to the URL."""

    def handler(self) -> type[IndexHandler]:
        class Handler(IndexHandler):
            def answer(self) -> None:
                if not self.path.startswith("/hops/"):
                    return super().answer()
                hops, url = self.path.removeprefix("/hops/").split("/", 1)
                there = f"/hops/{int(hops) - 1}/{url}" if int(hops) > 1 else unquote(url)
                return self.send(302, "text/plain", b"", {"Location": there})

        return Handler


@both
def test_redirects_are_followed_up_to_the_limit(ask: Ask) -> None:
    with Forwarding() as index:
        index.add("demo", demo := wheel("demo", "1.0"))
        file = quote(f"/packages/{demo.filename}", safe="")
        simple, settings = f"{index.origin}/simple/", ConnectionSettings()
        assert ask(simple, f"{index.origin}/hops/{MAX_REDIRECTS}/{file}", settings) == demo.content
        with pytest.raises(DpipError, match="redirects"):
            ask(simple, f"{index.origin}/hops/{MAX_REDIRECTS + 1}/{file}", settings)


@pytest.mark.process
@both
def test_no_redirect_leads_from_https_to_plain_http(ask: Ask, tmp_path: Path) -> None:
    certificate = authority(tmp_path).certify("server")
    with FixtureIndex() as plain, over_tls(Forwarding(), certificate) as url:
        plain.add("demo", demo := wheel("demo", "1.0"))
        file = quote(f"{plain.origin}/packages/{demo.filename}", safe="")
        trusted = ConnectionSettings(trusted_hosts=("127.0.0.1",))
        with pytest.raises(DpipError, match="plain http"):
            ask(url, url.replace("simple/", f"hops/1/{file}"), trusted)


@both
def test_the_keyring_is_asked_where_an_index_wants_a_password(
    ask: Ask, monkeypatch: pytest.MonkeyPatch
) -> None:
    credentials = SimpleNamespace(username="joe", password="word")
    keyring = SimpleNamespace(get_credential=lambda _service, _user: credentials)
    monkeypatch.setitem(sys.modules, "keyring", keyring)
    with FixtureIndex() as index:
        index.add("demo", demo := wheel("demo", "1.0"))
        index.switches.credentials = ("joe", "word")
        url = f"{index.origin}/packages/{demo.filename}"
        assert ask(f"{index.origin}/simple/", url, ConnectionSettings()) == demo.content


def test_a_password_stays_on_its_host_and_on_https(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("NETRC", "none")
    found = Credentials(["https://me:pw@h.example/simple/"]).find
    assert found("https://h.example/files/a.whl") == basic("me", "pw")
    for url in ("http://h.example/a", "https://h.example:8443/a", "https://x.example/a"):
        assert found(url) is None
