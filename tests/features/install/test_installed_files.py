"""The list of an installed package's files, to which dpip adds the bytecode that it compiles."""

from __future__ import annotations

from pathlib import Path

import pytest

from dpip.features.install.bytecode.bytecode import InstalledFiles


def test_bytecode_that_is_listed_already_gets_no_second_row(tmp_path: Path) -> None:
    record = tmp_path / "lamp-1.0.dist-info" / "RECORD"
    record.parent.mkdir()
    record.write_text("a.py,sha256=x,1\nb.py,sha256=x,1\n__pycache__/a.cpython-311.pyc,,\n")
    files = InstalledFiles(record, tmp_path)
    for source in ("a.py", "b.py"):
        files.add_bytecode(source, ".cpython-311.pyc")
    files.save()
    rows = [row for row in record.read_text().splitlines() if ".pyc" in row]
    assert rows == ["__pycache__/a.cpython-311.pyc,,", "__pycache__/b.cpython-311.pyc,,"]


def test_two_commands_may_save_one_record(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (record := tmp_path / "lamp-1.dist-info/RECORD").parent.mkdir()
    record.write_text("lamp.py,,\n")

    def save_meanwhile(*_: Path) -> None:
        monkeypatch.undo()
        InstalledFiles(record, tmp_path).save()

    monkeypatch.setattr("shutil.copymode", save_meanwhile)
    InstalledFiles(record, tmp_path).save()
    assert [path.read_text() for path in record.parent.iterdir()] == ["lamp.py,,\n"]
