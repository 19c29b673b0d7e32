"""A mirror of an index with plain HTML pages, without serials, sizes, times or metadata files."""

from __future__ import annotations

from pathlib import Path

import pytest
from tests.features.mirror.syncing import sync
from tests.lib.fixture_index import FixtureIndex, Switches
from tests.lib.wheels import sdist, wheel

from dpip.archives.store import LocalArchives
from dpip.features.mirror import mirror
from dpip.simple.codecs import decode_json_page
from dpip.store.catalog.catalog import Catalog

pytestmark = pytest.mark.process

OLD, NEW = wheel("plain", "1.0", requires=["other"]), wheel("plain", "2.0")
SOURCE, OTHER = sdist("plain", "2.0"), wheel("other", "1.0")


def plain(*, hashes: bool, etag: bool) -> FixtureIndex:
    index = FixtureIndex(
        Switches(
            json=False, serial=None, sizes=False, upload_times=False, metadata=False,
            hashes=hashes, etag=etag, ranges=False,
        )
    )  # fmt: skip
    index.add("plain", OLD, SOURCE)
    index.add("other", OTHER)
    index.add("empty")
    return index


@pytest.mark.parametrize("hashes", [True, False], ids=["hashes", "no hashes"])
@pytest.mark.parametrize("etag", [True, False], ids=["etags", "no etags"])
def test_first_sync_is_complete_and_later_ones_are_incremental(
    tmp_path: Path, hashes: bool, etag: bool
) -> None:
    mirror.write(tmp_path, {})
    with plain(hashes=hashes, etag=etag) as index:
        done, covered = sync(tmp_path, index)
        assert (done.files, done.problems) == (3, [])
        assert covered.complete, covered
        files = index.count("/packages/")
        done, covered = sync(tmp_path, index)
        assert covered.complete
        assert (done.files, index.count("/packages/")) == (0, files)
        index.projects["plain"] = [NEW, SOURCE]
        del index.projects["other"]
        done, covered = sync(tmp_path, index)
        assert (done.files, covered.complete) == (1, True)
        assert covered.gone == {"deleted": 2}
    catalog, archives = Catalog(tmp_path / "cache.db"), LocalArchives(tmp_path / "archives")
    assert {file.filename for file in catalog.files("plain")} == {NEW.filename, SOURCE.filename}
    for archive in (OLD, NEW, SOURCE, OTHER):
        found = archives.find(archive.sha256, archive.filename)
        assert found is not None
        assert found.read() == archive.content
    page = catalog.page("plain")
    assert page is not None
    told = {file.filename: file for file in decode_json_page(page.json).files}
    for archive in (NEW, SOURCE):
        file = told[archive.filename]
        assert (file.size, file.sha256) == (len(archive.content), archive.sha256)
    assert [stone.filename for stone in catalog.tombstones("plain")] == [OLD.filename]
    assert catalog.page("other") is None
    catalog.close()


def test_rules_need_only_the_names_of_files(tmp_path: Path) -> None:
    mirror.write(tmp_path, {"latest": 1})
    with plain(hashes=True, etag=True) as index:
        index.add("plain", NEW)
        _, covered = sync(tmp_path, index)
        assert covered.complete
    catalog = Catalog(tmp_path / "cache.db")
    assert {file.filename for file in catalog.files("plain")} == {NEW.filename, SOURCE.filename}
    catalog.close()
    mirror.write(tmp_path, {"versions": {"plain": ">99"}})
    with plain(hashes=True, etag=True) as index:
        _, covered = sync(tmp_path, index)
    assert (covered.files, covered.gone) == (1, {"filtered": 2})
