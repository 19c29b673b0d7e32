"""The proxy's certificates on macOS and Windows, where the system verifies them."""

from __future__ import annotations

import contextlib
import hashlib
import http.client
import ssl
import sys
from datetime import timedelta
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding
from cryptography.x509 import verification
from tests.client.proxy.routings import node_access

from dpip.base.http.connection_settings import ConnectionSettings
from dpip.base.http.credentials import basic
from dpip.base.system import roots
from dpip.base.system.keychain import trusted_in_keychains
from dpip.client.command.tool_settings import ToolSettings
from dpip.client.proxy.process import in_threads
from dpip.client.proxy.proxy import Proxy
from dpip.client.proxy.routing import Routing
from dpip.ipc.certificates import Authority, ProxyCertificates, certificate_for, trusted

HOST = "index.invalid"


def chain(only: list[str] | None = None) -> list[x509.Certificate]:
    return x509.load_pem_x509_certificates(Authority(only).issue([HOST, "127.0.0.1"]))


@pytest.mark.parametrize("only", [None, [HOST, "127.0.0.1"]])
def test_certificates_meet_the_requirements_of_apple_and_rfc_5280(only: list[str] | None) -> None:
    leaf, authority = chain(only)
    # This checks the profile of the CA/Browser Forum, on which both vendors' programs are based.
    policy = verification.PolicyBuilder().store(verification.Store([authority]))
    policy.build_server_verifier(x509.DNSName(HOST)).verify(leaf, [])
    for each in (leaf, authority):
        key = each.public_key()
        assert isinstance(key, ec.EllipticCurvePublicKey)
        assert key.curve.name == "secp256r1"
        assert isinstance(each.signature_hash_algorithm, hashes.SHA256)
        assert each.subject.rfc4514_string()
    assert leaf.not_valid_after_utc - leaf.not_valid_before_utc <= timedelta(days=825)
    usage = leaf.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value
    assert list(usage) == [x509.oid.ExtendedKeyUsageOID.SERVER_AUTH]


def test_a_tool_that_leaves_after_the_handshake_is_named_and_gets_a_tunnel(tmp_path: Path) -> None:
    certificate, index = ProxyCertificates({HOST}, tmp_path, tmp_path), f"https://{HOST}"
    context = ssl.create_default_context(cafile=certificate.path)
    settings = ToolSettings(ConnectionSettings())
    with in_threads(
        Proxy(Routing(node_access(index, "token"), [index], settings)), certificate
    ) as proxy:
        url = urlsplit(proxy.url)
        for _ in range(2):
            assert not proxy.routing.report.hosts_with_rejected_certificate
            connection = http.client.HTTPSConnection("127.0.0.1", url.port, context=context)
            credentials = {"Proxy-Authorization": basic("dpip", url.password or "")}
            connection.set_tunnel(HOST, 443, credentials)
            with contextlib.closing(connection):
                connection.connect()
                with contextlib.suppress(OSError):
                    connection.sock.unwrap()  # returns when the proxy has closed its end
        assert ("https", HOST, 443) not in proxy.routing.known_origins
    [line] = proxy.routing.report.lines()
    assert f"did not accept dpip's certificate for {HOST}; after `dpip setup`" in line


def test_the_roots_of_the_system_are_trusted_beside_the_proxy(tmp_path: Path) -> None:
    bundle = trusted("", certificate_for({HOST}, tmp_path))
    assert b"PRIVATE KEY" not in bundle
    assert bundle.count(b"BEGIN CERTIFICATE") > 20


def test_a_folder_of_certificates_may_have_other_entries(tmp_path: Path) -> None:
    (folder := tmp_path / "certs").mkdir()
    (folder / "0a1b2c3d.0").write_text("in use")
    (folder / "old.pem.disabled").write_text("turned off")
    (folder / "gone.pem").symlink_to("nothing")
    assert trusted(str(folder), certificate_for({HOST}, tmp_path)).startswith(b"in use\n-----")


@pytest.mark.skipif(sys.platform == "win32", reason="Windows has its roots in a store")
@pytest.mark.parametrize(
    "named", [None, "", "own.pem", "missing.pem", pytest.param("x" * 300, id="cannot be looked up")]
)
def test_the_roots_of_the_system_are_those_of_the_ssl_module(
    named: str | None, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("own.pem").write_bytes(b"own")
    Path("fallback.pem").write_bytes(b"fallback")
    monkeypatch.setattr(roots, "BUNDLES", ["fallback.pem"])
    monkeypatch.delenv("SSL_CERT_FILE", raising=False)
    if named is not None:
        monkeypatch.setenv("SSL_CERT_FILE", named)
    expected = Path(ssl.get_default_verify_paths().cafile or "fallback.pem")
    assert roots.system_roots().startswith(expected.read_bytes())
    # conda's OpenSSL has a file of its own, without what an administrator has added.
    assert roots.system_roots().count(b"fallback") == (named != "own.pem")


@pytest.mark.parametrize(
    ("rules", "is_trusted"),
    [
        (None, False),
        ([], True),
        ([{"kSecTrustSettingsResult": 2}], True),
        ([{"kSecTrustSettingsPolicyName": "sslServer"}], True),
        ([{"kSecTrustSettingsPolicyName": "CodeSigning"}], False),
        ([{"kSecTrustSettingsPolicyString": "one.example"}], False),
        ([{"kSecTrustSettingsResult": 4}], False),
        ([{}, {"kSecTrustSettingsPolicyName": "sslServer", "kSecTrustSettingsResult": 3}], False),
    ],
)
def test_only_trusted_certificates_are_taken_from_a_keychain(rules: Any, is_trusted: bool) -> None:
    other, root = chain()
    digest = hashlib.sha1(root.public_bytes(Encoding.DER)).hexdigest().upper()
    settings = {"trustList": {} if rules is None else {digest: {"trustSettings": rules}}}
    stored = [each.public_bytes(Encoding.PEM).decode() for each in (other, root)]
    assert trusted_in_keychains("".join(stored), [settings]) == stored[1] * is_trusted
