"""dpip's own way leaves the environment complete or as it was, and keeps its bytecode safely."""

from __future__ import annotations

import errno
import os
import shutil
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest
from tests.features.install.sides import Sides
from tests.simple.fixture_index import FixtureIndex, wheel

from dpip.features.install import fast_path, staging
from dpip.features.install.workers import Workers
from dpip.resolver.errors import CannotWrite

pytestmark = pytest.mark.process


@pytest.fixture
def index() -> Iterator[FixtureIndex]:
    with FixtureIndex() as fixture:
        fixture.add("lamp", wheel("lamp", "1.0", requires=["bulb"], files={"lamp/off.py": b"1/0"}))
        fixture.add("bulb", wheel("bulb", "1.0"))
        yield fixture


@pytest.fixture
def sides(tmp_path: Path, index: FixtureIndex) -> Sides:
    made = Sides(tmp_path, "pip")
    made.environ["PIP_INDEX_URL"] = index.url
    return made


def fail_at_last_move(monkeypatch: pytest.MonkeyPatch, error: BaseException | None) -> None:
    """Let the second .dist-info fail to arrive; without an error, because of Ctrl-C."""
    rename, arrived = Path.rename, []

    def failing(source: Path, target: Path) -> Path:
        if target.suffix == ".dist-info" and staging.FOLDER not in target.parts:
            arrived.append(target)
            if len(arrived) == 2:
                if error:
                    raise error
                signal.raise_signal(signal.SIGINT)
        return rename(source, target)

    monkeypatch.setattr(Path, "rename", failing)


def test_a_full_disk_changes_nothing(sides: Sides, monkeypatch: pytest.MonkeyPatch) -> None:
    before = sides.files()
    fail_at_last_move(monkeypatch, OSError(errno.ENOSPC, os.strerror(errno.ENOSPC)))
    with pytest.raises(CannotWrite, match="no space left"):
        sides.by_dpip("install", "lamp")
    assert sides.files() == before


def test_ctrl_c_changes_nothing(sides: Sides, monkeypatch: pytest.MonkeyPatch) -> None:
    before = sides.files()
    fail_at_last_move(monkeypatch, None)
    done = sides.by_dpip("install", "lamp")
    assert (done.code, done.files) == (130, before)


def test_ctrl_c_at_the_very_end_leaves_no_staging_folder(
    sides: Sides, monkeypatch: pytest.MonkeyPatch
) -> None:
    complete, remove = sides.by_dpip("install", "lamp").files, shutil.rmtree
    sides.reset()

    def interrupted(folder: Path, **options: Any) -> None:
        if folder.name == staging.FOLDER and folder.exists():
            signal.raise_signal(signal.SIGINT)
        remove(folder, **options)

    monkeypatch.setattr(shutil, "rmtree", interrupted)
    done = sides.by_dpip("install", "lamp")
    assert (done.code, done.files) == (130, complete)


def test_a_download_that_is_stopped_leaves_no_folder(
    sides: Sides, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(fast_path, "commit", lambda *_: signal.raise_signal(signal.SIGINT))
    assert sides.by_dpip("download", "lamp", "-d", "saved/wheels").code == 130
    assert not (sides.folder / "saved").exists()


def test_the_same_command_repairs_what_a_kill_has_left(sides: Sides) -> None:
    """A kill leaves the environment as it is at that moment, with lamp or bulb installed alone."""
    rename, moments = Path.rename, list[Path]()

    def copy_and_rename(source: Path, target: Path) -> Path:
        if staging.FOLDER not in target.parts:
            moments.append(sides.folder / f"before move {len(moments)}")
            shutil.copytree(sides.prefix, moments[-1], symlinks=True)
        return rename(source, target)

    with patch.object(Path, "rename", copy_and_rename):
        complete = sides.by_dpip("install", "lamp").files
    assert len(moments) == 4
    # The order of the two .dist-info folders is the file system's, so the other one is added.
    (arrived,) = moments[-1].glob("lib/*/site-packages/*.dist-info")
    moments.append(shutil.copytree(sides.prefix, sides.folder / "other order", symlinks=True))
    shutil.rmtree(moments[-1] / arrived.relative_to(moments[-2]))

    for moment in moments:
        shutil.rmtree(sides.prefix)
        moment.rename(sides.prefix)
        again = sides.by_dpip("install", "lamp")
        assert (again.fallback_to_pip, again.files) == ("", complete), moment.name


@pytest.mark.parametrize(
    ("files", "reason"),
    [
        ({"../outside.py": b""}, "points outside"),
        ({"odd/./x.py": b""}, "it has a file"),
        ({"odd-1.0.data/purelib/odd/__init__.py": b""}, "the same place"),
        ({"odd-1.0.dist-info/entry_points.txt": b"[console_scripts]\npip = odd:main"}, "script"),
        ({"bulb/__init__.py": b"not that of bulb"}, "would replace"),
        ({"odd-1.0.data/scripts/activate": b""}, "would replace"),
    ],
)
def test_an_odd_wheel_falls_back_to_pip(
    sides: Sides, index: FixtureIndex, files: dict[str, bytes], reason: str
) -> None:
    index.add("odd", wheel("odd", "1.0", files=files))
    assert reason in sides.compare("install", "lamp", "odd").fallback_to_pip


def test_a_wrong_file_changes_nothing(sides: Sides, index: FixtureIndex) -> None:
    index.switches.wrong_bytes = True
    assert "sha256 is" in sides.compare("install", "lamp").fallback_to_pip


def test_bytecode_is_compiled_once_and_again_if_it_is_damaged(sides: Sides) -> None:
    def compilations() -> int:
        sides.reset()
        with patch.object(Workers, "submit", autospec=True, side_effect=Workers.submit) as submit:
            assert sides.by_dpip("install", "lamp").files == expected
        return sum(call.args[1] == "compile_sources" for call in submit.call_args_list)

    expected = sides.by_dpip("install", "lamp").files
    assert compilations() == 0
    entry = min((sides.folder / "home" / "bytecode").iterdir())
    data = bytearray(entry.read_bytes())
    data[len(data) // 2] ^= 1
    entry.write_bytes(data)
    assert (compilations(), compilations()) == (1, 0)


def test_stored_bytecode_names_the_new_environment(sides: Sides) -> None:
    sides.by_dpip("install", "lamp")
    other = Sides(sides.folder, "pip", "other")
    other.environ = sides.environ
    other.by_dpip("install", "lamp")
    done = subprocess.run(
        [other.python, "-vc", "import lamp.off"], capture_output=True, text=True, check=False
    )
    (source,) = other.prefix.glob("lib/*/site-packages/lamp/off.py")
    assert f"matches {source}" in done.stderr
    assert f'File "{source}", line 1' in done.stderr
