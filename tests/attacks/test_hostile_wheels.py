"""A wheel that would write outside its environment is neither installed, nor given to pip."""

from __future__ import annotations

import io
import struct
import zipfile
import zlib
from dataclasses import replace
from pathlib import Path

import pytest
from tests.features.install.sides import Sides, without_node
from tests.lib.fixture_index import FixtureIndex
from tests.lib.programs import require
from tests.lib.wheels import Archive, wheel

from dpip.features.install import commands
from dpip.features.install.choosing.wheels import UnsafeWheel, read_wheel
from dpip.features.install.pip_command.options import FallbackToPip
from dpip.installer.wheel_install import BadWheel
from dpip.simple.archive_metadata import DistributionInvalid, read_distribution

pytestmark = pytest.mark.promise(name="archives")

ENTRY_POINTS = "lamp-1.0.dist-info/entry_points.txt"


def script(name: str, before: str = "") -> dict[str, bytes]:
    return {ENTRY_POINTS: f"{before}[console_scripts]\n{name} = lamp:main\n".encode()}


HOSTILE = {
    "a file above": {"../outside.py": b""},
    "an absolute path": {"/tmp/outside.py": b""},
    "data above": {"lamp-1.0.data/data/../../../outside": b""},
    "a script above": script("../../outside"),
    "an absolute script": script("/tmp/outside"),
    "a script as Python": script("python3"),
    "a script whose last word is Python": script("x python"),
    "a script whose last word leads outside": script("a/b/c/d /../../../outside"),
    "a script in the place of a function": script("x = ! python"),
    "a script as the configuration": script("../pyvenv.cfg"),
    "a file as Python": {"lamp-1.0.data/scripts/lib/../python": b""},
    "data as Python": {"lamp-1.0.data/data/bin/python": b""},
    "a detour that only pip takes": {"lamp-1.0.data/../x/scripts/python": b""},
    "that detour with a backslash": {r"a\b.data/../x/scripts/python": b""},
    "behind an odd name": {"lamp/./odd.py": b"", "lamp-1.0.data/odd/x": b"", "../outside.py": b""},
    "behind a line that only pip can read": script("../../outside", before="no section\n"),
}
UNUSUAL = {
    "a detour": {"lamp/lib/../odd.py": b""},
    "a script in a folder": script("tools/lamp"),
    "a script beside the others": script("../lamp"),
}


def saved(folder: Path, archive: Archive) -> Path:
    (folder / archive.filename).write_bytes(archive.content)
    return folder / archive.filename


@pytest.mark.parametrize("files", HOSTILE.values(), ids=HOSTILE)
def test_installs_and_uploads_refuse_the_same_wheels(
    tmp_path: Path, files: dict[str, bytes]
) -> None:
    path = saved(tmp_path, wheel("lamp", "1.0", files=files))
    with pytest.raises(UnsafeWheel):
        read_wheel(path, to_install=True)
    with pytest.raises(DistributionInvalid):
        read_distribution(path, path.name)


@pytest.mark.parametrize("files", UNUSUAL.values(), ids=UNUSUAL)
def test_a_wheel_that_is_only_unusual_is_left_to_pip(
    tmp_path: Path, files: dict[str, bytes]
) -> None:
    with pytest.raises((FallbackToPip, BadWheel)):
        read_wheel(saved(tmp_path, wheel("lamp", "1.0", files=files)), to_install=True)


@pytest.mark.parametrize(
    ("name", "reason"), [(r"..\..\outside", "points outside"), ("python.pyw", "would replace")]
)
def test_an_upload_must_be_safe_on_windows_too(tmp_path: Path, name: str, reason: str) -> None:
    path = saved(tmp_path, wheel("lamp", "1.0", files=script(name)))
    with pytest.raises(DistributionInvalid, match=reason):
        read_distribution(path, path.name)


def test_an_upload_needs_a_name_that_a_page_can_list(tmp_path: Path) -> None:
    path = saved(tmp_path, wheel("lamp", "1.0"))
    with pytest.raises(DistributionInvalid, match="invalid file name"):
        read_distribution(path, "lamp-1.0-py3-none-a<b>.whl")


@pytest.mark.process
@pytest.mark.parametrize("has_metadata_files", [True, False])
def test_a_hostile_wheel_ends_the_command_even_beside_one_for_pip(
    tmp_path: Path, has_metadata_files: bool
) -> None:
    sides = Sides(tmp_path, "pip")
    before = sides.files()
    with FixtureIndex() as index:
        index.switches.metadata = has_metadata_files
        index.add("lamp", wheel("lamp", "1.0", requires=["odd"], files=script("../../outside")))
        # The larger wheel is fetched first, so its error would be the one that counts.
        index.add("odd", wheel("odd", "1.0", files={"odd/./x.py": b""}, size=5000))
        with pytest.raises(UnsafeWheel, match=r"lamp-1\.0-py3-none-any\.whl .* points outside"):
            sides.by_dpip("install", "lamp", "--index-url", index.url)
    assert sides.files() == before


def test_an_entry_point_that_would_take_long_to_check_is_refused(tmp_path: Path) -> None:
    path = tmp_path / "lamp-1.0-py3-none-any.whl"
    path.write_bytes(wheel("lamp", "1.0").content)
    with zipfile.ZipFile(path, "a") as archive:
        archive.writestr("lamp-1.0.dist-info/entry_points.txt", "[gui_scripts]\n" + "a=" * 100)
    with pytest.raises(UnsafeWheel, match="too long to be checked"):
        read_wheel(path, to_install=True)


def test_padding_does_not_hide_a_script(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("dpip.installer.hostile_wheels.MAX_ENTRY_POINTS", 1000)
    path = tmp_path / "lamp-1.0-py3-none-any.whl"
    path.write_bytes(wheel("lamp", "1.0").content)
    with zipfile.ZipFile(path, "a") as archive:
        scripts = "\n" * 1000 + "[console_scripts]\n../../outside = lamp:main\n"
        archive.writestr("lamp-1.0.dist-info/entry_points.txt", scripts)
    with pytest.raises(UnsafeWheel, match="too large to be checked"):
        read_wheel(path, to_install=True)


def with_second_name(archive: Archive, name: str, second: str) -> Archive:
    """Add a member that has another name in its Unicode path, which only some programs read."""
    member = zipfile.ZipInfo(name)
    value = struct.pack("<BI", 1, zlib.crc32(name.encode())) + second.encode()
    member.extra = struct.pack("<HH", 0x7075, len(value)) + value
    with zipfile.ZipFile(content := io.BytesIO(archive.content), "a") as changed:
        changed.writestr(member, "import os")
    return replace(archive, content=content.getvalue())


def test_a_second_name_does_not_hide_a_file(tmp_path: Path) -> None:
    archive = with_second_name(wheel("lamp", "1.0"), "x.txt", "lamp-1.0.data/scripts/python")
    with pytest.raises(UnsafeWheel, match="would replace"):
        read_wheel(saved(tmp_path, archive), to_install=True)


def test_a_damaged_decoy_does_not_hide_a_script(tmp_path: Path) -> None:
    path = tmp_path / "lamp-1.0-py3-none-any.whl"
    with zipfile.ZipFile(path, "w") as archive:
        archive.writestr("decoy.dist-info/entry_points.txt", "intact")
        archive.writestr(ENTRY_POINTS, script("python")[ENTRY_POINTS])
    path.write_bytes(path.read_bytes().replace(b"intact", b"broken"))
    with pytest.raises(UnsafeWheel, match="cannot be checked"):
        read_wheel(path, to_install=True)


@pytest.mark.process
def test_a_wheel_at_a_path_hides_no_file_from_reviewers(tmp_path: Path) -> None:
    path = saved(tmp_path, with_second_name(wheel("lamp", "1.0"), "x.pth", "x.txt"))
    sides = Sides(tmp_path, "pip")
    assert sides.by_dpip("install", "--no-index", str(path)).fallback_to_pip
    assert not (sides.site / "x.pth").exists()


@pytest.mark.process
def test_large_scripts_are_left_to_pip_unless_the_wheel_is_hostile(tmp_path: Path) -> None:
    """dpip would have them all in memory."""
    large = {f"lamp-1.0.data/scripts/s{n}": b"#!python\n" + b"#" * 2**20 for n in range(3)}
    sides, command = Sides(tmp_path, "pip"), ("install", "lamp", "--no-index", "-f", str(tmp_path))
    saved(tmp_path, wheel("lamp", "1.0", files=large))
    assert "the scripts of lamp-1.0" in sides.by_dpip(*command).fallback_to_pip
    saved(tmp_path, wheel("lamp", "1.0", files=large | script("python")))
    with pytest.raises(UnsafeWheel):
        sides.by_dpip(*command)


@pytest.mark.process
@pytest.mark.full_except("pip-install-metadata")
@pytest.mark.parametrize("oddity", ["metadata", "zip"])
@pytest.mark.parametrize("command", ["install", "download"])
@pytest.mark.parametrize("pip", ["pip", "old-pip"])
def test_a_wheel_that_forces_the_fallback_to_pip_is_still_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, pip: str, command: str, oddity: str
) -> None:
    """dpip gives up before it has looked at the files of the wheel, or has even fetched it."""
    monkeypatch.chdir(tmp_path)
    sides = Sides(tmp_path, pip)
    before = sides.files()
    files = {"lamp-1.0.data/scripts/python": b"#!/bin/sh"}
    with FixtureIndex() as index:
        if oddity == "zip":
            index.add("lamp", with_second_name(wheel("lamp", "1.0", files=files), "x.a", "x.b"))
        else:
            bulb = saved(tmp_path, wheel("bulb", "1.0")).as_uri()
            index.add("lamp", wheel("lamp", "1.0", files=files, requires=[f"bulb @ {bulb}"]))
        python = require(pip, f"{pip}/bin/python")
        start = [str(python), "-m", "pip", "--python", str(sides.python), command]
        with pytest.raises(UnsafeWheel, match="would replace the environment's Python"):
            commands.run([*start, "lamp", "-i", index.url], without_node(sides.environ))
    assert sides.files() == before
    assert not list(tmp_path.glob("lamp-*"))
