"""Signing in, in a running node: the routes of the exchange. `../protocol.py` describes them."""

from __future__ import annotations

import logging
from functools import partial
from typing import TYPE_CHECKING

import msgspec

from dpip.base.errors import DpipError
from dpip.base.handlers.requests import (
    GET,
    POST,
    client_address,
    read_json,
)
from dpip.base.handlers.responses import ErrorResponse, uncached_json
from dpip.features.identity import protocol
from dpip.features.identity.protocol import (
    IdentityRefused,
    ProviderChoice,
    SignInFailed,
    SignInOptions,
    SignInUnavailable,
    TokenRequest,
)
from dpip.features.identity.rules import (
    identity_of,
    matching_rules,
    missing_claims,
    rules_for_audience,
    shown,
)
from dpip.features.identity.server.trust import add_trust_rule, remove_trust_rule, trust_rules
from dpip.features.identity.server.userinfo import complete_claims
from dpip.node.access.error_answers import error_response
from dpip.node.access.policy import Access, Route, nothing_at
from dpip.node.interfaces.service import Service
from dpip.store.checks.problems import Problem

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence

    from starlette.requests import Request
    from starlette.responses import Response

    from dpip.base.handlers.responses import Handler
    from dpip.features.identity.rules import Claims, TrustRule
    from dpip.features.identity.server.tokens import IdentityTokens
    from dpip.features.identity.server.verifier import IdTokenVerifier
    from dpip.node.core import NodeCore

log = logging.getLogger(__name__)
MAX_REQUEST = 2**16
"""Bytes of a request. An ID token with some hundred groups has a quarter of that."""
MAINTENANCE_INTERVAL = 15.0


class IdentityService(Service):
    """The exchange. `team_key_id` returns the hash of the key by which members know the team."""

    def __init__(
        self, core: NodeCore, tokens: IdentityTokens, team_key_id: Callable[[], Awaitable[str]]
    ) -> None:
        self._core = core
        self._state = core.stored.state
        self._tokens = tokens
        self._team_key_id = team_key_id
        # Never the request's Host, or a token for another service could be replayed here.
        self._audience = protocol.audience_of(core.settings.public_url)
        self._verifier: IdTokenVerifier | None = None
        self.routes = [
            self._route(protocol.AUDIENCE_PATH, GET, self._answer_audience),
            self._route(protocol.MINT_PATH, POST, partial(self._exchange, may_upload=True)),
            self._route(protocol.GITHUB_MINT_PATH, POST, partial(self._exchange, may_upload=True)),
            self._route(protocol.BURN_PATH, POST, self._burn),
            self._route(protocol.OPTIONS_PATH, GET, self._answer_options),
            self._route(protocol.JOIN_PATH, POST, partial(self._exchange, may_upload=False)),
        ]
        self.admin_handlers = [
            core.changes.operation(add_trust_rule),
            core.changes.operation(remove_trust_rule),
        ]

    def start(self, url: str) -> None:
        """Start the background tasks."""
        start = partial(self._core.supervisor.start, every=MAINTENANCE_INTERVAL)
        start("short-lived tokens", self._tokens.maintain)
        start("keys of issuers", self._check_issuers)

    def _route(self, path: str, methods: Sequence[str], handler: Handler) -> Route:
        async def answer(request: Request) -> Response:
            # By a 404, uv knows that an index has no trusted publishing.
            if not trust_rules(self._state):
                raise nothing_at(request)
            try:
                return await handler(request)
            except DpipError as error:
                return _as_pypi_refuses(error)

        # A tool may still send the expired token that it is about to replace.
        return Route(
            path, methods, Access.OWN_CREDENTIALS, lambda _: answer, refuses_credentials=True
        )

    async def _answer_audience(self, _: Request) -> Response:
        if not self._audience:
            hint = "run `dpip config set public_url URL` on the server"
            raise IdentityRefused("this server does not know its own host name", hint=hint)
        return uncached_json({"audience": self._audience})

    async def _answer_options(self, _: Request) -> Response:
        providers = _providers(trust_rules(self._state))
        url = self._core.settings.public_url.rstrip("/")
        options = SignInOptions(await self._team_key_id(), providers, url)
        return uncached_json(msgspec.to_builtins(options))

    async def _exchange(self, request: Request, *, may_upload: bool) -> Response:
        self._core.stored.home.require_primary("signing in")
        wanted = await read_json(request, TokenRequest, MAX_REQUEST)
        client = caller = client_address(request)
        try:
            claims = await self._load_verifier().verify(wanted.token.strip(), self._issuers())
            caller = f"{client} ({shown(claims['sub'])} at {claims['iss']})"
            all_claims, rules = await self._match(claims, wanted.access_token)
            issued = await self._tokens.issue(
                identity_of(all_claims, rules), rules, may_upload=may_upload, secret=wanted.renew
            )
        except IdentityRefused as error:
            # With one cause for each caller, nobody can flood the log. Many may share an address,
            # so those whom an issuer vouches for count separately.
            cause = {"cause": f"{error.slug} {caller}"}
            log.warning("refused a sign-in from %s: %s", caller, error.message, extra=cause)
            raise
        if wanted.renew is None:
            rights = f"may upload {', '.join(issued.projects)}" if issued.projects else "only reads"
            log.info("%s at %s has got a token that %s", issued.name, client, rights)
        return uncached_json(msgspec.to_builtins(issued))

    async def _match(self, claims: Claims, access_token: str) -> tuple[Claims, list[TrustRule]]:
        """Return the claims, with the issuer's userinfo if rules need that, and the matching rules.

        Raises IdentityRefused and SignInUnavailable.
        """
        issuer = claims["iss"]
        of_issuer = [rule for rule in trust_rules(self._state) if rule.issuer == issuer]
        rules = rules_for_audience(of_issuer, claims, self._audience)
        for_people = [rule for rule in rules if rule.client_id]
        endpoint = self._load_verifier().userinfo_endpoint(issuer)
        failure = None
        if endpoint and access_token and missing_claims(for_people, claims):
            client_id, seconds = for_people[0].client_id, self._core.settings.timeouts.userinfo
            try:
                claims = await complete_claims(claims, client_id, endpoint, access_token, seconds)
            except (SignInFailed, SignInUnavailable) as error:
                # The ID token alone may be enough for another rule. The issuer's words may differ
                # each time, and must not let a caller flood the log.
                cause = {"cause": f"{error.slug} {endpoint}"}
                log.warning("cannot get userinfo from %s: %s", issuer, error.message, extra=cause)
                failure = error
        try:
            return claims, matching_rules(rules, claims, self._audience)
        except IdentityRefused as refusal:
            if failure is None:
                raise
            message = f"{refusal.message}, and the server gets no userinfo: {failure.message}"
            if isinstance(failure, SignInUnavailable):
                # After a refusal, the person would be told to sign in again.
                raise SignInUnavailable(message, hint="see the server's log") from None
            raise IdentityRefused(message) from None

    async def _burn(self, request: Request) -> Response:
        await self._tokens.burn((await read_json(request, TokenRequest, MAX_REQUEST)).token)
        return uncached_json({}, 202)

    def _issuers(self) -> set[str]:
        return {rule.issuer for rule in trust_rules(self._state)}

    def _load_verifier(self) -> IdTokenVerifier:
        # Most nodes have no trust rule, and need not wait for PyJWT when they start.
        from dpip.features.identity.server.verifier import IdTokenVerifier  # noqa: PLC0415

        self._verifier = self._verifier or IdTokenVerifier(self._core.settings.timeouts)
        return self._verifier

    async def _check_issuers(self) -> None:
        problem = None
        if self._verifier and (failures := await self._verifier.failures(self._issuers())):
            message = "The keys of an identity provider cannot be fetched, so signing in may fail."
            detail = f"({'; '.join(failure.message for failure in failures)})"
            problem = Problem("sign-in", message, failures[0].hint, detail, is_degraded=True)
        self._core.problems.note("keys of issuers", problem)


def _providers(rules: Sequence[TrustRule]) -> list[ProviderChoice]:
    """Return the clients that the rules for people name."""
    by_client: dict[tuple[str, str], list[TrustRule]] = {}
    for rule in rules:
        if rule.client_id:
            by_client.setdefault((rule.issuer, rule.client_id), []).append(rule)
    return [
        ProviderChoice(
            issuer,
            client_id,
            needs_groups=any("groups" in rule.claims for rule in of_client),
            needs_roles=any("roles" in rule.claims for rule in of_client),
            callback_port=of_client[0].callback_port,
        )
        for (issuer, client_id), of_client in sorted(by_client.items())
    ]


def _as_pypi_refuses(error: DpipError) -> ErrorResponse:
    """Return the usual response for an error, and the list `errors` that publishing tools read."""
    response = error_response(error, for_owner=False)
    fields = msgspec.json.decode(response.body)
    errors = [{"code": fields["error"], "description": fields["message"]}]
    response.body = msgspec.json.encode(fields | {"errors": errors})
    response.headers["content-length"] = str(len(response.body))
    return response
