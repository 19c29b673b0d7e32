"""Requests to an index, with what goes wrong as errors of an upstream."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

import aiohttp

from dpip.base.http.errors import BadAnswer, PrivateAddress, Unreachable
from dpip.base.http.urls import without_credentials
from dpip.simple.repository import (
    ForbiddenAddress,
    NoResponse,
    UpstreamInvalid,
    UpstreamUnavailable,
)

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator, Mapping

    from dpip.base.http.async_transport import AsyncTransport

PIECE = 2**18


@contextlib.asynccontextmanager
async def ask(
    transport: AsyncTransport,
    url: str,
    headers: Mapping[str, str],
    *,
    data: bytes | None = None,
    raw: bool = False,
    follow: bool = True,
) -> AsyncIterator[aiohttp.ClientResponse]:
    """Open a request as `AsyncTransport.request` does; read its body with `body`.

    Raises NoResponse for everything that keeps an answer from arriving, and UpstreamInvalid for a
    redirect that is not followed. What the caller raises between goes through untouched.
    """
    async with contextlib.AsyncExitStack() as stack:
        with mapped_errors(url, NoResponse):
            if raw:
                await stack.enter_async_context(transport.pool.file_slot(url))
                await stack.enter_async_context(transport.pool.starting_file(url))
            response = await transport.request(url, headers, data=data, raw=raw, follow=follow)
        yield await stack.enter_async_context(response)


async def body(response: aiohttp.ClientResponse, url: str) -> AsyncIterator[bytes]:
    """Yield the body in pieces. Raises UpstreamUnavailable where it breaks off."""
    with mapped_errors(url):
        async for piece in response.content.iter_chunked(PIECE):
            yield piece


@contextlib.contextmanager
def mapped_errors(
    url: str, unavailable: type[UpstreamUnavailable] = UpstreamUnavailable
) -> Iterator[None]:
    """Turn errors of HTTP and of the system into those of an upstream."""
    try:
        shown = without_credentials(url)
    except ValueError as error:
        raise UpstreamInvalid(f"an address in the index is not a URL: {error}") from None
    try:
        yield
    except PrivateAddress as error:
        raise ForbiddenAddress(str(error)) from None
    except BadAnswer as error:
        raise UpstreamInvalid(error.message) from None
    except Unreachable as error:
        retry_after = None if error.permanent else 0
        raise unavailable(error.message, retry_after=retry_after) from None
    except TimeoutError:
        raise unavailable(f"{shown} did not answer in time", retry_after=0) from None
    except aiohttp.ClientConnectorCertificateError as error:
        raise unavailable(f"{shown} cannot be trusted: {error}") from None
    except (aiohttp.InvalidURL, aiohttp.NonHttpUrlClientError, ValueError) as error:
        raise UpstreamInvalid(f"{shown} is not a URL that can be fetched: {error}") from None
    except aiohttp.ClientConnectorError as error:
        # Its own text includes the address of a Python object.
        reason = f"cannot connect to {error.host}:{error.port}: {error.strerror}"
        raise unavailable(f"{shown} cannot be fetched: {reason}", retry_after=0) from None
    except (aiohttp.ClientError, OSError) as error:
        reason = str(error) or type(error).__name__
        raise unavailable(f"{shown} cannot be fetched: {reason}", retry_after=0) from None
