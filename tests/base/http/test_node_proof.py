"""The owner's token goes only to a process that proves to know it, on this very connection."""

from __future__ import annotations

from typing import Any
from unittest.mock import Mock

import pytest

from dpip.base.http.credentials import basic
from dpip.base.http.node_proof import PROOF, NotOurNode, owner_token_in, proof, require_proof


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
    def answer(question: bytes) -> None:
        nonce = question.decode().split()[1].partition("?")[2]
        parts: dict[str, Any] = {
            "token": "secret",
            "nonce": nonce,
            "pid": 7,
            "client": ("::1", 1),
            "server": ("::1", 2),
        }
        connection.recv.return_value = (
            f"HTTP/1.1 204\r\n{PROOF}: 7 {proof(**parts | change)}\r\n\r\n".encode()
        )

    connection = Mock(
        sendall=answer,
        gettimeout=lambda: None,
        getsockname=lambda: ("::1", 1),
        getpeername=lambda: ("::1", 2),
    )
    if change:
        with pytest.raises(NotOurNode):
            require_proof(connection, "secret")
    else:
        assert require_proof(connection, "secret") == 7


@pytest.mark.parametrize(
    "piece", [b"", b"HTTP/1.1 204\r\n\r\n", b"x" * 4096], ids=["closed", "no proof", "endless"]
)
def test_another_program_on_the_port_is_not_the_node(piece: bytes) -> None:
    with pytest.raises(NotOurNode):
        require_proof(Mock(recv=Mock(side_effect=[piece]), gettimeout=lambda: 1), "secret")


@pytest.mark.parametrize("header", ["Bearer dpip-owner-1", basic("__token__", "dpip-owner-1")])
def test_the_owners_token_is_recognized_in_each_form(header: str) -> None:
    assert owner_token_in(header) == "dpip-owner-1"
