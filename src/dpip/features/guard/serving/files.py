"""Applies the guard to the files that leave a node. `pages.py` has the pages, `gateway.py` IPFS.

Stored data never changes. Rules are applied on the way out, so they take effect at once, work
offline, and can be undone. These wrappers sit inside access control: only clients that may know a
package learn why it is blocked. What peers get passes the same `Guard.check`.

A file is checked before it is served. Two things can block it later, so it is checked again while
it is sent: a new rule, and its own hash, if the index gives none and only the download can tell.
"""

from __future__ import annotations

import logging
import time
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING
from urllib.parse import unquote

from starlette.responses import StreamingResponse

from dpip.base.errors import DpipError
from dpip.base.handlers.requests import CLIENT_LABEL, IS_PIPELINE, client_address, client_label
from dpip.base.handlers.responses import begun, checked_throughout, holding_back_last
from dpip.base.http.addresses import is_loopback
from dpip.features.guard.policy.policy import MAX_REMEMBERED
from dpip.features.guard.policy.store import SentFile
from dpip.features.guard.rules import short_line
from dpip.ipc.relay_protocol import COMMAND_ID, MEMBER_MACHINE
from dpip.store.catalog.digest_paths import DIGEST_KEY

if TYPE_CHECKING:
    from starlette.requests import Request
    from starlette.responses import Response

    from dpip.features.guard.policy.policy import Guard
    from dpip.features.guard.rules import Notice
    from dpip.simple.server import FileHandler, RequestedFile


log = logging.getLogger(__name__)


class GuardedFiles:
    """Refuses blocked files, and hands requests for the others to `serve`.

    `guard` is that of their index. The `main` one keeps the downloads from all indexes.
    """

    def __init__(self, serve: FileHandler, guard: Guard, main: Guard, *, by_url: bool) -> None:
        self._check = partial(guard.check, by_url=by_url)
        self._serve = serve
        self._main = main
        self._guard = guard

    async def answer(self, request: Request, file: RequestedFile) -> Response:
        """Return a file, and record who got it. Raises PackageBlocked."""
        self._main.activity.files += 1
        checked_version = self._guard.policy.version
        check = partial(self._check, file.key, file.archive_name)
        # A block raises. A file in cooldown is served, because a lock file may pin it.
        warning = await check()
        if warning is None and not file.is_metadata:
            warning = await self._guard.cooldown_of(file.archive_name)

        async def check_new_rules() -> None:
            if self._guard.policy.version != checked_version:
                await check()

        awaits_hash = self._guard.depends_on_download(file.key)
        serving = self._serve_unhashed(request, file) if awaits_hash else self._serve(request, file)
        response = await checked_throughout(serving, check_new_rules)

        # Resolvers read the metadata of releases that they never install, so that does not count
        # for `dpip rules who-has`. Neither does HEAD.
        if response.status_code in {200, 206} and not file.is_metadata:
            if request.method == "GET":
                self._record_download(response, request, file, warning)
            if warning is not None:
                text = warning.message.encode("ascii", "replace").decode()
                response.headers.append("warning", f'299 dpip "{text}"')
        return response

    async def _serve_unhashed(self, request: Request, file: RequestedFile) -> Response:
        """Serve a file, but check it before its last bytes, when its hash is known."""
        check = partial(self._check, file.key, file.archive_name)
        try:
            # `needs_hash` keeps a client from collecting the file in ranges straight from its host.
            response = await self._serve(request, replace(file, needs_hash=True))
        except DpipError:
            await check()  # The client should hear of a block, whatever else went wrong.
            raise
        await check()  # The download may be complete already.
        if isinstance(response, StreamingResponse):
            # A small file is one chunk, so its block is still answered with a status and a reason.
            chunks = holding_back_last(response.body_iterator, check)
            response.body_iterator = await begun(request, chunks)
        return response

    def _record_download(
        self, response: Response, request: Request, file: RequestedFile, warning: Notice | None
    ) -> None:
        async def record_by_hash() -> None:
            if sha256 := self._guard.catalog.sha256_of(file.key):
                self._record(request, replace(file, key=sha256), warning)

        if not file.key.startswith(DIGEST_KEY):
            self._record(request, file, warning)
        elif isinstance(response, StreamingResponse):
            # A file that is known by the digest in its URL has a SHA-256 once it has arrived. It
            # has none after a range from its host, which is how tools read metadata.
            response.body_iterator = holding_back_last(response.body_iterator, record_by_hash)

    def _record(self, request: Request, file: RequestedFile, warning: Notice | None) -> None:
        guard, client = self._main, client_label(request)
        if len(guard.activity.downloads) < MAX_REMEMBERED:
            guard.activity.downloads[_download(request, file)] = time.time()
        if warning is not None:
            guard.warnings.append((time.monotonic(), client_address(request), warning))
            log.warning("served by its hash to %s: %s", client, warning.message)


def _download(request: Request, file: RequestedFile) -> SentFile:
    """Return the record of a download. It names who may later say where the file went."""
    client = client_label(request)
    if request.get(CLIENT_LABEL) and not request.get(IS_PIPELINE):
        machine = short_line(unquote(request.headers.get(MEMBER_MACHINE, "")))
        return SentFile(file.key, client, member=machine)
    if is_loopback(client) and (command := request.headers.get(COMMAND_ID)):
        return SentFile(file.key, client, command=command[:20], filename=file.archive_name)
    return SentFile(file.key, client)
