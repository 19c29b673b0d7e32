"""Which user is at the other end of a connection."""

import socket

import pytest

from dpip.base.system.processes import HAS_PROC
from dpip.base.system.sockets import is_other_user


@pytest.mark.skipif(not HAS_PROC, reason="needs /proc")
def test_a_client_that_has_gone_may_have_been_anybody() -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        client = socket.create_connection(listener.getsockname())
        accepted, address = listener.accept()
        with accepted:
            with client:
                assert not is_other_user(address, accepted.getsockname())
            assert is_other_user(address, accepted.getsockname())
