from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from dpip.features.published import publish
from dpip.features.published.publish import ProjectChange, Publisher
from dpip.features.published.tree import PublishedFile, put_file
from dpip.ipfs import ipns
from dpip.ipfs.blockstore import Block, MemoryBlockstore
from dpip.ipfs.cid import CID
from dpip.ipfs.ipns.keys import PrivateKey
from dpip.ipfs.unixfs import dag, files
from dpip.ipfs.unixfs.dag import resolve
from dpip.ipfs.unixfs.traverse import walk
from dpip.simple.model import File, Project

LIFETIME = ipns.DEFAULT_LIFETIME
NOW = 1_800_000_000 * ipns.SECOND
FIRST = NOW // 10**6


class Counting(MemoryBlockstore):
    """Counts the size and number of new blocks."""

    written = 0
    blocks = 0

    def put(self, blocks: object) -> None:
        for block in blocks:  # type: ignore[attr-defined]
            self.blocks += not self.has(block.cid)
            self.written += len(block.data)
            super().put([block])


@pytest.fixture
def store() -> Counting:
    return Counting()


@pytest.fixture
def publisher(tmp_path: Path, store: Counting) -> Iterator[Publisher]:
    opened = Publisher(tmp_path / "state", store, PrivateKey.from_seed(bytes(32)))
    yield opened
    opened.close()


def change(store: MemoryBlockstore, name: str, version: str = "1") -> ProjectChange:
    filename = f"{name.replace('-', '_')}-{version}-py3-none-any.whl"
    link = put_file(store, f"{name} {version}".encode())
    page = Project(name, (File(filename, f"https://elsewhere/{filename}"),), (version,))
    return ProjectChange(name, version, page, {filename: PublishedFile(link.cid, link.tsize)})


def read(store: MemoryBlockstore, root: CID, path: str) -> bytes:
    found = resolve(store, root, path.split("/"))
    return b"".join(files.read(store, found.cid))


def test_published_index_is_readable_from_its_head(store: Counting, publisher: Publisher) -> None:
    assert publisher.head() is None
    head = publisher.publish([change(store, "flask"), change(store, "click")], NOW)
    assert head.record.value == f"/ipfs/{head.root}"
    assert ipns.verify(head.record.raw, PrivateKey.from_seed(bytes(32)).name, NOW).sequence == FIRST
    assert read(store, head.root, "flask/flask-1-py3-none-any.whl") == b"flask 1"
    assert b"click-1-py3-none-any.whl" in read(store, head.root, "click/index.html")
    listing = read(store, head.root, "index.html")
    assert listing.index(b"click/") < listing.index(b"flask/")
    assert publisher.head() == head
    assert all(map(publisher.published_state, ("click", "flask")))


def test_update_and_remove_a_project(store: Counting, publisher: Publisher) -> None:
    publisher.publish([change(store, "flask"), change(store, "click")], NOW)
    head = publisher.publish([change(store, "flask", "2")], NOW)
    assert publisher.published_state("flask") == "2"
    assert b"flask-2-" in read(store, head.root, "flask/index.html")
    assert head.record.sequence == FIRST + 1
    head = publisher.publish(
        [ProjectChange("flask", "", None, {}), ProjectChange("never", "", None, {})], NOW
    )
    assert b"flask" not in read(store, head.root, "index.html")
    assert publisher.published_state("click")
    assert not publisher.published_state("flask")
    assert not publisher.published_state("never")


def test_root_does_not_depend_on_the_order(tmp_path: Path, store: Counting) -> None:
    names = [f"{letter}{n}" for n in range(40) for letter in "abc"]
    roots = set()
    for number, order in enumerate((names, list(reversed(names)))):
        publisher = Publisher(tmp_path / str(number), store, PrivateKey.generate())
        for name in order[:60]:
            publisher.publish([change(store, name)], NOW)
        roots.add(publisher.publish([change(store, name) for name in order[60:]], NOW).root)
        publisher.close()
    assert len(roots) == 1


@pytest.mark.full
def test_cost_of_a_change(store: Counting, publisher: Publisher) -> None:
    names = [f"{a}{b}-{n}" for a in "abcdefgh" for b in "abcdefgh" for n in range(100)]
    publisher.publish([change(store, name) for name in names], NOW)
    everything = store.written
    store.written = 0
    publisher.publish([change(store, "aa-7", "2")], NOW)
    updated, store.written = store.written, 0
    head = publisher.publish([change(store, "aa-new")], NOW)
    assert updated < everything / 100
    assert store.written < everything / 100
    assert sum(1 for _ in walk(store, head.root)) > len(names)


@pytest.mark.parametrize("projects", [300, 3000])
def test_change_only_writes_the_blocks_on_its_path(
    store: Counting, publisher: Publisher, projects: int
) -> None:
    names = [f"python-thing-{number}" for number in range(projects)]
    publisher.publish([change(store, name) for name in names], NOW)
    depth = 1 if projects == 300 else 3

    def blocks(*changes: ProjectChange) -> int:
        before = store.blocks
        publisher.publish(changes, NOW)
        return store.blocks - before

    # Two pages and the directory of the project, and the path to it from the root.
    newer = change(store, names[7], "2")
    assert 3 + 1 <= blocks(newer) <= 3 + depth
    assert blocks(newer) == 0, "unchanged projects are not published again"
    # Plus one or two leaves of the root page, with their parent node.
    added = change(store, "python-thing-new")
    assert 3 + 1 + 2 <= blocks(added) <= 3 + depth + 3
    assert blocks(ProjectChange("python-thing-new", "", None, {})) <= depth + 3


def test_failed_publication_keeps_the_last_head(
    store: Counting, publisher: Publisher, monkeypatch: pytest.MonkeyPatch
) -> None:
    head = publisher.publish([change(store, "flask")], NOW)

    def full(blocks: list[Block]) -> None:
        raise OSError(28, "No space left on device")

    bad = change(store, "click")
    with monkeypatch.context() as patched:
        patched.setattr(store, "put", full)
        with pytest.raises(OSError, match="space"):
            publisher.publish([bad], NOW)
    assert publisher.head() == head
    assert publisher.published_state("click") is None
    assert publisher.publish([bad], NOW).record.sequence == FIRST + 1


def test_killed_publication_is_resumed(
    tmp_path: Path, store: Counting, publisher: Publisher, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(publish, "STEP", 10)
    monkeypatch.setattr(publish, "LOADED", 16)
    names = [f"project-{number}" for number in range(45)]
    first = publisher.publish([change(store, name) for name in names[:20]], NOW)
    read_up_to: list[str] = []
    kept: list[CID] = []

    def changes(start: int) -> Iterator[ProjectChange]:
        for name in names[start:]:
            if start == 0 and name == "project-37":
                raise KeyboardInterrupt
            read_up_to.append(name)
            yield replace(change(store, name, "2"), cursor=str(len(read_up_to)))

    dying = Publisher(tmp_path / "state", store, PrivateKey.from_seed(bytes(32)), pin=kept.append)
    with pytest.raises(KeyboardInterrupt):
        dying.publish(changes(0), NOW)
    dying.close()
    assert len(kept) == 3
    assert publisher.head() == first
    assert publisher.cursor() == "30"
    renewed = publisher.renew(NOW + LIFETIME)
    assert renewed is not None
    assert renewed.root == first.root, "a renewal does not publish pending changes"
    entries = [entry for cid in kept for entry in dag.entries(store, dag.load(store, cid))]
    assert {entry.name for entry in entries} == {*names[:30]}
    head = publisher.publish(changes(30), NOW)
    assert read_up_to[-15:] == names[30:]
    fresh = Publisher(tmp_path / "fresh", store, PrivateKey.generate())
    assert fresh.publish([change(store, name, "2") for name in names], NOW).root == head.root
    fresh.close()


def test_heads_are_stored_and_renewed_before_expiry(
    tmp_path: Path, store: Counting, publisher: Publisher
) -> None:
    assert publisher.renew(NOW) is None
    first = publisher.publish([change(store, "flask")], NOW)
    assert publisher.renew(NOW + LIFETIME // 4) is None
    renewed = publisher.renew(NOW + 3 * LIFETIME // 4)
    assert renewed is not None
    assert renewed.root == first.root
    assert renewed.record.sequence == first.record.sequence
    again = Publisher(tmp_path / "state", store, PrivateKey.from_seed(bytes(32)))
    assert again.head() == renewed
    again.close()


def test_later_publication_on_a_new_machine_wins_over_renewals(tmp_path: Path) -> None:
    key, store = PrivateKey.from_seed(bytes(32)), Counting()
    old, new = (Publisher(tmp_path / name, store, key) for name in ("old", "new"))
    for version in "123":
        old.publish([change(store, "demo", version)], NOW)
    moved = new.publish([change(store, "demo", "4")], NOW + ipns.SECOND).record
    renewed = old.renew(NOW + LIFETIME)
    unchanged = old.publish([], NOW + 2 * LIFETIME, only_changed=True)
    assert renewed is not None
    assert unchanged.record.expires == NOW + 3 * LIFETIME
    assert ipns.best([renewed.record, unchanged.record, moved]) is moved
    old.close()
    new.close()


def test_lifetime_is_remembered_for_renewals(tmp_path: Path) -> None:
    key, year = PrivateKey.from_seed(bytes(32)), 365 * 86400 * ipns.SECOND
    first = Publisher(tmp_path / "state", Counting(), key)
    first.lifetime = year
    assert first.publish([], NOW).record.expires == NOW + year
    first.close()
    again = Publisher(tmp_path / "state", Counting(), key)
    assert again.renew(NOW + year // 3) is None
    renewed = again.renew(NOW + 2 * year // 3)
    assert renewed is not None
    assert renewed.record.expires == NOW + 5 * year // 3
    again.close()


def test_two_homes_with_the_same_key(tmp_path: Path) -> None:
    key, stores = PrivateKey.from_seed(bytes(32)), (Counting(), Counting())
    homes = [Publisher(tmp_path / f"state{n}", store, key) for n, store in enumerate(stores)]
    known, roots = 2 * FIRST, set()
    for _ in range(2):
        for home, store in zip(homes, stores, strict=True):
            head = home.publish([change(store, "demo"), change(store, "other")], NOW, above=known)
            assert head.record.sequence == known + 1
            known = head.record.sequence
            roots.add(head.root)
    assert len(roots) == 1
    for home in homes:
        home.close()
