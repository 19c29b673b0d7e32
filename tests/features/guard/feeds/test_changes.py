"""A feed like that of osv.dev is updated from its list of changes."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
from tests.features.guard.records import record
from tests.lib.fixture_index import FixtureIndex
from tests.lib.wheels import Archive, zip_bytes

from dpip.base.http.transport import Transport
from dpip.features.guard.feeds import changes, feeds
from dpip.features.guard.feeds.advisories import Advisories

ANCIENT = record("MAL-2020-1", "desk", "1.0") | {"modified": "2020-01-01T00:00:00Z"}
FIRST = record("MAL-2026-1", "lamp", "1.0")
LATER = "2026-05-12T09:00:00.305960502Z"
SECOND = record("MAL-2026-2", "bulb", "1.0") | {"modified": LATER}


def export(index: FixtureIndex, *records: dict[str, Any], **replaced: bytes) -> None:
    """Serve records, the newest first, as osv.dev does."""
    members = {f"{each['id']}.json": json.dumps(each).encode() for each in records}
    lines = "".join(f"{each['modified']},{each['id']}\n" for each in records)
    files = members | {"all.zip": zip_bytes(members), "modified_id.csv": lines.encode()} | replaced
    index.projects["osv"] = [Archive(name, content) for name, content in files.items()]


def malware(home: Path, index: FixtureIndex) -> set[str]:
    feed = f"{index.origin}/PyPI/all.zip"
    index.requests.clear()
    feeds.update(home, feed, Transport())
    return set(Advisories(home, [feed]).malicious())


def test_only_what_has_changed_is_downloaded(tmp_path: Path, index: FixtureIndex) -> None:
    export(index, FIRST, ANCIENT)
    assert malware(tmp_path, index) == {"desk", "lamp"}
    export(index, SECOND, FIRST | {"modified": LATER, "withdrawn": LATER}, ANCIENT)
    assert malware(tmp_path, index) == {"desk", "bulb"}
    assert (index.count("/PyPI/all.zip"), index.count("/PyPI/MAL-")) == (0, 2)
    assert malware(tmp_path, index) == {"desk", "bulb"}
    assert [each.path for each in index.requests] == ["/PyPI/modified_id.csv"]


@pytest.mark.parametrize(
    "replaced",
    [
        {"modified_id.csv": b""},
        {"modified_id.csv": b"<html>Log in</html>"},
        {"modified_id.csv": b"2020-01-01T00:00:00Z,MAL-2020-1\n"},
        {"modified_id.csv": f"{LATER},../MAL-2026-2\n".encode()},
        {"modified_id.csv": f"{LATER},MAL-2026-404\n".encode()},
        {"MAL-2026-2.json": b"{"},
        {"MAL-2026-2.json": json.dumps(FIRST).encode()},
        {"MAL-2026-2.json": json.dumps(SECOND | {"modified": FIRST["modified"]}).encode()},
    ],
)
def test_a_doubtful_list_gives_way_to_the_whole_feed(
    tmp_path: Path, index: FixtureIndex, replaced: dict[str, bytes]
) -> None:
    export(index, FIRST, ANCIENT)
    malware(tmp_path, index)
    export(index, SECOND, FIRST, ANCIENT, **replaced)
    assert malware(tmp_path, index) == {"desk", "lamp", "bulb"}
    assert index.count("/PyPI/all.zip") == 1


@pytest.mark.parametrize(("limit", "value"), [("WHOLE_EVERY", 0), ("MAX_CHANGES", 1), ("HEAD", 50)])
def test_so_it_does_after_a_day_or_many_changes(
    tmp_path: Path, index: FixtureIndex, monkeypatch: pytest.MonkeyPatch, limit: str, value: int
) -> None:
    export(index, FIRST, ANCIENT)
    malware(tmp_path, index)
    monkeypatch.setattr(changes, limit, value)
    export(index, SECOND, FIRST, ANCIENT)
    assert malware(tmp_path, index) == {"desk", "lamp", "bulb"}
    assert index.count("/PyPI/all.zip") == 1
