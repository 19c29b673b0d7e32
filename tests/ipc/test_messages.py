"""The responses of a node, as commands read them."""

import contextlib
import socket
from collections.abc import Iterator
from http.client import HTTPResponse

import pytest

from dpip.ipc.messages import read_json, read_json_lines, request

CHUNKED = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"


@contextlib.contextmanager
def answered(sent: bytes, *, hangs_up: bool = True) -> Iterator[HTTPResponse]:
    """Nobody listens at the URL, so the request can only succeed on the given connection."""
    command, node = socket.socketpair()
    with node:
        node.sendall(sent)
        if hangs_up:
            node.shutdown(socket.SHUT_WR)
        with request(command, "http://127.0.0.1:9", "/healthz", {}) as response:
            yield response


def test_a_body_with_a_length() -> None:
    with answered(b"HTTP/1.1 404 Not Found\r\nContent-Length: 3\r\n\r\n[1]more") as response:
        assert (response.status, read_json(response)) == (404, [1])


def test_lines_need_not_end_where_chunks_do() -> None:
    with answered(CHUNKED + b"3\r\n1\n[\r\n3;extension\r\n2]\n\r\n0\r\n\r\n") as response:
        assert list(read_json_lines(response)) == [1, [2]]


def test_a_line_is_read_while_the_operation_goes_on() -> None:
    with answered(CHUNKED + b"2\r\n1\n\r\n", hangs_up=False) as response:
        assert next(read_json_lines(response)) == 1


def test_a_node_that_ends_during_an_operation_does_not_seem_to_have_finished() -> None:
    lines: list[int] = []
    with (
        pytest.raises(ValueError, match="incomplete"),
        answered(CHUNKED + b"2\r\n1\n\r\n") as response,
    ):
        lines.extend(read_json_lines(response))
    assert lines == [1]


@pytest.mark.parametrize(
    "sent",
    [
        b"",
        b"SSH-2.0-OpenSSH\r\n\r\n",
        b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\n12",
        b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n12" % 2**70,
        b"HTTP/1.1 200 OK\r\n" + b"a: b\r\n" * 200 + b"Content-Length: 1\r\n\r\n1",
    ],
    ids=["nothing", "another protocol", "short body", "huge length", "too many headers"],
)
def test_what_is_no_complete_response_is_an_error(sent: bytes) -> None:
    with pytest.raises(ValueError, match="the response is"), answered(sent) as response:
        read_json(response)
