"""Which machine gets a folder.

`tests/node/shared_state/test_shared_home.py` has machines that run at once.
"""

from __future__ import annotations

import errno
import os
from pathlib import Path

import pytest

from dpip.base.system import machines
from dpip.base.system.machines import CLAIM, Claim, locks_reach, other_primary

pytestmark = pytest.mark.skipif(machines.this_machine() is None, reason="Linux with /proc only")

LOGIN = Claim("boot 1", "pid:[1] net:[2]", "login", has_locks=True)
NO_LOCKS = LOGIN._replace(has_locks=False)


@pytest.fixture(autouse=True)
def _local_disk(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(machines, "_has_locks", lambda _: True)


def test_a_renamed_machine_is_the_same_and_a_clone_is_another() -> None:
    assert LOGIN.is_same_machine(LOGIN._replace(host="cafe.example"))
    assert not LOGIN.is_same_machine(LOGIN._replace(boot="boot 2"))


@pytest.mark.parametrize(
    ("ours", "theirs", "is_job", "expected"),
    [
        (LOGIN._replace(boot="2", host="other"), LOGIN, False, True),
        (LOGIN._replace(boot="2", host="other"), LOGIN, True, False),
        (LOGIN._replace(boot="2", host="other"), NO_LOCKS, False, False),
        (NO_LOCKS._replace(boot="2", host="other"), LOGIN, False, False),
        (NO_LOCKS._replace(boot="2"), NO_LOCKS, True, True),
        (NO_LOCKS._replace(namespaces="a container"), NO_LOCKS, False, False),
    ],
)
def test_who_may_take_over(ours: Claim, theirs: Claim, is_job: bool, expected: bool) -> None:
    assert ours.may_replace(theirs, is_job=is_job) == expected


@pytest.mark.parametrize("content", [LOGIN.encode(), b"", b"\xff" * 500])
def test_an_unused_folder_is_taken_over(tmp_path: Path, content: bytes) -> None:
    (tmp_path / CLAIM).write_bytes(content)
    assert other_primary(tmp_path) is None
    assert Claim.decode((tmp_path / CLAIM).read_bytes())[:3] == (machines.this_machine() or ())[:3]


def test_a_free_lock_proves_nothing_where_locks_do_not_reach(tmp_path: Path) -> None:
    (tmp_path / CLAIM).write_bytes(NO_LOCKS.encode())
    assert other_primary(tmp_path) == "login"
    (tmp_path / CLAIM).unlink()
    assert other_primary(tmp_path) is None


def test_a_read_only_folder_stays_with_its_primary(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def read_only(*_: object) -> int:
        raise OSError(errno.EROFS, "read-only")

    (tmp_path / CLAIM).write_bytes(LOGIN.encode())
    with monkeypatch.context() as patch:
        patch.setattr(os, "open", read_only)
        assert other_primary(tmp_path) == "login"


def test_looking_claims_nothing(tmp_path: Path) -> None:
    assert other_primary(tmp_path, claims=False) is None
    assert not (tmp_path / CLAIM).exists()


@pytest.mark.parametrize(
    ("mount", "expected"),
    [
        ("nfs4 rw,hard,local_lock=none", True),
        ("nfs rw,nolock,local_lock=all", False),
        ("nfs4 rw,local_lock=posix", False),
        ("lustre rw,flock", True),
        ("lustre rw,localflock", False),
        ("fuse.sshfs rw", False),
    ],
)
def test_locks_are_judged_by_the_mount_of_the_folder(mount: str, expected: bool) -> None:
    mounts = (
        "/dev/vda / ext4 rw 0 0\n"
        "auto /our\\040homes autofs rw 0 0\n"
        f"server:/homes /our\\040homes {mount} 0 0\n"
        "/dev/vdb /our ext4 rw 0 0\n"
    )
    assert locks_reach(Path("/our homes/alice"), mounts) == expected
