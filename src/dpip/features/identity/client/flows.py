"""How a person gets an ID token from the identity provider. Everything here blocks.

dpip is a *public client*: it runs on laptops, and so has no secret. With a browser, it uses the
authorization code flow, which returns to a port on this machine (RFC 8252). Three random values tie
that together: `state` the browser's return to this command, the PKCE verifier the code to this
command (RFC 7636), and `nonce` the ID token to this sign-in. Without a browser, the person types a
short code on another device (RFC 8628). Many companies turn that off, so it is not the default.

A strict provider gives a refresh token only for `prompt=consent` (OpenID Connect Core 1.0, 11).
Others need none, and would then show a page that only an administrator may confirm. Their metadata
does not tell them apart, so dpip asks for consent only after it has got no refresh token without.
"""

from __future__ import annotations

import base64
import hashlib
import secrets
import sys
import threading
import time
import webbrowser
from typing import TYPE_CHECKING, Any
from urllib.parse import urlencode

import jwt
import msgspec

from dpip.base.timeouts import Timeouts
from dpip.cli.streams import verbatim
from dpip.cli.text import printable
from dpip.features.identity.client.callback import CallbackServer
from dpip.features.identity.json_client import JsonClient
from dpip.features.identity.protocol import SignInFailed, SignInUnavailable
from dpip.features.identity.provider import discover

if TYPE_CHECKING:
    from collections.abc import Callable

    from dpip.features.identity.json_client import JsonResponse
    from dpip.features.identity.protocol import ProviderChoice, TokenResponse

_DEVICE_GRANT = "urn:ietf:params:oauth:grant-type:device_code"
_NOT_YET = ("authorization_pending", "slow_down")
_SLOW_DOWN = 5
"""Seconds that are added between requests if the provider asks for that (RFC 8628, 3.5)."""


class ProviderTokens(msgspec.Struct, frozen=True):
    """The tokens of a provider. Any of them may be missing."""

    id_token: str = ""
    refresh_token: str = ""
    access_token: str = ""
    scope: str | list[str] | None = None
    """The scopes that were granted."""


class _DeviceCode(msgspec.Struct):
    device_code: str
    user_code: str
    verification_uri: str
    interval: float = 5


class ProviderClient:
    """dpip as a client of a provider. Raises SignInFailed and SignInUnavailable, as methods do."""

    def __init__(self, choice: ProviderChoice) -> None:
        self._choice = choice
        self._metadata = discover(choice.issuer)
        self._http = JsonClient(choice.issuer)
        if not (self._metadata.authorization_endpoint and self._metadata.token_endpoint):
            hint = "if its trust rule is for CI jobs, add that rule without --client-id"
            raise SignInFailed(f"people cannot sign in at {choice.issuer}", hint=hint)

    def sign_in(
        self, exchange: Callable[[ProviderTokens], TokenResponse], *, use_browser: bool
    ) -> tuple[TokenResponse, str]:
        """Have the person sign in, with instructions on standard error.

        Returns what `exchange` gets for their tokens, and a refresh token, which may be empty.
        """
        if not use_browser and self._metadata.device_authorization_endpoint:
            tokens = self._device_flow()
            return exchange(tokens), tokens.refresh_token
        with CallbackServer(self._choice.issuer, self._choice.callback_port) as callback:
            tokens = self._code_flow(callback, opens_browser=use_browser)
            # First, because the ID token may expire while the page for consent is open.
            issued = exchange(tokens)
            if self._may_need_consent(tokens):
                return issued, self._ask_for_consent(callback, tokens, opens_browser=use_browser)
            return issued, tokens.refresh_token

    def refresh(self, refresh_token: str) -> ProviderTokens:
        """Return new tokens. If they have a refresh token, the old one may no longer work."""
        response = self._request_tokens("refresh_token", refresh_token=refresh_token)
        # Some providers repeat the token in their error, which goes into the node's log.
        return response._replace(secret=refresh_token).decode(ProviderTokens)

    def _may_need_consent(self, tokens: ProviderTokens) -> bool:
        if tokens.refresh_token or "offline_access" not in self._scopes():
            return False
        # A provider that has granted this scope withholds the refresh token for another reason.
        return "offline_access" not in (tokens.scope or "")

    def _ask_for_consent(
        self, callback: CallbackServer, first: ProviderTokens, *, opens_browser: bool
    ) -> str:
        """Return a refresh token for the person with the `first` tokens; empty if there is none."""
        _say("To keep you signed in, the provider may need your consent. Ctrl-C skips this step.")
        try:
            second = self._code_flow(callback, opens_browser=opens_browser, prompt="consent")
        except KeyboardInterrupt:
            return ""
        except (SignInFailed, SignInUnavailable) as error:
            _say(f"warning: {error.message}")
            return ""
        subject = unverified_claims(first.id_token).get("sub")
        if unverified_claims(second.id_token).get("sub") != subject:
            _say("warning: you have given your consent with another account")
            return ""
        return second.refresh_token

    def _new_request(self) -> tuple[dict[str, str], str]:
        """Return the fields with which both flows begin, and their PKCE verifier."""
        verifier = secrets.token_urlsafe(48)
        challenge = base64.urlsafe_b64encode(hashlib.sha256(verifier.encode()).digest())
        # Keycloak can require PKCE in the device flow too. Other providers ignore it there.
        request = {
            "client_id": self._choice.client_id,
            "scope": " ".join(self._scopes()),
            "code_challenge": challenge.decode().rstrip("="),
            "code_challenge_method": "S256",
        }
        return request, verifier

    def _scopes(self) -> list[str]:
        # Without offline_access, a refresh token would not last for a weekend.
        wanted = ["email", "profile", "offline_access"]
        if (supported := self._metadata.scopes_supported) is not None:
            # Some providers send these claims only for their scope; others refuse an unknown one.
            if self._choice.needs_groups:
                wanted.append("groups")
            if self._choice.needs_roles:
                wanted.append("roles")
            wanted = [scope for scope in wanted if scope in supported]
        return ["openid", *wanted]

    def _code_flow(
        self, callback: CallbackServer, *, opens_browser: bool, prompt: str = ""
    ) -> ProviderTokens:
        request, verifier = self._new_request()
        nonce = secrets.token_urlsafe(24)
        request |= {"redirect_uri": callback.url, "state": callback.new_state(), "nonce": nonce}
        if prompt:
            request["prompt"] = prompt
        endpoint = self._metadata.authorization_endpoint
        query = urlencode({"response_type": "code", **request})
        link = endpoint + ("&" if "?" in endpoint else "?") + query
        if opens_browser:
            _show_link(f"If no browser opens, use this link, or add --no-browser:\n{link}")
            # Some browsers return only when they are closed.
            threading.Thread(target=webbrowser.open, args=[link], daemon=True).start()
        else:
            _show_link(f"The provider has no device flow. Open this link on this machine:\n{link}")
        code = callback.wait_for_code(Timeouts.from_environment().sign_in)
        tokens = self._request_tokens(
            "authorization_code", code=code, code_verifier=verifier, redirect_uri=callback.url
        ).decode(ProviderTokens)
        if unverified_claims(tokens.id_token).get("nonce") != nonce:
            raise SignInFailed("the ID token is from another sign-in: its nonce is wrong")
        return tokens

    def _device_flow(self) -> ProviderTokens:
        request, verifier = self._new_request()
        try:
            response = self._http.post_form(self._metadata.device_authorization_endpoint, request)
            device = response.decode(_DeviceCode)
        except SignInFailed as error:
            error.hint = "if your company allows no device flow, ask for an invitation instead"
            raise
        _show_link(
            printable(f"Open {device.verification_uri} and enter the code {device.user_code}")
        )
        # Status 200 has spent the code, so asking again would not mend an invalid answer.
        return self._poll(device, verifier).decode(ProviderTokens)

    def _poll(self, device: _DeviceCode, verifier: str) -> JsonResponse:
        """Return the first answer with status 200, which comes when the code has been entered."""
        deadline = time.monotonic() + Timeouts.from_environment().sign_in
        interval = max(device.interval, 0.1)
        while time.monotonic() + interval < deadline:
            time.sleep(interval)
            try:
                response = self._request_tokens(
                    _DEVICE_GRANT, device_code=device.device_code, code_verifier=verifier
                )
                if response.status == 200 and response.error_code not in _NOT_YET:
                    return response
                if response.error_code == "slow_down":
                    interval += _SLOW_DOWN
                elif response.error_code != "authorization_pending":
                    raise response.error()
            except SignInUnavailable as error:
                # The person may be halfway through, and should not have to begin again.
                _say(f"warning: {error.message}; trying again")
                interval += _SLOW_DOWN
        raise SignInFailed("the code was not entered in time", hint="run the command again")

    def _request_tokens(self, grant_type: str, **fields: str) -> JsonResponse:
        form = {"grant_type": grant_type, "client_id": self._choice.client_id, **fields}
        return self._http.post_form(self._metadata.token_endpoint, form)


def unverified_claims(id_token: str) -> dict[str, Any]:
    """Return what an ID token says. Only the server checks its signature. Raises SignInFailed."""
    try:
        return jwt.decode(id_token, options={"verify_signature": False})
    except (jwt.PyJWTError, ValueError):
        raise SignInFailed("the ID token is missing, or is not a JSON Web Token") from None


def _show_link(text: str) -> None:
    verbatim(sys.stderr).write(f"{text}\n")
    sys.stderr.flush()


def _say(text: str) -> None:
    sys.stderr.write(f"{text}\n")
    sys.stderr.flush()
