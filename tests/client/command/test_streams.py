"""dpip reads the files of a command wherever they are, but takes nothing from its streams."""

from __future__ import annotations

import sys
import tempfile
from pathlib import Path

import pytest

from dpip.client.command.command_files import read_files


@pytest.mark.skipif(sys.platform != "linux", reason="needs /dev/shm")
def test_a_file_in_shared_memory_is_no_stream(tmp_path: Path) -> None:
    with tempfile.NamedTemporaryFile("w", dir="/dev/shm") as file:
        print("lamp", file=file, flush=True)
        for path, count in {file.name: 1, f"/dev/fd/{file.fileno()}": 0}.items():
            assert (
                len(read_files(["pip", "install", "-r", path], tmp_path, {}).requirements) == count
            )
