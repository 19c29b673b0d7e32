"""What a response holds is released, however its request ends."""

from __future__ import annotations

import asyncio
import contextlib
import io
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from starlette.requests import Request
from starlette.responses import Response
from tests.simple.asking import ask, monitored, request_for
from tests.simple.fakes import FakeFiles

from dpip.archives import StoredArchive
from dpip.base.handlers.responses import checked_throughout
from dpip.features.guard.rules import PackageBlocked
from dpip.simple.repository import ArrivingFile, FileNotFound, WholeFile
from dpip.simple.server import LargeMetadata
from dpip.simple.server.file_responses import READ_SIZE, RequestedFile, file_response

KEY, SIZE = "1" * 64, 3 * READ_SIZE


class OneFile(FakeFiles):
    """A file that is open from the moment when it is found: on the disk, or at its host."""

    def __init__(self, *, is_stored: bool) -> None:
        super().__init__(Path())
        self.is_stored = is_stored
        self.file = io.BytesIO(bytes(SIZE))

    async def open(
        self, sha256: str, filename: str, *, needs_hash: bool = False
    ) -> WholeFile | ArrivingFile:
        if self.is_stored:
            return WholeFile(StoredArchive(KEY, filename, SIZE, 0, lambda: self.file, Path("p")))
        self.chunks = self._from_the_host()
        await anext(self.chunks)
        return ArrivingFile(self.chunks, SIZE, KEY, resumable=False)

    async def _from_the_host(self) -> AsyncIterator[bytes]:
        with self.file:
            yield b""
            while chunk := self.file.read(READ_SIZE):
                yield chunk

    async def answer(self, request: Request) -> Response:
        return await file_response(
            self, request, RequestedFile.of(request, KEY, "a.whl"), LargeMetadata()
        )


@pytest.fixture(params=[True, False], ids=["stored", "passed on"])
def files(request: pytest.FixtureRequest) -> OneFile:
    return OneFile(is_stored=request.param)


@pytest.mark.parametrize(
    ("passed", "status", "is_broken"), [(0, 403, False), (2, 200, True), (4, 200, False)]
)
def test_a_failed_check_refuses_a_file_or_breaks_it_off_and_closes_it(
    files: OneFile, passed: int, status: int, is_broken: bool
) -> None:
    results = iter([True] * passed)

    async def check() -> None:
        if not next(results, False):
            raise PackageBlocked("malware")

    async def main() -> None:
        answer = await ask(monitored(lambda r: checked_throughout(files.answer(r), check)))
        assert (answer.status, answer.broken) == (status, is_broken)
        assert (len(answer.body) == SIZE) == (status == 200 and not is_broken)
        # Before the event loop ends, which would close all generators.
        assert files.file.closed

    asyncio.run(main())


@pytest.mark.parametrize("delivered", [0, 1, 2])
def test_a_file_is_closed_when_its_client_leaves(files: OneFile, delivered: int) -> None:
    sent: list[object] = []

    async def send(message: object) -> None:
        if len(sent) == delivered:
            raise ConnectionResetError
        sent.append(message)

    async def main() -> None:
        request = request_for()
        with contextlib.suppress(ConnectionResetError):
            await monitored(files.answer)(request.scope, request.receive, send)
        assert files.file.closed

    asyncio.run(main())


def test_the_error_of_a_check_takes_the_place_of_the_handlers() -> None:
    async def fail() -> Response:
        raise FileNotFound("gone")

    async def check() -> None:
        raise PackageBlocked("malware")

    with pytest.raises(PackageBlocked):
        asyncio.run(checked_throughout(fail(), check))
