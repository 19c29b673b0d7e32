"""Asks an issuer for the claims that an ID token lacks (OpenID Connect Core 1.0, 5.3).

The answer is not signed, so the server asks by itself, and takes no claims from the person's
machine. The access token serves this one request, and is neither stored nor logged.
"""

from __future__ import annotations

import asyncio
import base64
import hashlib
from typing import TYPE_CHECKING, Any

from dpip.features.identity.json_client import JsonClient
from dpip.features.identity.protocol import IdentityRefused, SignInFailed, SignInUnavailable
from dpip.features.identity.rules import with_userinfo

if TYPE_CHECKING:
    from dpip.features.identity.rules import Claims


async def complete_claims(
    claims: Claims, endpoint: str, access_token: str, seconds: float
) -> Claims:
    """Return the verified claims of an ID token, with those of its issuer's userinfo `endpoint`.

    Raises IdentityRefused if the two tokens do not belong together, SignInFailed if the issuer
    refuses, and SignInUnavailable if it gives no usable answer within the `seconds`.
    """
    # With their access token for another application, a person would get their roles in that one.
    if "at_hash" in claims and claims["at_hash"] not in _hashes_of(access_token):
        message = "the access token was not issued together with the ID token"
        raise IdentityRefused(message, hint="sign in again")
    client = await asyncio.to_thread(JsonClient, claims["iss"])
    try:
        response = await asyncio.wait_for(client.get_with_token(endpoint, access_token), seconds)
    except TimeoutError:
        raise SignInUnavailable("the userinfo endpoint did not answer in time") from None
    # Such a refusal need not have a body (RFC 6750, 3), and would then look like an outage.
    if response.status in {401, 403}:
        raise SignInFailed(f"{response.url} refuses the access token")
    return with_userinfo(claims, response.decode(dict[str, Any]))


def _hashes_of(access_token: str) -> list[str]:
    """Return the claim `at_hash` for each hash that a signature may use (Core 1.0, 3.1.3.6)."""
    hashes = []
    for algorithm in ("sha256", "sha384", "sha512"):
        digest = hashlib.new(algorithm, access_token.encode()).digest()
        hashes.append(base64.urlsafe_b64encode(digest[: len(digest) // 2]).decode().rstrip("="))
    return hashes
