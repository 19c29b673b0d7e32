"""What an issuer says about itself (OpenID Connect Discovery 1.0). Functions block."""

from __future__ import annotations

import msgspec

from dpip.base.secrets.url_secrets import show_in_full
from dpip.features.identity.json_client import JsonClient
from dpip.features.identity.protocol import SignInUnavailable, is_secure_url


class ProviderMetadata(msgspec.Struct, frozen=True):
    """An issuer's endpoints. That of a CI system has only keys."""

    issuer: str
    jwks_uri: str
    authorization_endpoint: str = ""
    token_endpoint: str = ""
    device_authorization_endpoint: str = ""
    userinfo_endpoint: str = ""
    scopes_supported: list[str] | None = None


def discover(issuer: str) -> ProviderMetadata:
    """Return an issuer's metadata, whose endpoints are all secure. Raises SignInUnavailable."""
    if not is_secure_url(issuer):
        raise SignInUnavailable(f"the issuer {issuer[:200]!r} is not an https URL", hint="")
    url = f"{issuer.rstrip('/')}/.well-known/openid-configuration"
    metadata = JsonClient(issuer).get(url).decode(ProviderMetadata, refused=SignInUnavailable)
    if metadata.issuer != issuer:
        raise SignInUnavailable(
            show_in_full(f"{issuer} calls itself {metadata.issuer[:200]!r}"),
            hint="a trust rule must spell the issuer exactly like that",
        )
    endpoints = (
        metadata.jwks_uri,
        metadata.authorization_endpoint,
        metadata.token_endpoint,
        metadata.device_authorization_endpoint,
        metadata.userinfo_endpoint,
    )
    for endpoint in filter(None, endpoints):
        is_downgrade = issuer.startswith("https:") and not endpoint.startswith("https:")
        if is_downgrade or not is_secure_url(endpoint):
            raise SignInUnavailable(
                f"{issuer} names an endpoint without HTTPS: {endpoint[:200]!r}",
                hint="correct the public URL in the settings of the identity provider",
            )
    return metadata
