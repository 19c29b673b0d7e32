"""The secrets in the URL of `-r` or `-c` are in no output and in no message."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from tests.cli.projects import Checkout

pytestmark = pytest.mark.promise(name="secrets-in-urls")

SECRET = "s3cret"
URLS = [
    "http://ci:s3cret@HOST/NAME?private_token=s3cret",
    "http://ci:${TOKEN}@HOST/${TOKEN}/NAME?private_token=${TOKEN}",
    "${BASE}/NAME",
]
FILES = {
    "base.txt": "lamp\n",
    "nested.txt": "-r base.txt?private_token=s3cret\n",
    "script.py": '# /// script\n# dependencies = ["lamp"]\n# ///\n',
    "pyproject.toml": "",
    "invalid.txt": "lamp >>\n",
    "loop.txt": "-r loop.txt?private_token=s3cret\n",
}


class Files(BaseHTTPRequestHandler):
    def log_message(self, *args: object) -> None:
        pass

    def do_GET(self) -> None:
        text = FILES.get(self.path.partition("?")[0].rpartition("/")[2])
        self.send_response(404 if text is None else 200)
        self.send_header("Content-Length", str(len(text or "")))
        self.end_headers()
        self.wfile.write((text or "").encode())


@pytest.fixture
def host(monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    with ThreadingHTTPServer(("127.0.0.1", 0), Files) as server:
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        address = f"127.0.0.1:{server.server_port}"
        monkeypatch.setenv("TOKEN", SECRET)
        monkeypatch.setenv("BASE", f"http://ci:{SECRET}@{address}/{SECRET}")
        yield address
        server.shutdown()


@pytest.mark.parametrize("url", URLS)
@pytest.mark.parametrize("option", ["-r", "-c"])
def test_the_output_names_the_file_without_them(
    checkout: Checkout, host: str, option: str, url: str
) -> None:
    url = url.replace("HOST", host)
    checkout.write({"in.txt": f"lamp\n{option} {url.replace('NAME', 'base.txt')}\n"})
    checkout.write({"outer.txt": f"{option} {url.replace('NAME', 'nested.txt')}\n"})
    for arguments in ("-r in.txt", "-r outer.txt", "-r outer.txt --format json"):
        output = checkout.run(f"resolve {arguments}")
        assert "/base.txt" in output
        assert SECRET not in output + checkout.stderr


@pytest.mark.parametrize("url", URLS)
@pytest.mark.parametrize(
    ("name", "more", "code"),
    [
        ("base.txt", "--offline", 2),
        ("invalid.txt", "", 2),
        ("loop.txt", "", 2),
        ("missing.txt", "", 1),
        ("missing.txt", "--json", 1),
    ],
)
def test_errors_name_the_file_without_them(
    checkout: Checkout, host: str, url: str, *, name: str, more: str, code: int
) -> None:
    checkout.write({"in.txt": f"-r {url.replace('HOST', host).replace('NAME', name)}\n"})
    printed = checkout.run(f"resolve -r in.txt {more}", code) + checkout.stderr
    assert name in printed
    assert SECRET not in printed


@pytest.mark.parametrize("name", ["uv.lock", "pyproject.toml", "script.py", "a.txt?token=s3cret"])
@pytest.mark.parametrize("scheme", ["http", "ftp"])
def test_a_url_on_the_command_line(checkout: Checkout, host: str, scheme: str, name: str) -> None:
    url = f"{scheme}://ci:{SECRET}@{host}/{name}"
    assert SECRET not in checkout.error(f"-r {url} --offline")


@pytest.mark.parametrize(("name", "code"), [("script.py", 0), ("pyproject.toml", 2)])
def test_a_script_or_a_project_by_url(checkout: Checkout, host: str, name: str, code: int) -> None:
    printed = checkout.run(f"resolve -r http://ci:{SECRET}@{host}/{name}", code) + checkout.stderr
    assert f"{host}/{name}" in printed
    assert SECRET not in printed
