"""What is believed of a provider: its metadata, its keys, its ID tokens and its callback."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest
from jwt.algorithms import ECAlgorithm
from tests.features.identity.issuer import Issuer
from tests.lib.timeouts import patient

from dpip.base.http.invitation import Invitation
from dpip.features.identity.client.callback import CallbackServer
from dpip.features.identity.client.stored import SignInFile, StoredSignIn
from dpip.features.identity.json_client import MAX_RESPONSE, JsonClient, JsonResponse
from dpip.features.identity.protocol import (
    IdentityRefused,
    ProviderChoice,
    SignInFailed,
    SignInUnavailable,
)
from dpip.features.identity.provider import ProviderMetadata, discover
from dpip.features.identity.server.verifier import IdTokenVerifier
from dpip.simple.upload import token_digest


@pytest.fixture
def issuer() -> Iterator[Issuer]:
    with Issuer() as issuer:
        yield issuer


def is_accepted(issuer: Issuer, **claims: Any) -> bool:
    token = issuer.sign({"sub": "1", "aud": "dpip", **claims})
    try:
        asyncio.run(IdTokenVerifier(patient()).verify(token, [issuer.url]))
    except IdentityRefused:
        return False
    return True


@pytest.mark.parametrize(
    "claims",
    [
        {"sub": ""},
        {"sub": None},
        {"sub": "x" * 2001},
        {"aud": None},
        {"exp": None},
        {"nbf": 2**40},
        {"iss": "https://other.example"},
    ],
)
def test_a_signed_token_with_a_bad_claim_is_refused(issuer: Issuer, claims: dict[str, Any]) -> None:
    assert not is_accepted(issuer, **claims)


def test_the_allowance_for_clocks_does_not_prolong_a_token(issuer: Issuer) -> None:
    assert not is_accepted(issuer, exp=int(time.time()))


@pytest.mark.parametrize(
    "change", [{"use": "enc"}, {"alg": "ES384"}, {"kid": "other"}, {"kty": "RSA"}]
)
def test_a_key_for_another_purpose_is_passed_over(issuer: Issuer, change: dict[str, str]) -> None:
    key = ECAlgorithm.to_jwk(issuer.key.public_key(), as_dict=True) | {"kid": issuer.key_id}
    issuer.fixed_answers["/keys"] = (200, {"keys": [key | change]})
    assert not is_accepted(issuer)
    issuer.fixed_answers["/keys"] = (200, {"keys": [key | change, key]})
    assert is_accepted(issuer)


def test_an_issuer_without_https_is_not_asked() -> None:
    with pytest.raises(SignInUnavailable, match="not an https URL"):
        discover("http://login.example")


@pytest.mark.parametrize("url", ["http://127.0.0.1/", "https://user:secret@login.example/"])
@pytest.mark.parametrize(
    "field",
    [
        "issuer",
        "jwks_uri",
        "authorization_endpoint",
        "token_endpoint",
        "device_authorization_endpoint",
        "userinfo_endpoint",
    ],
)
def test_each_endpoint_is_as_secure_as_its_issuer(
    monkeypatch: pytest.MonkeyPatch, field: str, url: str
) -> None:
    name = "https://login.example"
    metadata = ProviderMetadata(name, f"{name}/keys")
    monkeypatch.setattr(
        JsonClient, "get", lambda _, at: JsonResponse(at, 200, msgspec.json.encode(metadata))
    )
    metadata = msgspec.structs.replace(discover(name), **{field: url})
    with pytest.raises(SignInUnavailable):
        discover(name)


def test_a_callback_needs_the_last_state_and_the_right_issuer() -> None:
    with CallbackServer("https://login.example", 0) as server:
        earlier, last = server.new_state(), server.new_state()
        assert server.is_expected({"state": last})
        assert not server.is_expected({"state": earlier})
        assert not server.is_expected({})
        assert server.code_in({"code": "1"}) == "1"
        assert isinstance(server.code_in({"code": "1", "iss": "other"}), SignInFailed)
        assert isinstance(server.code_in({}), SignInFailed)


def test_an_endless_answer_is_cut_off(issuer: Issuer) -> None:
    issuer.metadata["padding"] = "x" * MAX_RESPONSE
    with pytest.raises(SignInUnavailable, match="too large"):
        discover(issuer.url)


@pytest.mark.parametrize("is_down", [False, True])
def test_a_key_is_not_believed_for_ever(
    issuer: Issuer, monkeypatch: pytest.MonkeyPatch, is_down: bool
) -> None:
    verifier, token = (
        IdTokenVerifier(patient()),
        issuer.sign({"sub": "1", "aud": "dpip", "exp": 2**40}),
    )
    asyncio.run(verifier.verify(token, [issuer.url]))
    issuer.replace_key()
    issuer.is_down = is_down
    later = time.time() + 3600 * (25 if is_down else 2)
    monkeypatch.setattr(time, "time", lambda: later)
    with pytest.raises(SignInUnavailable if is_down else IdentityRefused):
        asyncio.run(verifier.verify(token, [issuer.url]))


def test_a_stored_sign_in_is_for_its_own_team(tmp_path: Path) -> None:
    invitation, file = Invitation("https://team.example", "key", "token"), SignInFile(tmp_path)
    provider = ProviderChoice("https://login.example", "dpip")
    file.replace(StoredSignIn(token_digest(invitation.text), provider, "secret", "alice", 1, 2))
    assert file.read(invitation._replace(url="https://other.example")) is None
    assert file.read(invitation)
    file.replace(None)
    assert file.read(invitation) is None
