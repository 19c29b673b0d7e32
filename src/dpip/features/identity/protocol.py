"""The paths, messages and errors of the exchange. All bodies are JSON.

The first three paths are those of PyPI's trusted publishing, which `uv publish` tries on any index.
The other two are for `dpip join`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated
from urllib.parse import urlsplit

import msgspec

from dpip.base.errors import DpipError
from dpip.base.http.addresses import is_loopback

if TYPE_CHECKING:
    from dpip.base.http.connection_settings import ConnectionSettings
    from dpip.base.http.invitation import Invitation

AUDIENCE_PATH = "/_/oidc/audience"
"""GET returns `{"audience": HOST}`."""
MINT_PATH = "/_/oidc/mint-token"
"""POST of a `TokenRequest` returns a `TokenResponse`, with a token that may upload."""
GITHUB_MINT_PATH = "/_/oidc/github/mint-token"
"""The former name of `MINT_PATH`, which PyPI still serves, and which maturin uses."""
BURN_PATH = "/_/oidc/burn-token"
"""POST of `{"token": DPIP_TOKEN}` ends that token."""
OPTIONS_PATH = "/_/oidc/providers"
"""GET returns `SignInOptions`."""
JOIN_PATH = "/_/oidc/join"
"""Like `MINT_PATH`, but the token only reads, because it is written into the settings of tools."""

TOKEN_PREFIX = "dpip-oidc-"
TOKEN_LETTERS = 38
"""Letters after the prefix. The whole is as long as other tokens, and fits an invitation."""
Secret = Annotated[str, msgspec.Meta(pattern=rf"(?a)\A{TOKEN_PREFIX}[\w-]{{{TOKEN_LETTERS}}}\Z")]


class IdentityRefused(DpipError):
    """An ID token is invalid or matches no trust rule, or its person was removed (HTTP 403)."""

    slug = "identity-refused"
    http_status = 403
    default_hint = "an administrator can see the rules with `dpip private trust list`"
    # The only URL is that of an issuer, which the caller has sent.
    has_public_urls = True


class SignInFailed(DpipError):
    """The identity provider, the CI system or the team server has refused a sign-in."""

    slug = "sign-in-failed"
    side = "theirs"


class SignInUnavailable(DpipError):
    """The identity provider or the team server gives no usable answer now (HTTP 503)."""

    slug = "sign-in-unavailable"
    side = "theirs"
    exit_code = 6
    http_status = 503
    default_hint = "check the network, the proxy and the certificates; then try again"


class ProviderChoice(msgspec.Struct, frozen=True):
    """Where people sign in, and whether rules match on the claims `groups` and `roles`."""

    issuer: str
    client_id: str
    needs_groups: bool = False
    needs_roles: bool = False
    callback_port: Annotated[int, msgspec.Meta(ge=0, le=65535)] = 0
    """The port of the redirect URI that is registered at the provider; 0 if any will do."""


class SignInOptions(msgspec.Struct, frozen=True):
    """How to join. `key` is the hash of the team's key, for which HTTPS vouches."""

    key: Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{64}\Z")]
    providers: list[ProviderChoice]
    url: str = ""
    """The setting `public_url`."""


class TokenRequest(msgspec.Struct, frozen=True):
    """`token` is an ID token. At `JOIN_PATH`, a person can `renew` a dpip token with it."""

    token: str
    renew: Secret | None = None
    access_token: Annotated[str, msgspec.Meta(pattern=r"\A[!-~]*\Z")] = ""
    """The access token that came with a person's ID token, to ask for further claims."""


class TokenResponse(msgspec.Struct, frozen=True):
    """A dpip token, its expiry in seconds since the epoch, and what it may upload."""

    token: Secret
    expires: Annotated[int, msgspec.Meta(ge=0, le=2**34)]
    name: str
    projects: list[str]


def is_from_sign_in(invitation: Invitation) -> bool:
    """Return whether a member has signed in, and was not invited."""
    return invitation.token.startswith(TOKEN_PREFIX)


def connection_for(token: str, connection: ConnectionSettings) -> ConnectionSettings:
    """Return the settings with which a dpip token may be sent.

    Signing in needs verified HTTPS, so pip's `trusted-host` must not expose its tokens later.
    """
    return connection._replace(trusted_hosts=()) if token.startswith(TOKEN_PREFIX) else connection


def sign_in_hint(invitation: Invitation) -> str:
    """Return what a member has to do whose access has ended."""
    return f"sign in again with `dpip join {invitation.url}`"


def audience_of(url: str) -> str:
    """Return the audience of ID tokens for the server at a URL: its host name."""
    return urlsplit(url).hostname or ""


def is_secure_url(url: str) -> bool:
    """Return whether secrets may be sent to a URL: it has HTTPS, or stays on this machine."""
    try:
        parts = urlsplit(url)
        host, _ = parts.hostname, parts.port
    except ValueError:
        return False
    # A browser takes a backslash for the end of the host, and would go elsewhere than dpip says.
    is_plain = url.isascii() and url.isprintable() and not set(url) & set(" \\#")
    if not (host and is_plain) or "@" in parts.netloc:
        return False
    return url.startswith("https://") or (url.startswith("http://") and is_loopback(host))
