"""A command registers as a user of the node, so that no other command restarts that under it."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from dpip.client.node import users
from dpip.home import Home


def test_a_command_registers_although_another_one_unregisters_at_that_moment(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    home = tmp_path / "home"
    folder = Home(home).node_users
    with users.unregistering(home), users.register_and_lock(home):
        other = folder / f"{os.getppid()}.pid"
        other.write_text("the start time of the other process")

    def start_time(pid: int) -> str:
        other.unlink(missing_ok=True)
        return f"the start time of {pid}"

    monkeypatch.setattr(users, "start_time", start_time)
    with users.register_and_lock(home) as has_other_users:
        assert not has_other_users
        assert (folder / f"{os.getpid()}.pid").exists()
