from __future__ import annotations

from dataclasses import replace

from dpip.simple.model import File, Project
from dpip.simple.server.legacy_json import UNKNOWN_TIME, legacy

SHA = "a" * 64


def file(filename: str, **more: object) -> File:
    return File(filename, "", {"sha256": SHA}, **more)  # type: ignore[arg-type]


def test_legacy_json_has_releases_by_version() -> None:
    files = (
        file("thing-1.0.tar.gz", size=7, upload_time="2026-01-02T03:04:05.678901Z", yanked=""),
        file("thing-2.0-py3-none-any.whl", size=8, requires_python=">=3.9"),
        file("thing-3.0rc1-py3-none-any.whl"),
    )
    project = Project("thing", files, versions=("0.1", "1.0", "2.0", "3.0rc1"))
    old = legacy(replace(project, last_serial=42), "https://host")
    assert old["last_serial"] == 42
    assert old["info"]["version"] == "2.0"
    assert list(old["releases"]) == ["0.1", "1.0", "2.0", "3.0rc1"]
    [first] = old["releases"]["1.0"]
    assert first["url"] == f"https://host/packages/{SHA}/thing-1.0.tar.gz"
    assert (first["upload_time"], first["packagetype"]) == ("2026-01-02T03:04:05", "sdist")
    assert first["yanked"]
    [wheel] = old["urls"]
    assert wheel["upload_time_iso_8601"] == UNKNOWN_TIME
    assert wheel["digests"] == {"sha256": SHA}


def test_files_without_hash_are_omitted() -> None:
    assert legacy(Project("p", (File("p-1.tar.gz", ""),)), "")["releases"] == {}


def test_a_release_has_its_files_however_they_spell_its_version() -> None:
    files = (file("lamp-2019.3.1-py3-none-any.whl"), file("lamp-2019.03.01.tar.gz"))
    releases = legacy(Project("lamp", files, versions=("2019.3.1.0",)), "")["releases"]
    assert {version: len(rows) for version, rows in releases.items()} == {"2019.3.1.0": 2}


def test_a_yanked_release_is_current_only_if_there_is_no_other() -> None:
    old, yanked = file("lamp-1.0.tar.gz"), file("lamp-2.0.tar.gz", yanked="")
    for files, expected in (((old, yanked), ("1.0", False)), ((yanked,), ("2.0", True))):
        info = legacy(Project("lamp", files), "")["info"]
        assert (info["version"], info["yanked"]) == expected
