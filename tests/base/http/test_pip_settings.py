"""What only pip.conf says of connections holds for `dpip resolve`, a node and a mirror alike."""

from __future__ import annotations

import urllib.error
import urllib.request
from pathlib import Path
from typing import Any

import pytest
from tests.base.http.certificates import Authority, authority, over_tls
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip, node
from tests.lib.wheels import wheel

pytestmark = pytest.mark.process

DEMO = wheel("demo", "1.0")
OUTSIDE = "http://index.invalid/simple/"
"""An index that only a proxy reaches."""
COMMANDS = ("resolve", "node", "mirror")


@pytest.fixture
def index() -> FixtureIndex:
    index = FixtureIndex()
    index.add("demo", DEMO)
    return index


@pytest.fixture(autouse=True)
def only_pip_conf(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Leave no variable that says how to connect."""
    names = ("PIP_CERT", "SSL_CERT_FILE", "REQUESTS_CA_BUNDLE", "HTTP_PROXY", "HTTPS_PROXY")
    for name in names:
        monkeypatch.delenv(name, raising=False)
        monkeypatch.delenv(name.lower(), raising=False)
    monkeypatch.setenv("PIP_CONFIG_FILE", str(tmp_path / "pip.conf"))
    monkeypatch.setenv("DPIP_CACHE_DIR", str(tmp_path / "cache"))


def reaches(command: str, home: Path, *argv: str) -> bool:
    """Say whether a command gets `demo` from the index; `argv` may name the index."""
    if command == "resolve":
        return "demo==1.0" in dpip("resolve", "demo", *argv).stdout
    if command == "mirror":
        environ = {"DPIP_HOME": str(home)} | ({"DPIP_INDEX_URL": argv[1]} if argv else {})
        home.mkdir()
        rules = '[mirror]\nrequirements = ["names.txt"]\nwith-dependencies = true\n'
        (home / "mirror.toml").write_text(rules)
        (home / "names.txt").write_text("demo\n")
        dpip("mirror", "sync", **environ)
        return any((home / "archives").rglob(DEMO.filename))
    with node(home, *argv) as running:
        try:
            with urllib.request.urlopen(f"{running.simple}demo/") as page:
                return DEMO.filename in page.read().decode()
        except urllib.error.HTTPError as error:
            with error:
                return False


@pytest.mark.full_except("True-resolve")
@pytest.mark.parametrize("command", COMMANDS)
@pytest.mark.parametrize("is_named", [False, True])
def test_a_proxy(tmp_path: Path, index: FixtureIndex, command: str, *, is_named: bool) -> None:
    with index:
        text = f"[global]\nproxy = {index.origin}\n"
        text += "" if is_named else f"index-url = {OUTSIDE}\n"
        (tmp_path / "pip.conf").write_text(text)
        argv = ("--index-url", OUTSIDE) if is_named else ()
        assert reaches(command, tmp_path / "home", *argv)
        assert index.requests


@pytest.fixture
def ca(tmp_path: Path) -> Authority:
    return authority(tmp_path)


@pytest.mark.full_except("resolve")
@pytest.mark.parametrize("command", COMMANDS)
def test_certificates(tmp_path: Path, index: FixtureIndex, ca: Authority, command: str) -> None:
    mine = ca.certify("me")
    with over_tls(index, ca.certify("server"), clients=ca.bundle) as url:
        for number, (options, expected) in enumerate(
            [
                (f"cert = {ca.bundle}\nclient-cert = {mine}\n", True),
                (f"trusted-host = 127.0.0.1\nclient-cert = {mine}\n", True),
                (f"cert = {ca.bundle}\n", False),
            ]
        ):
            (tmp_path / "pip.conf").write_text(f"[global]\nindex-url = {url}\n{options}")
            assert reaches(command, tmp_path / f"home{number}") is expected, options


@pytest.mark.full_except("True")
@pytest.mark.parametrize("is_variable", [False, True])
def test_pip_asks_the_node_without_its_proxy(
    tmp_path: Path, index: FixtureIndex, *, is_variable: bool
) -> None:
    """pip does not apply NO_PROXY to a proxy of its own settings."""
    with index:
        lines = ["[global]", f"index-url = {OUTSIDE}", f"find-links =\n  {tmp_path}\n  {tmp_path}"]
        lines.append("trusted-host = index.invalid")
        proxy: dict[str, Any] = {"PIP_PROXY": index.origin} if is_variable else {}
        lines += [] if is_variable else [f"proxy = {index.origin}"]
        (tmp_path / "pip.conf").write_text("\n".join(lines))
        with node(tmp_path / "home", **proxy) as running:
            home = {"DPIP_HOME": str(running.home)}
            done = dpip("download", "demo", "-d", str(tmp_path / "got"), **home, **proxy)
    assert (tmp_path / "got" / DEMO.filename).exists(), done.stderr
    assert {seen.headers["host"] for seen in index.requests} == {"index.invalid"}
