"""How a recording follows the last one of the same command."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from dpip.features.prefetch.recordings import (
    RecordedFile,
    Recording,
    Trial,
    forget_recordings,
    load_recordings,
    save_recording,
)
from dpip.features.prefetch.running.observed import SeenPackage
from dpip.home import prepare
from dpip.resolver.stored import dependencies_in
from dpip.store.databases import Databases
from dpip.store.state.prefetched import ADDITION, keep_prefetched, prefetched_names

INDEX = "https://index.example/simple/"
LAMP_1, LAMP_2, DESK = "lamp-1.0.tar.gz", "lamp-2.0.tar.gz", "desk-1.0.tar.gz"
WHEEL_2 = "lamp-2.0-cp313-cp313-win32.whl"


def recording(identity: str, *filenames: str, trial: Trial | None = None) -> Recording:
    files = tuple(RecordedFile.named(name, "0" * 64, INDEX) for name in filenames)
    return Recording(identity, files, trial=trial)


@pytest.mark.parametrize(
    ("second", "expected"),
    [
        (recording("tox", LAMP_1), {LAMP_1, DESK}),
        (recording("tox", WHEEL_2), {LAMP_2, WHEEL_2, DESK}),
        (recording("nox", LAMP_1), {LAMP_1, LAMP_2, DESK}),
        (recording("tox", LAMP_1, trial=Trial("", "")), {LAMP_1}),
        (recording("tox", trial=Trial("", "", failure="no network")), {LAMP_2, DESK}),
    ],
)
def test_what_a_second_run_replaces(tmp_path: Path, second: Recording, expected: set[str]) -> None:
    prepare(home := tmp_path / "home")
    save_recording(home, tmp_path, recording("tox", LAMP_2, DESK))
    save_recording(home, tmp_path, second)
    [found] = load_recordings(home).values()
    assert {file.filename for each in found for file in each.files} == expected
    with Databases(home) as databases:
        assert prefetched_names(databases.state) == expected


def test_the_additions_of_an_earlier_version_count_until_they_are_dropped(tmp_path: Path) -> None:
    prepare(home := tmp_path / "home")
    key = ADDITION + json.dumps([str(tmp_path), "file", DESK, "0" * 64, INDEX, INDEX + DESK])
    with Databases(home) as databases:
        keep_prefetched(databases.state, key, tmp_path, [DESK], replace=True)
    [(folder, [found])] = load_recordings(home).items()
    assert found.files == recording("", DESK).files
    forget_recordings(home, folder)
    assert load_recordings(home) == {}


def test_a_failed_trial_inherits_nothing_from_an_earlier_state_of_the_project() -> None:
    earlier = recording("trial", DESK, trial=Trial("", "before"))
    assert not recording("trial", trial=Trial("", "now", failure="no network")).after(earlier).files


def test_no_secret_in_a_dependency_is_recorded() -> None:
    metadata = b"Metadata-Version: 2.1\nName: lamp\nVersion: 1\nRequires-Dist: rug\n"
    metadata += b"Requires-Dist: desk @ https://me:secret@files.example/desk.zip?key=secret\n"
    seen = SeenPackage(dependencies_in(metadata, LAMP_1))
    assert set(seen.as_tried().requires) == {"rug", "desk @ https://files.example/desk.zip"}
