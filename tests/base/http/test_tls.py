"""Indexes behind TLS: whose certificates are believed, and which one is shown."""

from __future__ import annotations

import os
from pathlib import Path

import pytest
from tests.base.http.certificates import Authority, authority, over_tls
from tests.lib.fixture_index import FixtureIndex
from tests.lib.wheels import wheel

from dpip.__main__ import main
from dpip.base.http.connection_settings import from_environment
from dpip.base.http.errors import Unreachable
from dpip.base.http.transport import Transport, get


@pytest.fixture
def index() -> FixtureIndex:
    index = FixtureIndex()
    index.add("app", wheel("app", "1.0"))
    return index


@pytest.fixture
def ca(tmp_path: Path) -> Authority:
    return authority(tmp_path)


def page_with(url: str, variables: dict[str, str], *trusted: str) -> bytes:
    environ = {k: v for k, v in os.environ.items() if not k.startswith(("PIP_", "SSL_"))}
    environ.pop("REQUESTS_CA_BUNDLE", None)
    settings = from_environment({**environ, **variables}).trusting(trusted)
    transport = Transport(settings=settings, attempts=1)
    try:
        return get(transport, f"{url}app/", {}, 10_000)
    finally:
        transport.close()


@pytest.mark.parametrize("variable", ["PIP_CERT", "SSL_CERT_FILE", "REQUESTS_CA_BUNDLE"])
def test_custom_ca_bundle(index: FixtureIndex, ca: Authority, variable: str) -> None:
    with over_tls(index, ca.certify("server")) as url:
        assert b"app-1.0" in page_with(url, {variable: str(ca.bundle)})


def test_unknown_certificate_is_a_permanent_error(index: FixtureIndex, ca: Authority) -> None:
    with over_tls(index, ca.certify("server")) as url, pytest.raises(Unreachable) as caught:
        page_with(url, {})
    assert caught.value.permanent
    assert "certificate" in caught.value.message.lower()


def test_a_trusted_host_is_not_checked(index: FixtureIndex, ca: Authority) -> None:
    with over_tls(index, ca.certify("server")) as url:
        assert b"app-1.0" in page_with(url, {}, "127.0.0.1")


def test_client_certificate_is_sent(index: FixtureIndex, ca: Authority) -> None:
    mine = ca.certify("me")
    bundle = {"PIP_CERT": str(ca.bundle)}
    with over_tls(index, ca.certify("server"), clients=ca.bundle) as url:
        with pytest.raises(Unreachable):
            page_with(url, bundle)
        assert b"app-1.0" in page_with(url, {**bundle, "PIP_CLIENT_CERT": str(mine)})


@pytest.mark.process
def test_pips_configuration_names_the_bundle(
    index: FixtureIndex,
    ca: Authority,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    for name in ("PIP_CERT", "SSL_CERT_FILE", "REQUESTS_CA_BUNDLE"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("DPIP_CACHE_DIR", str(tmp_path / "cache"))
    monkeypatch.setenv("DPIP_HOME", str(tmp_path / "home"))
    monkeypatch.setenv("PIP_CONFIG_FILE", str(tmp_path / "pip.conf"))
    with over_tls(index, ca.certify("server")) as url:
        text = f"[global]\nindex-url = {url}\ncert = {ca.bundle}\n"
        (tmp_path / "pip.conf").write_text(text)
        assert main(["resolve", "app"]) == 0
    assert "app==1.0" in capsys.readouterr().out
