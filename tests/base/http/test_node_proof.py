"""The owner's token goes only to a process that proves to know it, on this very connection."""

from __future__ import annotations

import socket
from collections.abc import Callable
from typing import Any

import pytest
from typing_extensions import Buffer

from dpip.base.http.credentials import basic
from dpip.base.http.node_proof import PROOF, NotOurNode, owner_token_in, proof, require_proof


class Connection(socket.socket):
    """Gets one piece in answer to what it has sent. To wait for another one is an error."""

    def __init__(self, answer: Callable[[bytes], bytes]) -> None:
        super().__init__()
        self._answer = answer

    def sendall(self, data: Buffer, flags: int = 0, /) -> None:
        self._pieces = [self._answer(bytes(data))]

    def recv(self, size: int, flags: int = 0, /) -> bytes:
        return self._pieces.pop()

    def getsockname(self) -> tuple[str, int]:
        return "::1", 1

    def getpeername(self) -> tuple[str, int]:
        return "::1", 2


@pytest.mark.parametrize(
    "change",
    [
        {},
        {"token": "other"},
        {"nonce": "old"},
        {"pid": 8},
        {"client": ("::1", 3)},
        {"server": ("::1", 3)},
    ],
)
def test_a_proof_is_bound_to_each_of_its_parts(change: dict[str, Any]) -> None:
    def answer(question: bytes) -> bytes:
        nonce = question.decode().split()[1].partition("?")[2]
        parts: dict[str, Any] = {
            "token": "secret",
            "nonce": nonce,
            "pid": 7,
            "client": ("::1", 1),
            "server": ("::1", 2),
        }
        return f"HTTP/1.1 204\r\n{PROOF}: 7 {proof(**parts | change)}\r\n\r\n".encode()

    with Connection(answer) as connection:
        if change:
            with pytest.raises(NotOurNode):
                require_proof(connection, "secret")
        else:
            assert require_proof(connection, "secret") == 7


@pytest.mark.parametrize(
    "piece", [b"", b"HTTP/1.1 204\r\n\r\n", b"x" * 4096], ids=["closed", "no proof", "endless"]
)
def test_another_program_on_the_port_is_not_the_node(piece: bytes) -> None:
    with Connection(lambda _: piece) as connection, pytest.raises(NotOurNode):
        require_proof(connection, "secret")


@pytest.mark.parametrize("header", ["Bearer dpip-owner-1", basic("__token__", "dpip-owner-1")])
def test_the_owners_token_is_recognized_in_each_form(header: str) -> None:
    assert owner_token_in(header) == "dpip-owner-1"
