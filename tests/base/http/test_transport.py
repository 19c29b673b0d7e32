from __future__ import annotations

import gzip
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from types import ModuleType
from typing import Any

import pytest

from dpip.base.http.connection_settings import from_environment
from dpip.base.http.credentials import Credentials, basic
from dpip.base.http.errors import BadAnswer, HostPaused, HttpFailure, Unreachable
from dpip.base.http.pauses import Patience
from dpip.base.http.transport import Request, Transport, get
from dpip.base.http.urls import redirected, without_credentials


@dataclass
class Site:
    """Answers by path; remembers (path, headers)."""

    answers: dict[str, list[tuple[int, dict[str, str], bytes]]] = field(default_factory=dict)
    seen: list[tuple[str, dict[str, str]]] = field(default_factory=list)
    connections: int = 0
    url: str = ""

    def on(self, path: str, status: int, body: bytes = b"", **headers: str) -> None:
        named = {name.replace("_", "-"): value for name, value in headers.items()}
        self.answers.setdefault(path, []).append((status, named, body))


@pytest.fixture
def site() -> Iterator[Site]:
    site = Site()

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def log_message(self, *args: Any) -> None:
            pass

        def setup(self) -> None:
            site.connections += 1
            super().setup()

        def do_GET(self) -> None:
            site.seen.append((self.path, {k.lower(): v for k, v in self.headers.items()}))
            answers = site.answers.get(self.path, [(404, {}, b"")])
            status, headers, body = answers.pop(0) if len(answers) > 1 else answers[0]
            self.send_response(status)
            for name, value in {"Content-Length": str(len(body)), **headers}.items():
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(body)
            self.close_connection = "short" in self.path

    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    server.daemon_threads = True
    thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.02})
    thread.start()
    site.url = f"http://127.0.0.1:{server.server_port}"
    yield site
    server.shutdown()
    server.server_close()
    thread.join()


@pytest.fixture
def transport() -> Iterator[Transport]:
    transport = Transport(attempts=1)
    yield transport
    transport.close()


def test_connections_are_kept(site: Site, transport: Transport) -> None:
    site.on("/a", 200, b"x" * 500_000)
    for _ in range(5):
        assert len(get(transport, site.url + "/a", {}, 10**6)) == 500_000
    assert site.connections == 1


def test_gzip_is_decompressed_with_a_limit(site: Site, transport: Transport) -> None:
    packed = gzip.compress(bytes(10**6))
    site.on("/z", 200, packed, Content_Encoding="gzip")
    assert get(transport, site.url + "/z", {}, 10**6) == bytes(10**6)
    with pytest.raises(BadAnswer, match="larger"):
        get(transport, site.url + "/z", {}, 10**6 - 1)
    site.on("/cut", 200, packed[:-20], Content_Encoding="gzip")
    with pytest.raises(BadAnswer, match="truncated"):
        get(transport, site.url + "/cut", {}, 10**7)
    site.on("/two", 200, gzip.compress(b"a") + gzip.compress(b"b"), Content_Encoding="gzip")
    assert get(transport, site.url + "/two", {}, 10) == b"ab"
    site.on("/odd", 200, b"?", Content_Encoding="brotli-or-so")
    with pytest.raises(BadAnswer, match="Content-Encoding"):
        get(transport, site.url + "/odd", {}, 10**7)


def test_truncated_body_is_an_error(site: Site, transport: Transport) -> None:
    site.on("/short", 200, b"half", Content_Length="8")
    with pytest.raises(Unreachable):
        get(transport, site.url + "/short", {}, 100)


@pytest.mark.promise(name="credentials")
def test_redirects_are_followed_without_leaking_credentials(site: Site) -> None:
    other = site.url.replace("127.0.0.1", "localhost")
    site.on("/here", 302, Location="/there")
    site.on("/there", 301, Location=f"{other}/elsewhere")
    site.on("/elsewhere", 200, b"found")
    secret = site.url.replace("http://", "http://me:s3cret@")
    transport = Transport([secret], attempts=1)
    assert get(transport, site.url + "/here", {}, 100) == b"found"
    sent = {path: headers.get("authorization") for path, headers in site.seen}
    assert sent == {
        "/here": basic("me", "s3cret"),
        "/there": basic("me", "s3cret"),
        "/elsewhere": None,
    }
    transport.close()


def test_redirect_loops_and_other_schemes_are_refused(site: Site, transport: Transport) -> None:
    site.on("/loop", 302, Location="/loop")
    site.on("/file", 302, Location="file:///etc/passwd")
    site.on("/none", 302, Location="http://[::1/x")
    site.on("/port", 302, Location="http://127.0.0.1:99999/x")
    for path in ("/loop", "/file", "/none", "/port"):
        with pytest.raises(BadAnswer, match="redirect"):
            get(transport, site.url + path, {}, 100)


def test_a_host_that_is_down_is_not_waited_for_with_each_request(site, monkeypatch):
    waits = []
    monkeypatch.setattr(time, "sleep", waits.append)
    site.on("/down", 500)
    site.on("/back", 200, b"ok")
    with closing(Transport()) as transport:
        for path in ["/down"] * 10 + ["/back", "/down"]:
            transport.send(Request(site.url + path)).close()
    assert len(waits) == 3 * 3, "two requests before it counts as down, and one once it was back"


def test_only_temporary_errors_are_retried(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    waits: list[float] = []
    monkeypatch.setattr(time, "sleep", waits.append)
    monkeypatch.delenv("DPIP_TIMEOUTS")
    transport = Transport()
    site.on("/busy", 500, Retry_After="3")
    site.on("/busy", 500)
    site.on("/busy", 200, b"ok")
    assert get(transport, site.url + "/busy", {}, 10) == b"ok"
    assert waits == [3.0, 0.5]
    site.on("/never", 501)
    with pytest.raises(HttpFailure, match="501"):
        get(transport, site.url + "/never", {}, 10)
    assert len(waits) == 2
    transport.close()


@pytest.mark.parametrize(
    ("seconds", "is_patient", "requests"), [(20, False, 2), (60, False, 1), (60, True, 6)]
)
def test_pauses_are_waited_for_within_a_bound(
    site: Site, monkeypatch: pytest.MonkeyPatch, seconds: int, is_patient: bool, requests: int
) -> None:
    waits: list[float] = []
    monkeypatch.setattr(time, "sleep", waits.append)
    monkeypatch.setattr(time, "monotonic", lambda: sum(waits))
    notes: list[str] = []
    with closing(Transport()) as transport:
        transport.patience = Patience(notes.append) if is_patient else None
        site.on("/busy", 429, Retry_After=str(seconds))
        with pytest.raises(HttpFailure, match="429"):
            get(transport, site.url + "/busy", {}, 10)
    assert waits == [seconds] * (requests - 1)
    assert notes == ["127.0.0.1 asks for a pause; waiting for 60 s"] * (5 if is_patient else 0)


def test_a_pause_that_is_not_waited_for_holds_for_later_requests(site: Site) -> None:
    site.on("/busy", 429, Retry_After="600")
    site.on("/other", 200)
    with closing(Transport()) as transport:
        with pytest.raises(HttpFailure, match="429"):
            get(transport, site.url + "/busy", {}, 10)
        with pytest.raises(HostPaused):
            get(transport, site.url + "/other", {}, 10)


def test_answers_to_other_requests_do_not_keep_a_refused_one_waiting() -> None:
    patience, waited = Patience(lambda _: None), 0
    while waited < 3600 and patience.will_wait("index.example", 60, waited):
        patience.note_answer()
        waited += 60
    assert waited == 300


def test_a_netrc_is_read_and_a_broken_one_is_not_fatal(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path = tmp_path / "netrc"
    path.write_text("machine h.example login me password pw\n")
    for name in ("HOME", "USERPROFILE"):
        monkeypatch.setenv(name, str(tmp_path))
    monkeypatch.setenv("NETRC", "~/netrc")
    found = Credentials()
    assert found.find("https://h.example/x") == basic("me", "pw")
    path.write_text("machine\n")
    assert Credentials().find("https://h.example/") is None


@pytest.mark.process
def test_the_keyring_command_is_asked_first_for_a_user_without_a_password(
    site: Site, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    program = tmp_path / "keyring"
    program.write_text(f'#!/bin/sh\necho "$@" >> {tmp_path}/log\necho fr0m-keyring\n')
    program.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    site.on("/a", 200, b"ok")
    user = site.url.replace("http://", "http://me@")
    transport = Transport([user], attempts=1)
    assert get(transport, site.url + "/a", {}, 10) == b"ok"
    assert site.seen[0][1]["authorization"] == basic("me", "fr0m-keyring")
    assert get(transport, site.url + "/a", {}, 10) == b"ok"
    assert len((tmp_path / "log").read_text().splitlines()) == 1, "asked once"
    transport.close()


@pytest.mark.process
def test_a_url_cannot_give_options_to_the_keyring_command(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    program, log = tmp_path / "keyring", tmp_path / "log"
    program.write_text(f'#!/bin/sh\necho "$@" >> {log}\n')
    program.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    for url in ("http://--disable@h.example/", "http://me@-bh.example/"):
        Credentials([url]).ask_keyring(url)
    assert log.read_text() == "get http://-bh.example/ me\n"


def keyring_of(code: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Put a module `keyring` into this environment, made of `code`."""
    module = ModuleType("keyring")
    exec(code, module.__dict__)
    monkeypatch.setitem(sys.modules, "keyring", module)


LIBRARY = """
from types import SimpleNamespace
asked = []
def get_credential(service, user):
    asked.append((service, user))
    known = {"%s": ("joe", "by-index"), "%s": ("joe", "by-host")}
    found = known.get(service)
    return SimpleNamespace(username=found[0], password=found[1]) if found else None
"""


@pytest.mark.parametrize(("by_index", "expected"), [(True, "by-index"), (False, "by-host")])
def test_the_keyring_library_is_asked_by_index_and_then_by_host(
    site: Site, monkeypatch: pytest.MonkeyPatch, *, by_index: bool, expected: str
) -> None:
    index = f"{site.url}/team/simple/"
    host = site.url.removeprefix("http://")
    keyring_of(LIBRARY % (index if by_index else "", host), monkeypatch)
    site.on("/team/simple/a/", 401)
    site.on("/team/simple/a/", 200, b"ok")
    transport = Transport([index], attempts=1)
    assert get(transport, index + "a/", {}, 10) == b"ok"
    assert site.seen[1][1]["authorization"] == basic("joe", expected)
    assert sys.modules["keyring"].asked[0] == (index, None)
    transport.close()


@pytest.mark.process
def test_the_keyring_command_is_asked_for_each_feed_if_the_library_has_no_login(
    site: Site, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    keyring_of("def get_credential(service, user): return None", monkeypatch)
    (folder := tmp_path / "vendor").mkdir()
    (folder / "keyring").write_text('#!/bin/sh\necho "token of $2"\n')
    (folder / "keyring").chmod(0o755)
    monkeypatch.setenv("PATH", str(folder), prepend=":")
    feeds = {name: f"{site.url}/{name}/simple/" for name in ("a", "b")}
    transport = Transport([url.replace("://", "://me@") for url in feeds.values()], attempts=1)
    for name, url in feeds.items():
        site.on(f"/{name}/simple/lamp/", 200, b"ok")
        assert get(transport, f"{url}lamp/", {}, 10) == b"ok"
        assert site.seen[-1][1]["authorization"] == basic("me", f"token of {url}")
    transport.close()


def test_old_keyring_library_returns_passwords_only(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    keyring_of("def get_password(service, user): return f'pw of {user}'", monkeypatch)
    site.on("/a", 200, b"ok")
    user = site.url.replace("http://", "http://me@")
    transport = Transport([user], attempts=1)
    assert get(transport, site.url + "/a", {}, 10) == b"ok"
    assert site.seen[0][1]["authorization"] == basic("me", "pw of me")
    transport.close()


@pytest.mark.parametrize(
    "code",
    [
        "def get_credential(service, user): raise RuntimeError('locked')",
        "def get_credential(service, user): return None",
    ],
)
def test_a_keyring_that_fails_is_no_error(
    site: Site, monkeypatch: pytest.MonkeyPatch, code: str
) -> None:
    keyring_of(code, monkeypatch)
    site.on("/a", 401)
    transport = Transport([site.url], attempts=1)
    with pytest.raises(HttpFailure, match="401"):
        get(transport, site.url + "/a", {}, 10)
    transport.close()


@pytest.mark.process
def test_keyring_command_is_used_if_the_library_cannot_be_imported(
    site: Site, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "keyring.py").write_text("raise RuntimeError('no back end')")
    monkeypatch.delitem(sys.modules, "keyring", raising=False)
    monkeypatch.syspath_prepend(str(tmp_path))
    program = tmp_path / "keyring"
    program.write_text('#!/bin/sh\necho \'{"username": "joe", "password": "s"}\'\n')
    program.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    site.on("/a", 401)
    site.on("/a", 200, b"ok")
    transport = Transport([site.url], attempts=1)
    assert get(transport, site.url + "/a", {}, 10) == b"ok"
    assert site.seen[1][1]["authorization"] == basic("joe", "s")
    transport.close()


@pytest.mark.parametrize(
    ("no_proxy", "host", "proxied"),
    [
        ("", "h.example", True),
        ("h.example", "h.example", False),
        (".example", "h.example", False),
        ("ample", "h.example", True),
        ("h.example:8080", "h.example", True),
        ("other, h.example:443", "h.example", False),
        ("*", "h.example", False),
        ("::1", "::1", False),
        ("10.0.0.0/8", "10.1.2.3", False),
        ("10.0.0.0/8", "11.1.2.3", True),
    ],
)
def test_proxies_and_exemptions(no_proxy: str, host: str, *, proxied: bool) -> None:
    environ = {"HTTPS_PROXY": "proxy:3128", "NO_PROXY": no_proxy}
    url = f"https://[{host}]/" if ":" in host else f"https://{host}/"
    proxy, _ = from_environment(environ).proxy_for(url)
    assert proxy == ("http://proxy:3128" if proxied else "")


def test_a_forward_proxy_gets_absolute_targets(site: Site) -> None:
    environ = {"http_proxy": site.url.replace("http://", "http://u:p@")}
    transport = Transport(settings=from_environment(environ))
    site.on("http://h.example/a?b=1", 200, b"via proxy")
    assert get(transport, "http://h.example/a?b=1", {}, 100) == b"via proxy"
    assert site.seen[0][1]["proxy-authorization"] == basic("u", "p")
    transport.close()


def test_secrets_are_redacted() -> None:
    assert without_credentials("https://me:pw@h.example/a@b") == "https://h.example/a@b"
    transport = Transport()
    with pytest.raises(Unreachable) as caught:
        transport.send(Request("ftp://me:pw@h.example/"))
    assert "pw" not in caught.value.message


def test_the_target_of_a_redirect_has_its_scheme_in_lower_case() -> None:
    assert redirected("http://a.example/x", "HTTPS://b.example/X") == "https://b.example/X"


def test_a_netrc_entry_without_a_password_is_a_token(tmp_path, monkeypatch):
    (tmp_path / "netrc").write_text("machine index.example login s3cret\n")
    monkeypatch.setenv("NETRC", str(tmp_path / "netrc"))
    assert Credentials().find("https://index.example/simple/") == basic("s3cret", "")
    assert Credentials().find("https://me@index.example/simple/") == basic("me", "")
