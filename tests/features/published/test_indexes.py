"""Publishing an index, with interruptions and garbage collection in between."""

from __future__ import annotations

import sqlite3
import subprocess
import sys
from concurrent.futures import Future
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from filelock import FileLock
from tests.lib.timeouts import patient
from tests.lib.wheels import Archive, wheel

from dpip.archives.store import LocalArchives
from dpip.base.errors import AlreadyRunning, UsageError
from dpip.features.published import ipfs_content, own_index, publish
from dpip.features.published.indexes import Subscription
from dpip.features.published.own_index import Publication
from dpip.features.published.publish import ProjectChange, project_change
from dpip.home import Home
from dpip.ipfs import ipns
from dpip.ipfs.disk.garbage import collect
from dpip.ipfs.disk.leaves import ArchiveBlockstore
from dpip.ipfs.disk.pins import Pins
from dpip.ipfs.ipns.keys import PrivateKey
from dpip.ipfs.unixfs import dag
from dpip.ipfs.unixfs.traverse import walk
from dpip.settings import Settings
from dpip.simple.model import File, Project
from dpip.store.archives.content_store import opened
from dpip.store.catalog.catalog import Catalog
from dpip.store.catalog.records import ArchiveRecord, PageRecord

pytestmark = pytest.mark.process

NOW = 1_800_000_000 * ipns.SECOND
IMPATIENT = patient(publishing_lock=0)
KEY = PrivateKey.from_seed(bytes(32))
PROGRAM = """
import sys
from pathlib import Path
from typing import Any
from dpip.features.published import publish
from tests.features.published.test_indexes import published

publish.STEP = 20
step, calls = publish.Publisher._step, []

def stopping(self, *given):
    more = step(self, *given)
    calls.append(more)
    if len(calls) == 3:
        print("in the third step", flush=True)
        sys.stdin.read()
    return more

publish.Publisher._step = stopping
published(Path(sys.argv[1]))
"""


def fill(home: Path, count: int) -> None:
    """Store a wheel and a page for each of `count` projects."""
    catalog, archives = Catalog(home / "cache.db"), LocalArchives(home / "archives")
    done = [_project(catalog, archives, wheel(f"p{n}", "1.0")) for n in range(count)]
    for future in done:
        future.result()
    catalog.close()


def _project(catalog: Catalog, archives: LocalArchives, made: Archive) -> Future[None]:
    part = archives.scratch / f"{made.sha256}.part"
    part.write_bytes(made.content)
    archives.put(part, made.sha256, made.filename)
    name, size = made.filename.partition("-")[0], len(made.content)
    file = File(
        made.filename,
        f"https://download.pytorch.org/whl/{name}",
        {"sha256": made.sha256},
        size=size,
    )
    page = Project(name, (file,))
    catalog.put_page(PageRecord(name, 1.0), page)
    record = ArchiveRecord(made.sha256, made.filename, size, None, "upstream", 1.0)
    return catalog.put_archive(record)


def published(home: Path) -> Publication:
    """Publish the changes of a home."""
    return own_index.publish(Settings(home, timeouts=IMPATIENT), KEY, clock=lambda: NOW)


def state_path(home: Path) -> Path:
    return Home(home).published_index(KEY.name.encode("k"))


def pending(home: Path) -> int:
    """Return how many processed projects are missing in the published root."""
    try:
        with closing(sqlite3.connect(f"file:{state_path(home)}?mode=ro", uri=True)) as state:
            found: int = state.execute("SELECT count(*) FROM pending").fetchone()[0]
            return found
    except sqlite3.OperationalError:
        return 0


def names_of_pins(home: Path) -> set[str]:
    with opened(home) as archives:
        return {pin.name for pin in Pins(archives.store)} - {"archive"}


def collected(home: Path) -> None:
    """Collect garbage as if nothing had been written for an hour."""
    with opened(home) as archives:
        later = archives.store.clock() + 10
        archives.store.clock = lambda: later
        assert collect(archives, grace=0.0).missing == 0


def assert_whole(home: Path, done: Publication, projects: int) -> None:
    """Check that all blocks and projects of a published index exist."""
    with opened(home) as archives:
        blocks = list(walk(ArchiveBlockstore(archives), done.head.root))
        root = dag.load(archives.store, done.head.root)
        entries = {link.name for link in dag.entries(archives.store, root)}
    assert entries == {"index.html", *(f"p{number}" for number in range(projects))}
    assert len(blocks) > 4 * projects


def test_only_projects_of_the_default_source_are_published(tmp_path: Path) -> None:
    fill(tmp_path, 4)
    catalog = Catalog(tmp_path / "cache.db")
    for name, source in (
        ("p1", "private"),
        ("p2", "https://inner.invalid/simple/"),
        ("p3", "network"),
    ):
        record, project = catalog.page_record(name), catalog.project(name)
        assert record is not None
        assert project is not None
        catalog.put_page(record._replace(source=source), project).result()
    catalog.close()
    assert_whole(tmp_path, published(tmp_path), 1)


def test_subscription_accepts_any_encoding_of_the_name() -> None:
    name = KEY.name.encode("k")
    assert (
        str(Subscription.parse(f" {name}@http://a:1/+https://b ")) == f"{name}@http://a:1+https://b"
    )
    assert Subscription.parse(KEY.name.encode("b")).name == name


@pytest.mark.parametrize(
    "text", ["", "k51bogus", "k51", "http://index/", "bafybeigdyrzt", "@http://a", "Qm", "flask"]
)
def test_invalid_subscriptions_are_refused(text: str) -> None:
    with pytest.raises(UsageError, match="invalid index"):
        Subscription.parse(text)


def test_garbage_collection_keeps_an_unfinished_publication(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    fill(tmp_path, 25)
    monkeypatch.setattr(publish, "STEP", 10)
    monkeypatch.setattr(own_index, "CHANGES_AT_ONCE", 5)

    def dying(*given: Any, **options: Any) -> ProjectChange:
        if pending(tmp_path) == 20:
            raise KeyboardInterrupt
        return project_change(*given, **options)

    with monkeypatch.context() as patched:
        patched.setattr(own_index, "project_change", dying)
        with pytest.raises(KeyboardInterrupt):
            published(tmp_path)
    assert pending(tmp_path) == 20
    name = f"index {KEY.name.encode('k')}"
    assert names_of_pins(tmp_path) == {f"{name}, being published"}
    collected(tmp_path)
    done = published(tmp_path)
    assert done.projects == 5, "only what was not committed is read again"
    assert names_of_pins(tmp_path) == {name}
    collected(tmp_path)
    assert_whole(tmp_path, done, 25)
    assert published(tmp_path).head.root == done.head.root


def test_killed_publication_is_resumed(tmp_path: Path) -> None:
    fill(tmp_path, 70)
    command = [sys.executable, "-c", PROGRAM, str(tmp_path)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as running:
        assert running.stdout is not None
        assert running.stdout.readline() == b"in the third step\n"
        running.kill()
    assert pending(tmp_path) == 40
    done = published(tmp_path)
    assert pending(tmp_path) == 0
    assert done.head.record.sequence == NOW // 10**6
    assert_whole(tmp_path, done, 70)


def test_concurrent_publications_are_refused(tmp_path: Path) -> None:
    fill(tmp_path, 1)
    done = published(tmp_path)
    with FileLock(state_path(tmp_path).with_suffix(".lock")):
        with pytest.raises(AlreadyRunning):
            published(tmp_path)
        settings = Settings(tmp_path, timeouts=IMPATIENT)
        ipfs_content.keys(settings).put("index", KEY)
        with opened(tmp_path) as archives:
            assert own_index.renew(settings, archives.store, NOW + ipns.DEFAULT_LIFETIME - 1) == []
    assert published(tmp_path).head.record.sequence == done.head.record.sequence + 1
