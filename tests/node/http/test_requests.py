"""Valid and invalid requests by RFC 9112, whole and split into packets."""

from __future__ import annotations

import asyncio
import logging

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from tests.node.http.sample_requests import (
    ANSWERED,
    LAST,
    REFUSED,
    bodies,
    echo,
    get,
    post,
    statuses,
)
from tests.node.http.wire import converse


@pytest.mark.parametrize("name", ANSWERED)
def test_a_valid_request_is_answered(name: str) -> None:
    request, expected = ANSWERED[name]

    async def main() -> None:
        assert bodies(await converse(echo, [request + LAST])) == [expected, b"GET /last x <>"]
        for cut in range(1, len(request)):
            packets = [request[:cut], request[cut:] + LAST]
            answers = await converse(echo, packets)
            answers = answers.replace(b"HTTP/1.1 100 Continue\r\n\r\n", b"")
            assert bodies(answers) == [expected, b"GET /last x <>"], packets

    asyncio.run(main())


@pytest.mark.promise(name="separate-requests")
@pytest.mark.parametrize("name", REFUSED)
def test_an_invalid_request_is_refused(name: str, caplog: pytest.LogCaptureFixture) -> None:
    """Nothing is answered after it."""
    request = REFUSED[name]

    async def main() -> None:
        assert statuses(await converse(echo, [request])) == [b"400"]
        for cut in range(min(len(request), 200)):
            found = statuses(await converse(echo, [request[:cut], request[cut:] + LAST]))
            assert found == [b"400"], cut

    with caplog.at_level(logging.INFO):
        asyncio.run(main())
    assert not caplog.records


@pytest.mark.parametrize(
    "last", [LAST, post(b"Connection: close", b"Content-Length: 1", body=b"a")]
)
@pytest.mark.parametrize("behind", [b"more", get()])
def test_what_follows_the_last_request_is_ignored(last: bytes, behind: bytes) -> None:
    assert statuses(asyncio.run(converse(echo, [last + behind]))) == [b"200"]


@pytest.mark.parametrize("protocol", [b"h2c", b"websocket"])
def test_no_request_can_be_smuggled_behind_an_upgrade(protocol: bytes) -> None:
    upgrade = b"Connection: Upgrade", b"Upgrade: " + protocol
    length = b"Content-Length: %d" % len(LAST)
    for head in (get(*upgrade) + post(length), post(*upgrade, length)):
        answers = asyncio.run(converse(echo, [head, LAST]))
        assert statuses(answers) == [b"200"]
        assert not bodies(answers)[0].startswith(b"GET /last")


VALID = [request for request, _ in ANSWERED.values()]


@settings(max_examples=200, deadline=None)
@given(st.lists(st.sampled_from(VALID), min_size=1, max_size=5), st.data())
def test_requests_are_answered_alike_however_they_are_cut(
    requests: list[bytes], data: st.DataObject
) -> None:
    whole = b"".join(requests) + LAST
    cuts = sorted(data.draw(st.sets(st.integers(1, len(whole) - 1), max_size=12)))
    packets = [whole[a:b] for a, b in zip([0, *cuts], [*cuts, len(whole)], strict=True)]
    by_request = dict(ANSWERED.values())

    answers = asyncio.run(converse(echo, packets))
    answers = answers.replace(b"HTTP/1.1 100 Continue\r\n\r\n", b"")
    assert bodies(answers) == [*(by_request[request] for request in requests), b"GET /last x <>"]
