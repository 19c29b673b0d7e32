"""Small JSON requests that carry credentials. Most block, so a node makes them in a thread."""

from __future__ import annotations

import asyncio
from contextlib import aclosing, suppress
from typing import TYPE_CHECKING, NamedTuple, TypeVar
from urllib.parse import urlencode

import msgspec

from dpip.base.errors import DpipError
from dpip.base.http.async_transport import AsyncTransport
from dpip.base.http.credentials import FixedCredentials
from dpip.base.pip.config import connection_settings
from dpip.base.timeouts import Timeouts
from dpip.base.units import format_limit
from dpip.cli.text import printable
from dpip.features.identity.protocol import SignInFailed, SignInUnavailable
from dpip.simple.client import ask, body

if TYPE_CHECKING:
    from collections.abc import Mapping

    from dpip.base.http.connection_settings import ConnectionSettings

T = TypeVar("T")
MAX_RESPONSE = 2**20
MAX_REASON = 600


class _Failure(msgspec.Struct):
    """An error of OAuth (RFC 6749, 5.2), or one of dpip."""

    error: str = ""
    error_description: str = ""
    message: str = ""
    hint: str = ""


class JsonResponse(NamedTuple):
    """A response with any status. `url` is for messages, and has no query."""

    url: str
    status: int
    content: bytes
    secret: str = ""
    """What the request has sent, and no message may repeat."""

    @property
    def error_code(self) -> str:
        """The name of the error, such as "slow_down"; empty if there is none."""
        return self._failure().error

    def decode(self, kind: type[T], refused: type[DpipError] = SignInFailed) -> T:
        """Return the content. Raises `refused` for a refusal, and else SignInUnavailable."""
        if self.status == 200:
            try:
                return msgspec.json.decode(self.content, type=kind)
            except (msgspec.DecodeError, ValueError, RecursionError) as error:
                raise SignInUnavailable(f"{self.url} has sent an invalid answer: {error}") from None
        raise self.error(refused)

    def error(self, refused: type[DpipError] = SignInFailed) -> DpipError:
        """Return what `decode` raises for another status than 200."""
        failure = self._failure()
        reason = failure.message or failure.error_description or failure.error
        # A refusal without a reason is probably from a proxy, or from the login page of a hotel.
        is_refusal = bool(reason) and 400 <= self.status < 500 and self.status != 429
        return (refused if is_refusal else SignInUnavailable)(
            f"{self.url} answers: {self._shown(reason) or f'status {self.status}'}",
            hint=self._shown(failure.hint) or None,
        )

    def _shown(self, text: str) -> str:
        masked = text.replace(self.secret, "****") if self.secret else text
        return printable(masked[:MAX_REASON])

    def _failure(self) -> _Failure:
        with suppress(msgspec.DecodeError, ValueError, RecursionError):
            return msgspec.json.decode(self.content, type=_Failure)
        return _Failure()


class JsonClient:
    """Sends requests to the service at `url`, and to the endpoints that it names.

    pip's proxy and certificates apply, but not its `trusted-host`, unless a `connection` has it.
    No redirect is followed, and a service at a public address cannot lead to a private one.
    `token` is sent as a bearer token. Methods raise SignInUnavailable.
    """

    def __init__(
        self, url: str, token: str = "", connection: ConnectionSettings | None = None
    ) -> None:
        self._url = url
        # Never those of netrc or the keyring, which are for package indexes.
        self._credentials = FixedCredentials(url, f"Bearer {token}" if token else None)
        self._connection = connection or connection_settings()._replace(trusted_hosts=())

    def get(self, url: str) -> JsonResponse:
        """Request a document."""
        return asyncio.run(self._send(url, {}, None))

    async def get_with_token(self, url: str, token: str) -> JsonResponse:
        """Request a document with a bearer token, even from an endpoint on another host."""
        response = await self._send(url, {"Authorization": f"Bearer {token}"}, None)
        return response._replace(secret=token)

    def post(self, url: str, message: object) -> JsonResponse:
        """Send a message as JSON."""
        headers = {"Content-Type": "application/json"}
        return asyncio.run(self._send(url, headers, msgspec.json.encode(message)))

    def post_form(self, url: str, fields: Mapping[str, str]) -> JsonResponse:
        """Send a form, as OAuth does."""
        headers = {"Content-Type": "application/x-www-form-urlencoded"}
        return asyncio.run(self._send(url, headers, urlencode(fields).encode()))

    async def _send(self, url: str, headers: dict[str, str], data: bytes | None) -> JsonResponse:
        shown, content = url.partition("?")[0], bytearray()
        seconds = Timeouts.from_environment().sign_in_request
        transport = AsyncTransport(
            self._url, self._connection, timeout=seconds, credentials=self._credentials
        )
        headers = headers | {"Accept": "application/json"}
        try:
            async with (
                aclosing(transport),
                asyncio.timeout(seconds),
                ask(transport, url, headers, data=data, follow=False) as response,
            ):
                async for piece in body(response, url):
                    content += piece
                    if len(content) > MAX_RESPONSE:
                        raise SignInUnavailable(
                            f"the answer of {shown} is too large: the limit is"
                            f" {format_limit(MAX_RESPONSE)}"
                        )
        except TimeoutError:
            raise SignInUnavailable(f"{shown} did not answer in time") from None
        except DpipError as error:
            raise SignInUnavailable(error.message) from None
        return JsonResponse(shown, response.status, bytes(content))
