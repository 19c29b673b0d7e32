"""`--no-include`: a first start that logs in, and where it does not send the login."""

import os
import subprocess
import sys
import zipfile
from dataclasses import dataclass
from pathlib import Path

import pytest
from tests.base.http.certificates import authority, over_tls
from tests.features.pack.packing import SCRIPTS, pack
from tests.lib.fixture_index import FixtureIndex, IndexHandler, Switches
from tests.lib.wheels import wheel

from dpip.__main__ import main

pytestmark = pytest.mark.process

APP = wheel("app", "1.0", files={"app/cli.py": b"def main(): print('started')", **SCRIPTS})
LOGIN = "login ann password s3cret"


@dataclass
class Redirecting(FixtureIndex):
    """Sends a client that has logged in to `elsewhere` for each file."""

    elsewhere: str = ""
    for_strangers: int = 0
    """The status of a page that a client without a login gets in place of a wheel."""

    def handler(self):
        index = self

        class Handler(IndexHandler):
            def answer(self):
                if index.elsewhere and self.headers.get("Authorization"):
                    self.send(302, "text/plain", b"", {"Location": index.elsewhere + self.path})
                elif index.for_strangers and not self.headers.get("Authorization"):
                    self.send(index.for_strangers, "text/html", b"<h1>Sign in</h1>")
                else:
                    super().answer()

        return Handler


@pytest.fixture
def company(tmp_path, monkeypatch):
    """An index with a login, over https, and a program that is packed from it."""
    monkeypatch.chdir(tmp_path)
    trusted, index = authority(tmp_path), Redirecting(Switches(credentials=("ann", "s3cret")))
    monkeypatch.setenv("SSL_CERT_FILE", str(trusted.bundle))
    index.add("app", APP)
    with over_tls(index, trusted.certify("index")) as url:
        options = ["--no-include", "-i", url, "--cert", str(trusted.bundle)]
        assert main(["pack", "app", "-o", "app.pyz", *options]) == 0
        index.requests.clear()
        yield index


def start(netrc):
    Path("netrc").write_text(netrc)
    own = {"NETRC": "netrc", "DPIP_CACHE_DIR": "target", "DPIP_NODE": "http://127.0.0.1:9"}
    command = [sys.executable, "app.pyz"]
    return subprocess.run(
        command, env=os.environ | own, capture_output=True, text=True, check=False
    )


def test_the_first_start_logs_in_at_exactly_that_host(company):
    with zipfile.ZipFile("app.pyz") as packed:
        assert not any(name.endswith(".whl") for name in packed.namelist())
        assert b"s3cret" not in packed.read("lock.json")
    refused = start(f"machine other.example {LOGIN}\ndefault {LOGIN}")
    assert "needs a login for 127.0.0.1 in .netrc" in refused.stderr
    assert not any("authorization" in seen.headers for seen in company.requests)
    assert start(f"machine 127.0.0.1 {LOGIN}").stdout == "started\n"


def test_a_redirect_gets_no_login(company):
    with FixtureIndex() as storage:
        storage.add("app", APP)
        company.elsewhere = storage.origin
        assert start(f"machine 127.0.0.1 {LOGIN}").stdout == "started\n"
    assert ["authorization" in seen.headers for seen in storage.requests] == [False]


def test_a_login_over_http_is_refused(tmp_path, capsys):
    with FixtureIndex(Switches(credentials=("ann", "s3cret"))) as index:
        index.add("app", APP)
        archive = pack(tmp_path, index, "app", "--no-include", code=2)
    assert "cannot be left out" in capsys.readouterr().err
    assert not archive.exists()


@pytest.mark.parametrize("option", ["trusted-host", "client-cert"])
def test_an_index_that_a_first_start_cannot_reach_is_refused(tmp_path, monkeypatch, capsys, option):
    trusted, index, archive = authority(tmp_path), FixtureIndex(), tmp_path / "app.pyz"
    index.add("app", APP)
    clients, options = None, ["--trusted-host", "127.0.0.1"]
    if option == "client-cert":
        monkeypatch.setenv("SSL_CERT_FILE", str(clients := trusted.bundle))
        monkeypatch.setenv("PIP_CLIENT_CERT", str(trusted.certify("ann")))
        options = ["--cert", str(trusted.bundle)]
    with over_tls(index, trusted.certify("index"), clients) as url:
        command = ["pack", "app", "-o", str(archive), "-i", url, *options]
        assert main([*command, "--no-include"]) == 2
        assert "the first start could not get it from 127.0.0.1" in capsys.readouterr().err
        assert not archive.exists()
        assert main(command) == 0
    with zipfile.ZipFile(archive) as packed:
        assert any(name.endswith(".whl") for name in packed.namelist())


@pytest.mark.parametrize(("status", "code"), [(200, 0), (403, 0), (404, 0), (400, 2), (503, 2)])
def test_only_a_refusal_or_a_page_asks_for_a_login(company, status, code):
    company.for_strangers = status
    url = company.url.replace("http://", "https://")
    options = ["--no-include", "-i", url, "--cert", os.environ["SSL_CERT_FILE"]]
    assert main(["pack", "app", "-o", "again.pyz", *options]) == code
