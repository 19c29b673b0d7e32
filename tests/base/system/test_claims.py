"""Claims keep files while their process lives."""

import subprocess
import sys
import threading

import pytest

from dpip.base.errors import StoreBusy
from dpip.base.system.claims import Claims, FileClaim
from dpip.base.system.locks import writing_folder


def may_delete(claims, filename):
    with claims.deleting(filename) as is_free:
        return is_free


def test_a_claim_counts_for_others_until_it_ends(tmp_path):
    claims = Claims(tmp_path)
    with FileClaim(tmp_path) as claim:
        claim.add(["lamp-1.0.zip"])
        assert not may_delete(claims, "lamp-1.0.zip")
        assert may_delete(claims, "desk-1.0.zip")
        claim.add(["desk-1.0.zip"])
        assert claims.names() == {"lamp-1.0.zip", "desk-1.0.zip"}
        assert claims.oldest() is not None
        assert may_delete(Claims(tmp_path, own=claim), "lamp-1.0.zip")
    assert may_delete(claims, "lamp-1.0.zip")
    assert claims.oldest() is None


@pytest.mark.process
def test_a_killed_command_leaves_no_claim(tmp_path):
    script = (
        "import os, sys, pathlib; from dpip.base.system.claims import FileClaim;"
        "claim = FileClaim(pathlib.Path(sys.argv[1])).__enter__(); claim.add(['lamp']); os._exit(0)"
    )
    subprocess.run([sys.executable, "-c", script, tmp_path], check=True)
    assert list(tmp_path.glob("*.names"))
    assert not Claims(tmp_path).names()
    assert not list(tmp_path.glob("*.names"))


def test_writers_take_turns_in_a_folder_that_each_leaves_empty(tmp_path):
    folder, turns = tmp_path / "new", []

    def write():
        for _ in range(200):
            with writing_folder(folder, "lock"):
                turns.append(folder.is_dir())

    threads = [threading.Thread(target=write) for _ in range(3)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert turns == [True] * 600


def test_a_suspended_deletion_is_reported_and_holds_nobody_up_for_good(tmp_path, monkeypatch):
    monkeypatch.setenv("DPIP_TIMEOUTS", "claims_lock=0")
    with Claims(tmp_path).deleting("lamp-1.0.zip"), pytest.raises(StoreBusy, match="deleting"):
        FileClaim(tmp_path).__enter__()


def test_a_released_claim_can_take_other_files(tmp_path):
    claims = Claims(tmp_path)
    with FileClaim(tmp_path) as claim:
        claim.add(["lamp-1.0.zip"])
        assert not may_delete(claims, "lamp-1.0.zip")
        claim.release()
        assert may_delete(claims, "lamp-1.0.zip")
        claim.add(["lamp-1.0.zip", "desk-1.0.zip"])
        assert claims.names() == {"lamp-1.0.zip", "desk-1.0.zip"}
