from __future__ import annotations

import os
import shutil
import sys
import zipfile
from importlib.metadata import PathDistribution
from pathlib import Path, PureWindowsPath

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.lib.systems import needs_symlinks
from tests.lib.wheels import wheel, wheel_bytes

from dpip.installer import wheel_install
from dpip.installer.wheel_install import FLAT, BadWheel, destinations, entry_points


def install(tmp_path: Path, files: dict[str, bytes]) -> Path:
    (tmp_path / "a.whl").write_bytes(wheel("a", "1", files=files).content)
    (tmp_path / "env").mkdir(exist_ok=True)
    scripts = wheel_install.ScriptWriter(sys.executable)
    wheel_install.install(str(tmp_path / "a.whl"), str(tmp_path / "env"), scripts)
    return tmp_path / "env"


@pytest.mark.parametrize(
    "name",
    [
        "../outside",
        "/outside",
        "a/../../../outside",
        "a-1.data/data/../outside",
        "a-1.data/elsewhere/outside",
        "..\\outside",
        "C:outside",
        "a-1.data/scripts/python",
        "a-1.data/data/bin/python3.11",
        "a-1.data/data/Scripts/PYTHON.EXE",
        "a-1.data/data/./pyvenv.cfg",
        "a-1.data/data/bin//python",
        "a-1.data/scripts",
        ".",
        "b-1.dist-info/METADATA",
    ],
)
def test_nothing_of_a_hostile_wheel_is_written(tmp_path: Path, name: str) -> None:
    with pytest.raises(BadWheel):
        install(tmp_path, {name: b""})
    assert {path.name for path in tmp_path.rglob("*")} == {"a.whl", "env"}


@pytest.mark.parametrize(
    "name", ["a/C:/x", "a-1.data/data/C:x", "a/x:stream", "a/.. /x", "a/x.", "a/NUL", "a/com1.txt"]
)
def test_names_that_mean_something_else_on_windows(name: str) -> None:
    assert destinations([name], FLAT, windows=False)
    with pytest.raises(BadWheel):
        destinations([name], FLAT, windows=True)


@given(
    st.lists(st.sampled_from(["a.data/data", "/", "\\", ".", "..", " ", "C:", "x"])).map("".join)
)
def test_no_accepted_name_leaves_the_target_on_windows(name: str) -> None:
    try:
        paths = destinations([name], FLAT, windows=True)
    except BadWheel:
        return
    for path in paths.values():
        parts = PureWindowsPath("D:/env").joinpath(*path.split("/")).parts
        assert parts[:2] == ("D:\\", "env")
        assert all(part.rstrip(". ") for part in parts)


@pytest.mark.parametrize(
    "line",
    [
        "../x = a:b",
        "x/y = a:b",
        ".. = a:b",
        "C:x = a:b",
        "python = a:b",
        "x = a",
        "x = a:b();c",
        "x",
    ],
)
def test_invalid_entry_points(line: str) -> None:
    with pytest.raises(BadWheel):
        entry_points(f"[console_scripts]\n{line}\n", windows=False)


@needs_symlinks
def test_a_link_is_replaced_not_followed(tmp_path: Path) -> None:
    (tmp_path / "interpreter").write_text("the system's")
    (tmp_path / "env" / "bin").mkdir(parents=True)
    (tmp_path / "env" / "bin" / "alias").symlink_to(tmp_path / "interpreter")
    install(tmp_path, {"a-1.data/scripts/alias": b"the wheel's"})
    assert (tmp_path / "interpreter").read_text() == "the system's"


def test_a_wheel_that_would_fill_the_disk(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    usage = shutil.disk_usage(tmp_path)._replace(free=50_000)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: usage)
    with pytest.raises(BadWheel, match="more than the disk has free"):
        install(tmp_path, {"a/zeros": bytes(100_000)})


def test_the_record_names_the_installed_files(tmp_path: Path) -> None:
    files = {
        "a-1.data/headers/a.h": b"",
        "a-1.data/platlib/b,c.py": b"",
        "a-1.dist-info/entry_points.txt": b"[console_scripts]\n  run = a:main\n",
    }
    target = install(tmp_path, files)
    info = PathDistribution(target / "site-packages" / "a-1.dist-info")
    recorded = {Path(str(file.locate())).resolve() for file in info.files or ()}
    assert recorded == {path for path in target.rglob("*") if path.is_file()}
    script = "bin/run.exe" if os.name == "nt" else "bin/run"
    assert {target / "include/a/a.h", target / script} < recorded


@pytest.mark.parametrize("compression", [zipfile.ZIP_DEFLATED, zipfile.ZIP_BZIP2, zipfile.ZIP_LZMA])
def test_a_damaged_member_is_a_fault_of_the_wheel(tmp_path: Path, compression: int) -> None:
    data = bytearray(wheel_bytes("a-1", b"", {"a.py": b"x = 1\n" * 999}, compression=compression))
    start = data.index(b"a.py") + len(b"a.py") + 10
    data[start : start + 20] = b"\xff" * 20
    (tmp_path / "a.whl").write_bytes(data)
    with pytest.raises(BadWheel), wheel_install.opened(str(tmp_path / "a.whl")) as files:
        list(files.pieces("a.py"))
