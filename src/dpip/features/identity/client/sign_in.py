"""Getting tokens from a team server, as a CI job or as a person.

Functions block, and raise SignInFailed for a refusal and SignInUnavailable for an outage.
"""

from __future__ import annotations

import os
import sys
import time
from contextlib import suppress
from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import replace

from dpip.base.errors import DpipError, UsageError
from dpip.base.http.invitation import Invitation, is_server_url
from dpip.base.secrets.url_secrets import show_in_full
from dpip.base.system.session import has_browser, is_ci_job
from dpip.cli.text import printable
from dpip.features.identity import protocol
from dpip.features.identity.client.flows import ProviderClient
from dpip.features.identity.client.jobs import hint_for_jobs, id_token_of_job
from dpip.features.identity.client.stored import SignInFile, StoredSignIn
from dpip.features.identity.json_client import JsonClient
from dpip.features.identity.protocol import SignInFailed, SignInOptions, TokenRequest, TokenResponse
from dpip.simple.upload import token_digest

if TYPE_CHECKING:
    from pathlib import Path

    from dpip.features.identity.client.flows import ProviderTokens
    from dpip.features.identity.protocol import ProviderChoice

_ASK_FOR_INVITATION = "ask for an invitation, which `dpip invite NAME` prints on the server"


class SignedIn(NamedTuple):
    """The result of a sign-in. A CI job has nothing `to_store`."""

    invitation: Invitation
    name: str
    to_store: StoredSignIn | None

    @property
    def is_job(self) -> bool:
        """Whether a CI job has signed in, and not a person."""
        return self.to_store is None

    @property
    def duration(self) -> str:
        """How long the access lasts, in words."""
        if self.to_store is None:
            return "for one hour"
        return "renewed automatically" if self.to_store.refresh_token else "for 24 hours"


def options_of(url: str) -> SignInOptions:
    """Return how to sign in at a server. Raises UsageError too."""
    _require_https(url)
    response = JsonClient(url).get(url + protocol.OPTIONS_PATH)
    if response.status in {400, 404}:
        raise SignInFailed(
            f"{url} offers no sign-in",
            hint=f"check the URL, without /simple or /private; or {_ASK_FOR_INVITATION}",
        )
    options = response.decode(SignInOptions)
    # For uv, a reverse proxy passes these paths on at the root of the host too, but no others.
    if options.url.startswith(f"{url}/") and is_server_url(options.url):
        raise UsageError(
            f"the server's URL is {options.url}", hint=f"run `dpip join {options.url}`"
        )
    return options


def sign_in(
    url: str, options: SignInOptions, *, provider: str | None, no_browser: bool
) -> SignedIn:
    """Get an invitation for this CI job, or else for the person at the terminal.

    `provider` chooses one by its issuer or its client ID. Raises UsageError too.
    """
    if id_token := id_token_of_job(url):
        issued = _exchange(url, protocol.JOIN_PATH, TokenRequest(id_token))
        return SignedIn(Invitation(url, options.key, issued.token), issued.name, None)
    # Otherwise a job would wait ten minutes for somebody to type a code.
    if is_ci_job() and not (no_browser or os.environ.get("BROWSER")):
        raise SignInFailed("this CI job has no ID token", hint=hint_for_jobs(url))
    choice = _choose(url, options.providers, provider)
    _announce(url, choice)
    issued, refresh_token = ProviderClient(choice).sign_in(
        lambda tokens: _exchange(url, protocol.JOIN_PATH, _request_with(tokens)),
        use_browser=not no_browser and has_browser(),
    )
    if not refresh_token:
        sys.stderr.write(
            "warning: the provider has sent no refresh token, so you have to sign in each day\n"
            "hint: ask its administrator to allow the scope offline_access\n"
        )
    invitation = Invitation(url, options.key, issued.token)
    stored = StoredSignIn(
        invitation_digest=token_digest(invitation.text),
        provider=choice,
        refresh_token=refresh_token,
        name=issued.name,
        renewed_at=time.time(),
        expires=issued.expires,
    )
    return SignedIn(invitation, issued.name, stored)


def renew(home: Path, invitation: Invitation) -> None:
    """Move the expiry of a person's token. Its secret stays, and so do the settings of tools."""
    file = SignInFile(home)
    with file.locked():
        try:
            stored, tokens = _refresh(file, invitation)
            request = _request_with(tokens, renew=invitation.token)
            issued = _exchange(invitation.url, protocol.JOIN_PATH, request)
        except SignInFailed:
            # If the file is for another invitation, the person has just signed in again.
            file.note_renewal(is_refused=file.read(invitation) is not None)
            raise
        file.write(
            replace(stored, name=issued.name, renewed_at=time.time(), expires=issued.expires)
        )
        file.note_renewal(is_refused=False)


def upload_token(home: Path, invitation: Invitation) -> TokenResponse:
    """Return a token with all rights of the job or the person that has signed in."""
    if id_token := id_token_of_job(invitation.url):
        return _exchange(invitation.url, protocol.MINT_PATH, TokenRequest(id_token))
    file = SignInFile(home)
    with file.locked():
        _, tokens = _refresh(file, invitation)
    return _exchange(invitation.url, protocol.MINT_PATH, _request_with(tokens))


def sign_out(invitation: Invitation, *, is_offline: bool) -> None:
    """End a token from a sign-in. If the server cannot be asked, warn of that."""
    if not protocol.is_from_sign_in(invitation):
        return
    url, request = invitation.url, TokenRequest(invitation.token)
    if not is_offline:
        with suppress(DpipError):
            # With 404, the server has no trust rules any more, and so no such tokens.
            if JsonClient(url).post(url + protocol.BURN_PATH, request).status in {202, 404}:
                return
    sys.stderr.write(f"warning: {url} could not end your earlier token; it expires within a day\n")


def _refresh(file: SignInFile, invitation: Invitation) -> tuple[StoredSignIn, ProviderTokens]:
    """Return the sign-in of a locked file, and new tokens that include an ID token."""
    hint = protocol.sign_in_hint(invitation)
    stored = file.read(invitation)
    if stored is None or not stored.refresh_token:
        raise SignInFailed("this machine has no refresh token", hint=hint)
    # On a full disk, this fails before the provider replaces a token that could not be stored.
    file.write(stored)
    try:
        tokens = ProviderClient(stored.provider).refresh(stored.refresh_token)
    except SignInFailed as error:
        raise SignInFailed(error.message, hint=hint) from None
    stored = replace(stored, refresh_token=tokens.refresh_token or stored.refresh_token)
    file.write(stored)
    if not tokens.id_token:
        raise SignInFailed(f"{stored.provider.issuer} renews no ID tokens", hint=hint)
    return stored, tokens


def _request_with(tokens: ProviderTokens, renew: str | None = None) -> TokenRequest:
    return TokenRequest(tokens.id_token, renew, tokens.access_token)


def _exchange(url: str, path: str, request: TokenRequest) -> TokenResponse:
    _require_https(url)
    issued = JsonClient(url).post(url + path, request).decode(TokenResponse)
    return replace(issued, name=printable(issued.name))


def _require_https(url: str) -> None:
    # Unlike an invitation, a URL does not name the server's key. Only its certificate vouches.
    if not (url.startswith("https://") and is_server_url(url)):
        hint = f"use one such as https://packages.example:4748, or {_ASK_FOR_INVITATION}"
        raise UsageError("signing in needs the server's https URL", hint=hint)


def _choose(url: str, providers: list[ProviderChoice], wanted: str | None) -> ProviderChoice:
    if not providers:
        raise SignInFailed(f"only CI jobs can sign in at {url}", hint=_ASK_FOR_INVITATION)
    # The path of an issuer names the company, which the person has to check.
    show_in_full(" ".join(each.issuer for each in providers))
    chosen = [each for each in providers if wanted in {None, each.issuer, each.client_id}]
    if len(chosen) != 1:
        listed = ", ".join(f"{each.issuer} (client {each.client_id})" for each in providers)
        hint = "add --provider with its URL or its client ID"
        raise UsageError(printable(f"choose one of these providers: {listed}"), hint=hint)
    return chosen[0]


def _announce(url: str, choice: ProviderChoice) -> None:
    """Name the provider, and let a person at a terminal stop here.

    A hostile server can name the company's provider, and pass the ID token on to the real server.
    A browser that is signed in already would complete that without showing anything.
    """
    sys.stderr.write(printable(f"{url} asks you to sign in at {choice.issuer}") + "\n")
    if sys.stdin and sys.stdin.isatty() and sys.stderr.isatty():
        sys.stderr.write("If both belong to your company, press Enter. Otherwise press Ctrl-C. ")
        sys.stderr.flush()
        if not sys.stdin.readline():
            raise SignInFailed("the sign-in was cancelled")
