"""`POST /legacy/`: HTTP for the upload API. `simple/upload.py` has the form and its checks."""

from __future__ import annotations

import logging
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import TYPE_CHECKING

from starlette.requests import ClientDisconnect
from starlette.responses import PlainTextResponse

from dpip.base.errors import DpipError
from dpip.base.handlers.fair_shares import SharedThreads
from dpip.base.handlers.requests import POST, header, require_method
from dpip.simple.upload import (
    UploadForbidden,
    UploadInvalid,
    check,
    read_form,
    token_from_header,
)

if TYPE_CHECKING:
    from starlette.requests import Request
    from starlette.responses import Response

    from dpip.simple.upload import TokenPermissions, TokenStore, UploadReceiver

log = logging.getLogger(__name__)
CHECKS, CHECKS_PER_CLIENT = 2, 1
"""Uploads whose archives are checked at once."""


class UploadServer:
    """Authenticates the client, writes its file to a temporary directory, and hands it on.

    `scratch` is the folder for temporary files. It must be on the same file system as the store, so
    that accepted files can be moved without copying. `max_file_size` is in bytes.
    """

    def __init__(
        self, tokens: TokenStore, uploads: UploadReceiver, scratch: Path, *, max_file_size: int
    ) -> None:
        self._tokens = tokens
        self._uploads = uploads
        self._scratch = scratch
        self._max_file_size = max_file_size
        # A small archive can take seconds to check. Pages and files must not wait for that.
        self._checks = SharedThreads("upload-check", CHECKS, CHECKS_PER_CLIENT, threads=CHECKS)
        self._form_thread = ThreadPoolExecutor(1, "upload-form")

    async def answer(self, request: Request) -> Response:
        """Answer a POST with a token and a multipart form, as twine sends it."""
        try:
            require_method(request, POST)
            warning = await self._receive(request)
        except DpipError as error:
            # twine shows the status line, and with --verbose the body as it is.
            headers = {"content-type": "text/plain; charset=utf-8"}
            if isinstance(error, UploadForbidden):
                # Only the holder of a token can add lines to the log.
                if (grant := self._grant(request)) is not None:
                    log.warning("refused an upload by %s: %s", grant.owner, error.message)
                headers["www-authenticate"] = 'Basic realm="dpip"'
            raise error.with_headers(headers) from None
        return PlainTextResponse("accepted (accepted)\n" + (warning and f"warning: {warning}\n"))

    async def _receive(self, request: Request) -> str:
        await self._require_token(request)
        content_type = header(request, b"content-type") or ""
        # Somebody may have emptied the store since the start.
        self._scratch.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=self._scratch, prefix="upload-") as folder:
            path = Path(folder) / "content"
            try:
                form = await read_form(
                    request.stream(),
                    content_type,
                    path,
                    max_file_size=self._max_file_size,
                    threads=self._form_thread,
                )
            except ClientDisconnect:
                raise UploadInvalid("the upload is incomplete", hint="try again") from None
            async with self._checks.turn(request):
                # A client can send its file as slowly as it likes, and lose its token in that time.
                grant = await self._require_token(request)
                upload = await self._checks.run(check, form, path, grant)
            return await self._uploads.accept(upload)

    async def _require_token(self, request: Request) -> TokenPermissions:
        """Return the present permissions of a request's token. Raises UploadForbidden."""
        if not (secret := _secret_in(request)):
            raise UploadForbidden("uploads require a token")
        if (grant := await self._tokens.check_again(secret)) is None:
            raise UploadForbidden("invalid token")
        if grant.projects == frozenset():
            hint = "use one from `dpip team token`, or from `dpip private token add` on the server"
            if grant.pipeline:
                hint = (
                    f"the job has signed in as {grant.owner}. To upload, it must have all claims of"
                    " a rule with --project, such as its environment: see `dpip private trust list`"
                )
            raise UploadForbidden("this token is read-only", hint=hint)
        return grant

    def _grant(self, request: Request) -> TokenPermissions | None:
        return self._tokens.grant(secret) if (secret := _secret_in(request)) else None


def _secret_in(request: Request) -> str | None:
    return token_from_header(header(request, b"authorization") or "")
