"""The responses of a node, as commands read them."""

import io

import pytest

from dpip.ipc.messages import MAX_HEAD, NodeResponse

CHUNKED = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"


def test_a_body_with_a_length() -> None:
    response = NodeResponse(
        io.BytesIO(b"HTTP/1.1 404 Not Found\r\nContent-Length: 3\r\n\r\n[1]more")
    )
    assert (response.status, response.json()) == (404, [1])


def test_lines_need_not_end_where_chunks_do() -> None:
    response = NodeResponse(io.BytesIO(CHUNKED + b"3\r\n1\n[\r\n3\r\n2]\n\r\n0\r\n\r\n"))
    assert list(response.json_lines()) == [1, [2]]


def test_a_node_that_ends_during_an_operation_does_not_seem_to_have_finished() -> None:
    lines = NodeResponse(io.BytesIO(CHUNKED + b"2\r\n1\n\r\n")).json_lines()
    assert next(lines) == 1
    with pytest.raises(ValueError, match="invalid literal"):
        next(lines)


@pytest.mark.parametrize(
    "sent",
    [
        b"",
        b"SSH-2.0-OpenSSH\r\n\r\n",
        b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\n12",
        b"HTTP/1.1 200 OK\r\n" + b"a: b\r\n" * MAX_HEAD + b"Content-Length: 1\r\n\r\n1",
    ],
    ids=["nothing", "another protocol", "short body", "endless headers"],
)
def test_what_is_no_complete_response_is_an_error(sent: bytes) -> None:
    with pytest.raises(ValueError, match="the response is"):
        NodeResponse(io.BytesIO(sent)).json()
