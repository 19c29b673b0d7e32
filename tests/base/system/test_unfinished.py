"""What a killed writer has left is removed, and nothing else is."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from dpip.base.files import output
from dpip.base.system import unfinished

ELSEWHERE = ".dpip-0000abcd-99999999-0123456789abcdef"


@pytest.mark.parametrize(
    ("name", "is_old", "stays"),
    [
        (ELSEWHERE, False, True),
        (ELSEWHERE, True, False),
        (".dpip-0123456789abcdef", False, True),
        (".dpip-0123456789abcdef", True, False),
        (".dpip-staging.lock", True, True),
        (".dpip-notes-of-the-user", True, True),
        (".dpip-1", True, True),
    ],
)
def test_the_file_of_an_unknown_process_goes_only_when_it_is_old(
    tmp_path: Path, name: str, is_old: bool, stays: bool
) -> None:
    (path := tmp_path / name).write_bytes(b"half")
    if is_old:
        os.utime(path, (0, 0))
    output.write(tmp_path / "out.txt", b"whole")
    assert path.exists() == stays


def test_the_file_of_a_running_process_stays(tmp_path: Path) -> None:
    with output.OutputFile(tmp_path / "slow.txt") as file:
        file.write(b"slow")
        unfinished.remove_abandoned(str(tmp_path))
    assert (tmp_path / "slow.txt").read_bytes() == b"slow"
