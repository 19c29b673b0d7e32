"""`dpip store pin`, `dpip store gc` and `dpip store verify` on a home's store."""

from __future__ import annotations

import json
import os
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from tests.archives import made
from tests.ipfs.conformance.archive_store import put
from tests.ipfs.disk.conftest import path_of

from dpip.__main__ import main
from dpip.cli.output import Progress
from dpip.ipc.admin import STORE_USE
from dpip.ipfs.disk.archives import Archive
from dpip.simple.model import File, Project
from dpip.store.archives.content_store import opened
from dpip.store.catalog.catalog import Catalog
from dpip.store.catalog.records import ArchiveRecord, PageRecord
from dpip.store.catalog.tombstones import Reason

NAME = "demo-1.0-py3-none-any.whl"


def home() -> Path:
    return Path(os.environ["DPIP_HOME"])


@pytest.fixture
def archive(tmp_path: Path) -> Archive:
    with opened(home()) as archives:
        return archives.add(put(archives.files, made.wheel(), NAME).sha256)


def answer(capsys: pytest.CaptureFixture[str], *argv: str, code: int = 0) -> Any:
    capsys.readouterr()
    assert main([*argv, "--json"]) == code
    return json.loads(capsys.readouterr().out)


def test_pins_by_name_hash_and_cid(archive: Archive, capsys: pytest.CaptureFixture[str]) -> None:
    for arg in (NAME, archive.sha256, str(archive.root), f"/ipfs/{archive.root}"):
        assert answer(capsys, "store", "pin", arg, "--name", "kept") == {
            "pinned": [str(archive.root)]
        }
    assert answer(capsys, "store", "pins") == [
        {"cid": str(archive.root), "name": "archive", "filename": NAME},
        {"cid": str(archive.root), "name": "kept", "filename": NAME},
    ]
    assert main(["store", "pins"]) == 0
    assert capsys.readouterr().out.endswith(f"{archive.root}  kept  {NAME}\n")
    assert main(["store", "unpin", NAME]) == 1
    assert "pinned as kept; add --name" in capsys.readouterr().err
    answer(capsys, "store", "unpin", NAME, "--name", "kept")
    assert answer(capsys, "store", "unpin", NAME, "--name", "kept", code=1) == {"unpinned": []}
    assert main(["store", "pin", NAME, "--name", "kept for audit"]) == 2
    assert main(["store", "pin", NAME, "--name", "two\nlines"]) == 2
    answer(capsys, "store", "unpin", NAME, "--all-names", code=1)
    assert main(["store", "unpin", NAME, "--name", "archive"]) == 2
    assert answer(capsys, "store", "gc", "--grace", "0")["archives"] == 0


def test_gc_keeps_the_cache_unless_told(
    archive: Archive, capsys: pytest.CaptureFixture[str]
) -> None:
    now = ("--grace", "0")
    assert answer(capsys, "store", "gc", *now)["archives"] == 0
    planned = answer(capsys, "store", "gc", "--cache", "--dry-run", *now)
    assert (planned["archives"], planned["dry_run"]) == (1, True)
    done = answer(capsys, "store", "gc", "--cache", *now)
    assert (done["archives"], done["blocks"]) == (1, planned["blocks"])
    with opened(home()) as archives:
        assert list(archives.listing()) == []


def test_gc_takes_the_default_limit_only_from_a_running_node(
    archive: Archive, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def over_limit() -> Any:
        return answer(capsys, "store", "gc", "--dry-run", "--grace", "0")["over_limit"]

    monkeypatch.setattr("dpip.node.maintenance.default_limit.default_limit", lambda **_: 1)
    assert over_limit() == [], "the node may have run with --offline"
    store = {"limit": 0}
    node = SimpleNamespace(get={STORE_USE: store}.get)
    monkeypatch.setattr("dpip.client.node.queries.admin", lambda _: node)
    assert over_limit() == []
    store["limit"] = 1
    assert over_limit() == [NAME]


def test_long_work_says_how_much_is_left(
    archive: Archive, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    shown: dict[str, list[tuple[int, int, str]]] = {}

    def show(progress: Progress, total: int, done: int, name: str = "") -> None:
        assert done <= total or not total
        shown.setdefault(progress._label, []).append((total, done, name))

    monkeypatch.setattr(Progress, "show", show)
    with closing(Catalog(home() / "cache.db")) as catalog:
        catalog.put_page(*listed(archive, "demo")).result()
        record = ArchiveRecord(archive.sha256, NAME, archive.size, None, "x", 1.0)
        catalog.put_archive(record).result()
    (folder := tmp_path / "folder").mkdir()
    for name, size in (("a", 3), ("b", 4)):
        (folder / name).write_bytes(bytes(size))
    backup = str(tmp_path / "backup.tar")
    for argv in (
        ("ipfs", "add", str(folder / "a"), str(folder / "b")),
        ("store", "verify"),
        ("store", "gc", "--grace", "0"),
        ("ipfs", "key", "gen", "main"),
        ("index", "publish", "--key", "main"),
        ("node", "backup", backup),
        ("node", "restore", backup, "--home", str(tmp_path / "restored")),
    ):
        assert main(list(argv)) == 0, argv
    assert shown["adding"] == [(7, 3, "a"), (7, 7, "b")]
    assert shown["verifying"] == [(1, 1, NAME)]
    assert shown["verifying blocks"][-1][0] == shown["verifying blocks"][-1][1] > 0
    assert {name for _, _, name in shown["collecting garbage"]} == {"pins", NAME, "blocks"}
    assert shown["publishing"] == [(1, 0, "demo")]
    assert NAME in {name for _, _, name in shown["backing up"]}
    for label in ("backing up", "restoring"):
        total, done, _ = shown[label][-1]
        assert archive.size < total * 0.8 < done


def test_gc_enforces_the_size_limit_after_a_dry_run(
    archive: Archive, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    now = ("--grace", "0")
    monkeypatch.setenv("DPIP_STORE_SIZE", "1000000000")
    assert answer(capsys, "store", "gc", *now)["over_limit"] == []
    monkeypatch.setenv("DPIP_STORE_SIZE", "1B")
    assert answer(capsys, "store", "gc")["over_limit"] == [], "it was used just now"
    planned = answer(capsys, "store", "gc", "--dry-run", *now)
    assert planned["over_limit"] == [NAME]
    assert main(["store", "gc", "--dry-run", *now]) == 0
    assert (
        f"Would remove {NAME}: over the limit\nWould remove 1 file over" in capsys.readouterr().out
    )
    done = answer(capsys, "store", "gc", *now)
    assert (done["over_limit"], done["freed"], done["size"]) == ([NAME], planned["size"], 0)
    with opened(home()) as archives:
        assert list(archives.listing()) == []
    assert answer(capsys, "store", "verify")["findings"] == []


def listed(archive: Archive, project: str) -> tuple[PageRecord, Project]:
    file = File(NAME, "https://index.invalid/file", {"sha256": archive.sha256})
    return PageRecord(project, 1.0), Project(project, (file,))


@pytest.mark.parametrize(
    ("reason", "argv", "goes"),
    [
        (Reason.FILTERED, (), True),
        (Reason.DELETED, (), False),
        (Reason.DELETED, ("--deleted",), True),
        (Reason.REPLACED, ("--deleted",), True),
        (Reason.QUARANTINED, ("--deleted",), False),
    ],
)
def test_gc_deletes_what_a_mirror_excludes(
    archive: Archive,
    capsys: pytest.CaptureFixture[str],
    reason: Reason,
    argv: tuple[str, ...],
    goes: bool,
) -> None:
    now = ("--grace", "0")
    with closing(Catalog(home() / "cache.db")) as catalog:
        catalog.put_page(*listed(archive, "demo")).result()
        catalog.put_archive(
            ArchiveRecord(archive.sha256, NAME, archive.size, None, "x", 1.0)
        ).result()
        assert answer(capsys, "store", "gc", "--deleted", *now)["archives"] == 0, "it is listed"
        catalog.put_absence(PageRecord("demo", 2.0, absent=True), reason=reason).result()
        catalog.put_page(*listed(archive, "other")).result()
        assert answer(capsys, "store", "gc", "--deleted", *now)["archives"] == 0, (
            "another page lists it"
        )
        catalog.put_absence(PageRecord("other", 3.0, absent=True), reason=reason).result()
        assert answer(capsys, "store", "gc", *argv)["archives"] == 0, "it was used just now"
        assert answer(capsys, "store", "gc", "--dry-run", *argv, *now)["archives"] == int(goes)
        assert answer(capsys, "store", "gc", *argv, *now)["archives"] == int(goes)
        assert (catalog.archive(archive.sha256) is None) is goes
    with opened(home()) as archives:
        assert (archives.find(archive.sha256) is None) is goes
    assert answer(capsys, "store", "verify")["findings"] == []


def test_gc_keeps_pinned_files_that_a_mirror_excludes(
    archive: Archive, capsys: pytest.CaptureFixture[str]
) -> None:
    with closing(Catalog(home() / "cache.db")) as catalog:
        catalog.put_page(*listed(archive, "demo")).result()
        absent = PageRecord("demo", 2.0, absent=True)
        catalog.put_absence(absent, reason=Reason.FILTERED).result()
    answer(capsys, "store", "pin", NAME)
    assert answer(capsys, "store", "gc", "--grace", "0")["archives"] == 0
    answer(capsys, "store", "unpin", NAME)
    assert answer(capsys, "store", "gc", "--grace", "0")["archives"] == 1


def test_gc_of_the_cache_keeps_pinned_files(
    archive: Archive, capsys: pytest.CaptureFixture[str]
) -> None:
    answer(capsys, "store", "pin", NAME)
    assert answer(capsys, "store", "gc", "--cache", "--grace", "0")["archives"] == 0
    with opened(home()) as archives:
        assert archives.open(archive.sha256).read() == made.wheel()


def test_verify_is_clean_then_finds_then_repairs(
    archive: Archive, capsys: pytest.CaptureFixture[str]
) -> None:
    assert answer(capsys, "store", "verify")["findings"] == []
    with opened(home()) as archives:
        path_of(archives, archive).write_bytes(b"rotten")
    assert answer(capsys, "store", "verify", code=1)["findings"][0]["kind"] == "damaged-archive"
    assert answer(capsys, "store", "verify", "--repair")["findings"][0]["repaired"]
    assert answer(capsys, "store", "verify")["findings"] == []


def test_a_damaged_index_is_reported_and_rebuilt(
    archive: Archive, capsys: pytest.CaptureFixture[str]
) -> None:
    (home() / "blocks" / "index.sqlite").write_bytes(b"SQLite format 3\0" + b"garbage" * 999)
    assert main(["store", "pins"]) == 1
    assert "dpip store verify --repair" in capsys.readouterr().err
    assert answer(capsys, "store", "verify", "--repair")["findings"][0]["kind"] == "damaged-index"
    assert len(answer(capsys, "store", "pins")) == 1


def test_unknown_files_are_a_usage_error(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["store", "pin", "no-such-thing"]) == 2
    assert main(["store", "pin"]) == 2
    assert "neither a CID nor a stored file" in capsys.readouterr().err


def test_output_without_json(archive: Archive, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["store", "verify"]) == 0
    assert main(["store", "gc", "--dry-run"]) == 0
    assert ": no errors\nNothing to remove; the store has " in capsys.readouterr().out
