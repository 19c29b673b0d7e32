"""The ID token of a CI job, from where `uv publish` takes it too.

The audience is always the host that the token is for. If a server could choose it, a hostile one
would ask for "pypi", and publish in the job's name.
"""

from __future__ import annotations

import os
import re
from urllib.parse import urlencode

import msgspec

from dpip.features.identity.client.flows import unverified_claims
from dpip.features.identity.json_client import JsonClient
from dpip.features.identity.protocol import SignInFailed, audience_of


class _GitHubAnswer(msgspec.Struct):
    value: str


def id_token_of_job(server_url: str) -> str | None:
    """Return this job's ID token for a server; None if the environment offers none.

    Raises SignInFailed and SignInUnavailable.
    """
    audience = audience_of(server_url)
    token = os.environ.get(_variable(audience), "").strip() or _from_github(audience)
    # Two hosts can have the same variable, such as a-b.example and a.b.example.
    if token and unverified_claims(token).get("aud") not in (audience, [audience]):
        message = f"the job's ID token is not for the audience {audience} alone, so it was not sent"
        raise SignInFailed(message, hint=hint_for_jobs(server_url))
    return token


def hint_for_jobs(server_url: str) -> str:
    """Return how a job gets an ID token for a server."""
    audience = audience_of(server_url)
    return (
        "on GitHub, give the job the permission `id-token: write`. On GitLab, list"
        f" {_variable(audience)} with `aud: {audience}` under `id_tokens`"
    )


def _variable(audience: str) -> str:
    return re.sub(r"[^A-Z0-9]", "_", audience.upper()) + "_ID_TOKEN"


def _from_github(audience: str) -> str | None:
    url = os.environ.get("ACTIONS_ID_TOKEN_REQUEST_URL")
    secret = os.environ.get("ACTIONS_ID_TOKEN_REQUEST_TOKEN")
    if not (url and secret):
        return None
    url += ("&" if "?" in url else "?") + urlencode({"audience": audience})
    return JsonClient(url, secret).get(url).decode(_GitHubAnswer).value
