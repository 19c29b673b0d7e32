"""A few compressed bytes, or a short request, must not cost a server its threads or its memory."""

from __future__ import annotations

import asyncio
import tracemalloc
from typing import TYPE_CHECKING

import pytest
from starlette.requests import Request
from starlette.responses import Response
from tests.simple.asking import request_for
from tests.simple.fakes import FakePages
from tests.simple.small_wheel import write_wheel
from tests.simple.upload_forms import WHEEL, encode, parse

from dpip.base.handlers import fair_shares
from dpip.base.handlers.fair_shares import LARGE_RESPONSE, NodeBusy, ResponseBudget
from dpip.base.handlers.requests import CLIENT_LABEL, open_resources, resources
from dpip.simple.archive_metadata import (
    MAX_FIELD_LINES,
    MAX_REQUIRES_PYTHON,
    MAX_UPLOADED_METADATA,
    DistributionInvalid,
    parse_fields,
    parse_metadata,
    read_distribution,
)
from dpip.simple.model import File, Project
from dpip.simple.repository import WheelMetadata
from dpip.simple.server import LargeMetadata, large_metadata
from dpip.simple.server.legacy_json import ANSWERS_PER_CLIENT, JsonResponses
from dpip.simple.upload import (
    TokenPermissions,
    UploadForbidden,
    UploadInvalid,
    boundary_of,
    check,
)

pytestmark = pytest.mark.promise(name="availability")

if TYPE_CHECKING:
    from pathlib import Path

    from starlette.types import Message


@pytest.mark.parametrize("line_end", [b"\n", b"\r\n", b"\r"])
def test_metadata_with_too_many_fields_is_not_parsed(line_end: bytes) -> None:
    lines = [b"Name: lamp", *[b"a:"] * (MAX_FIELD_LINES + 1), b""]
    assert parse_metadata(line_end.join(lines)) == {}


def test_a_long_description_does_not_count() -> None:
    assert parse_metadata(b"Name: lamp\n\n" + b"a\n" * 2 * MAX_FIELD_LINES)["name"] == "lamp"


@pytest.mark.parametrize("line_end", [b"\n", b"\r\n"])
def test_the_fields_are_read_without_the_description(line_end: bytes) -> None:
    body = line_end.join([b"Name: lamp", b"Version: 1", b"", *[b"a"] * 500_000])
    tracemalloc.start()
    try:
        fields = parse_fields(body)
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert (fields["name"], fields["version"]) == ("lamp", "1")
    assert peak < len(body)


@pytest.mark.parametrize(
    ("more", "reason"),
    [
        ("a:\n" * MAX_FIELD_LINES, "lines of metadata fields"),
        (f"Requires-Python: >=3,{' ' * MAX_REQUIRES_PYTHON}<4\n", "Requires-Python"),
        ("\n" + "a" * MAX_UPLOADED_METADATA, "MiB of metadata"),
    ],
    ids=["fields", "requires-python", "description"],
)
def test_an_upload_with_costly_metadata_is_refused(more: str, reason: str, tmp_path: Path) -> None:
    metadata = f"Metadata-Version: 2.1\nName: small-thing\nVersion: 1.0\n{more}"
    with pytest.raises(DistributionInvalid, match=reason):
        read_distribution(write_wheel(tmp_path / "made", metadata.encode()), WHEEL)


def test_a_header_with_many_parameters_is_refused() -> None:
    with pytest.raises(UploadInvalid, match="too many parameters"):
        boundary_of(f'multipart/form-data; boundary=a; name="{";" * 100}"')


def test_an_archive_is_not_read_for_a_token_of_another_project(tmp_path: Path) -> None:
    form = parse(encode([], content=b"no zip file"), tmp_path / "file")
    with pytest.raises(UploadForbidden):
        check(form, tmp_path / "file", TokenPermissions("me", frozenset({"other"})))


def connected_until(gone: asyncio.Event, client: str) -> Request:
    async def receive() -> Message:
        await gone.wait()
        return {"type": "http.disconnect"}

    return Request(request_for(client=client).scope, receive)


def test_a_client_of_the_json_api_delays_only_itself_and_leaves_no_work_behind() -> None:
    pages = FakePages()
    for name in ("slow", "lamp"):
        pages.add(Project(name, (File(f"{name}-1-py3-none-any.whl", "", {"sha256": "a" * 64}),)))

    async def main() -> None:
        gone, may_end, reads = asyncio.Event(), asyncio.Event(), list[str]()

        async def read_metadata(_key: str, filename: str) -> bytes:
            if filename.startswith("slow"):
                reads.append(filename)
                await may_end.wait()
            return b"Home-page: https://lamp.example\n"

        api = JsonResponses(pages, read_metadata)
        flood = [
            asyncio.create_task(api.answer(connected_until(gone, "10.0.0.1"), "slow"))
            for _ in range(20)
        ]
        answer = await api.answer(connected_until(gone, "10.0.0.2"), "lamp")
        assert b"https://lamp.example" in answer.body
        gone.set()
        ended = await asyncio.gather(*flood[ANSWERS_PER_CLIENT:], return_exceptions=True)
        assert {type(error) for error in ended} == {ConnectionResetError}
        may_end.set()
        await asyncio.gather(*flood[:ANSWERS_PER_CLIENT])
        assert len(reads) == ANSWERS_PER_CLIENT

    asyncio.run(main())


def test_unread_large_responses_share_a_budget(monkeypatch: pytest.MonkeyPatch) -> None:
    size = 4 * LARGE_RESPONSE
    monkeypatch.setattr(fair_shares, "RESPONSE_BUDGET", 2 * size)
    monkeypatch.setattr(fair_shares, "RESERVE", size)
    monkeypatch.setattr(fair_shares, "ALWAYS_ALLOWED", size // 2)
    budget, cached_page = ResponseBudget(), bytes(size)

    async def send(client: str, body: bytes, label: str = "") -> Request:
        async def handler(_request: Request) -> Response:
            return Response(body)

        request = request_for(client=client)
        request.scope[CLIENT_LABEL] = label
        open_resources(request)
        await budget.answer(handler, request)
        return request

    async def main() -> None:
        for _ in range(5):
            await send("10.0.0.1", cached_page)
        unread = await send("10.0.0.1", bytes(size))
        with pytest.raises(NodeBusy):
            await send("10.0.0.1", bytes(size))
        await send("10.0.0.1", b"a small page")
        await send("10.0.0.1", bytes(size), label="alice at 10.0.0.1")
        from_reserve = await send("10.0.0.2", bytes(size))
        with pytest.raises(NodeBusy):
            await send("10.0.0.3", bytes(size))
        always_allowed = await send("10.0.0.3", bytes(size // 2))
        for request in (unread, from_reserve, always_allowed):
            await resources(request).aclose()
        await send("10.0.0.1", bytes(size))

    asyncio.run(main())


def test_large_metadata_is_not_read_for_clients_that_have_gone(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(large_metadata, "SECONDS_PER_BYTE", 1.0)

    async def main() -> None:
        gone, large, reads = asyncio.Event(), LargeMetadata(), list[int]()

        async def request(key: str, size: int) -> bytes:
            async def read() -> WheelMetadata:
                reads.append(size)
                return WheelMetadata(bytes(size), is_verified=True)

            return (await large.read(connected_until(gone, "10.0.0.1"), key, read)).body

        flood = [asyncio.create_task(request("large", 2**24)) for _ in range(20)]
        assert await asyncio.create_task(request("small", 3)) == bytes(3)
        gone.set()
        await asyncio.gather(*flood, return_exceptions=True)
        # The first request has shown the size, and the second has got the only turn.
        assert reads == [2**24, 2**24, 3]

    asyncio.run(main())
