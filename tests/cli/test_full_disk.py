"""A full or unwritable disk is reported as such, and not as an error of the index."""

from __future__ import annotations

import errno
import os
import signal
import subprocess
import sys
import tarfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.lib.fixture_index import FixtureIndex
from tests.lib.wheels import wheel
from tests.resolver.metadata.source_archives import source

from dpip.__main__ import main

if sys.platform != "win32":
    import resource

pytestmark = pytest.mark.process


@pytest.fixture
def index(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[FixtureIndex]:
    monkeypatch.setenv("DPIP_CACHE_DIR", str(tmp_path / "cache"))
    with FixtureIndex() as index:
        index.add("big", wheel("big", "1.0", size=3_000_000))
        yield index


def test_a_place_for_downloads_that_is_a_file(
    index: FixtureIndex, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "there").write_text("x")
    argv = ["resolve", "big", "--index-url", index.url, "--download", str(tmp_path / "there")]
    assert main(argv) == 1
    assert f"error: cannot write {tmp_path / 'there'}" in capsys.readouterr().err


def limited() -> None:
    signal.signal(signal.SIGXFSZ, signal.SIG_IGN)
    resource.setrlimit(resource.RLIMIT_FSIZE, (1 << 20, 1 << 20))


def test_disk_full_during_a_download(index: FixtureIndex, tmp_path: Path) -> None:
    argv = ["resolve", "big", "--index-url", index.url, "--download", str(tmp_path / "out")]
    done = subprocess.run(
        [sys.executable, "-m", "dpip", *argv],
        preexec_fn=limited,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 1
    assert "error: cannot write" in done.stderr
    assert "Traceback" not in done.stderr


def test_disk_full_while_unpacking_is_not_blamed_on_the_archive(
    index: FixtureIndex,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    def full(*_: object, **__: object) -> None:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC), "/tmp/x")

    index.add("src", source("src", []), wheel("src", "0.9"))
    monkeypatch.setattr(tarfile.TarFile, "extractfile", full)
    assert main(["resolve", "src", "--index-url", index.url]) == 1
    assert "error: cannot write /tmp/x: No space left" in capsys.readouterr().err


def test_a_missing_file_offline_is_reported(
    index: FixtureIndex, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["resolve", "big", "--index-url", index.url, "--offline"]) == 1
    assert "it is not in the cache, and dpip is offline" in capsys.readouterr().err
