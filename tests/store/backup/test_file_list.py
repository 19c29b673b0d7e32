"""The list of a backup's files keeps its format, and takes no memory that grows with the home."""

from __future__ import annotations

import errno
import io
import itertools
import json
import sqlite3
import tracemalloc
from pathlib import Path

import pytest
from tests.archives.made import stop_tracing
from tests.lib.systems import not_on_windows
from tests.store.backup.packing import manifest_of

from dpip.base.errors import DiskFull
from dpip.store.backup import backup, restore
from dpip.store.backup.file_table import FileDigest, FileTable
from dpip.store.backup.manifest import Manifest

FILES = {name: name.encode() for name in ("z", "é", "\U0001f600", "\uff5e", 'a"files":{', "files")}


@pytest.fixture(autouse=True)
def small_parts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("dpip.store.backup.manifest._FILES_AT_ONCE", 2)


@pytest.mark.parametrize("indent", [2, 4, None])
@pytest.mark.parametrize("files", [{}, {"one": b"1"}, FILES])
def test_a_manifest_has_the_checksum_of_its_whole_json(
    files: dict[str, bytes], indent: int | None
) -> None:
    content = manifest_of(files, indent, left_out=["cache.db"])
    manifest = Manifest.read(io.BytesIO(content))
    assert list(manifest.files) == sorted(files)
    assert manifest.files.size == sum(map(len, files.values()))
    manifest.write(written := io.BytesIO())
    assert json.loads(written.getvalue()) == json.loads(content)
    assert Manifest.read(io.BytesIO(written.getvalue())) == manifest


def test_a_manifest_that_lacks_any_line_is_refused() -> None:
    lines = manifest_of({"a": b"1", "b": b"2"}).splitlines(keepends=True)
    for number in range(len(lines)):
        for damaged in (lines[:number], lines[:number] + lines[number + 1 :]):
            with pytest.raises(ValueError, match="has changed"):
                Manifest.read(io.BytesIO(b"".join(damaged)))


def test_a_full_temporary_directory_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    full = sqlite3.connect("")
    full.execute("PRAGMA max_page_count=2")
    monkeypatch.setattr(sqlite3, "connect", lambda *_, **__: full)
    table = FileTable()
    with pytest.raises(DiskFull, match="temporary directory"):
        table.add("a" * 10_000, FileDigest(1, ""))


def test_no_room_for_the_manifest_is_not_blamed_on_the_target(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*_: object) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(Manifest, "write", fail)
    (tmp_path / "home").mkdir()
    with pytest.raises(DiskFull, match="dpip-backup-"):
        backup(tmp_path / "home", tmp_path / "lamp.tar")
    assert not (tmp_path / "lamp.tar").exists()


def test_a_manifest_is_written_and_read_in_parts(tmp_path: Path) -> None:
    def peak_with(count: int) -> int:
        (tmp_path / "old").write_bytes(manifest_of({f"lamp-{n}": b"" for n in range(count)}))
        with (tmp_path / "old").open("rb") as old, (tmp_path / "new").open("wb") as new:
            tracemalloc.start()
            try:
                Manifest.read(old).write(new)
                return tracemalloc.get_traced_memory()[1]
            finally:
                stop_tracing()

    few, many = peak_with(100), peak_with(600)
    assert many - few < (tmp_path / "new").stat().st_size / 2


@not_on_windows("its paths are short")
def test_the_names_of_all_files_are_never_in_memory(tmp_path: Path) -> None:
    # Long names stand out by their size from all else that a run holds, such as buffers.
    folder, held, calls = Path(*["lamp" * 60] * 3), [0], itertools.count()
    sizes = range(len(str(folder)), len(str(folder)) + 100)

    def note(*_: object) -> None:
        if next(calls) % 8 == 0:
            traces = tracemalloc.take_snapshot().traces
            held[0] = max(held[0], sum(trace.size in sizes for trace in traces))

    def held_with(count: int) -> int:
        home, held[0] = tmp_path / str(count), 0
        (home / folder).mkdir(parents=True)
        for number in range(count):
            (home / folder / str(number)).touch()
        tracemalloc.start()
        try:
            backup(home, tmp_path / f"{count}.tar", progress=note)
            restore(tmp_path / f"{count}.tar", tmp_path / f"{count}.restored", note)
        finally:
            stop_tracing()
        return held[0]

    _, few, many = map(held_with, (1, 16, 80))
    assert many - few < 16
