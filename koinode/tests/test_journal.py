from __future__ import annotations

import sqlite3
from contextlib import closing
from dataclasses import replace
from typing import TYPE_CHECKING, Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from koinode import RID, Bundle, Cache, EventType, KoiNetNode, RIDType
from koinode.journal import NO_CURSOR, ROWS, Cursors, Journal, JournalRid
from koinode.network.caller import Caller
from koinode.protocol.api_models import FetchBundles, ManifestsPayload
from koinode.protocol.consts import FETCH_BUNDLES_PATH
from koinode.store import Store
from koinode.testing import Ring

if TYPE_CHECKING:
    from pathlib import Path


NOTE = RIDType.from_string("orn:test.note")
OTHER = RIDType.from_string("orn:test.other")
NODE = KoiNetNode("somebody", "0" * 64)


def note(name: object, text: str = "") -> Bundle:
    return Bundle.generate(RID.from_string(f"orn:test.note:{name}"), {"text": text})


def read_all(journal: Journal, cursor: str) -> tuple[set[str], set[str], str]:
    """Return what is changed and forgotten since a cursor, and the next cursor."""
    changed, gone, more = set[str](), set[str](), True
    while more:
        page = journal.page(cursor)
        assert page.known
        changed |= {str(manifest.rid) for manifest in page.changed}
        gone |= {str(one.rid) for one in page.forgotten}
        cursor, more = page.cursor, page.more
    return changed, gone, cursor


def start(journal: Journal) -> str:
    page = journal.page(NO_CURSOR)
    assert not page.known
    return page.cursor


def test_page_lists_each_rid_once_in_its_current_state() -> None:
    cache = Cache(store=Store(":memory:"))
    journal = Journal(cache.store)
    cursor = start(journal)
    for text in ("a", "b", "c"):
        cache.write(note(1, text))
    cache.write(note(2))
    cache.delete(note(2).rid)
    page = journal.page(cursor)
    assert [manifest.sha256_hash for manifest in page.changed] == [
        note(1, "c").manifest.sha256_hash
    ]
    assert [str(one.rid) for one in page.forgotten] == ["orn:test.note:2"]
    assert journal.page(page.cursor).changed == []


def test_many_changes_come_in_pages() -> None:
    cache = Cache(store=Store(":memory:"))
    journal = Journal(cache.store)
    cursor = start(journal)
    names = {str(cache.write(note(number)).rid) for number in range(ROWS * 2 + 7)}
    page = journal.page(cursor)
    assert page.more
    assert len(page.changed) == ROWS
    assert read_all(journal, cursor)[0] == names


def test_hidden_rids_are_skipped() -> None:
    cache = Cache(store=Store(":memory:"))
    journal = Journal(cache.store)
    cursor = start(journal)
    for number in (1, 2):
        cache.write(note(number))
    cache.delete(note(1).rid)
    page = journal.page(cursor, lambda rid: rid.endswith(":1"))
    assert [str(manifest.rid) for manifest in page.changed] == ["orn:test.note:2"]
    assert page.forgotten == []
    assert journal.page(page.cursor).changed == []


def test_cursor_is_invalid_after_a_restore_or_rollback(tmp_path: Path) -> None:
    cache = Cache(tmp_path)
    journal = Journal(cache.store)
    cursor = start(journal)
    cache.write(note(1))
    saved = sqlite3.connect(tmp_path / "saved")
    with closing(sqlite3.connect(tmp_path / "koi.sqlite3")) as live:
        live.backup(saved)
    saved.close()
    before = journal.page(cursor).cursor
    cache.write(note(2))
    lost = journal.page(cursor).cursor
    cache.store.close()
    again = Cache(store=Store(tmp_path / "saved"))
    restarted = Journal(again.store)
    again.write(note(3))
    again.write(note(4))
    assert not restarted.page(lost).known
    assert {str(m.rid) for m in restarted.page(before).changed} == {
        "orn:test.note:3",
        "orn:test.note:4",
    }


def test_invalidated_cursor_is_unknown() -> None:
    journal = Journal(Store(":memory:"))
    cursor = start(journal)
    assert journal.page(cursor).known
    journal.invalidate_cursors()
    assert not journal.page(cursor).known


def test_malformed_cursor_is_unknown() -> None:
    journal = Journal(Store(":memory:"))
    for text in ("", "-", "x", ":", f"{journal.era}:", f"{journal.era}:-1", f"{journal.era}:99",
                 f"{journal.era}:{'9' * 40}"):  # fmt: skip
        assert not journal.page(text).known


def test_each_type_has_a_cursor_of_its_own() -> None:
    cursors = Cursors(Store(":memory:"))
    assert cursors.get(NODE, NOTE) == NO_CURSOR
    cursors.put(NODE, [NOTE, OTHER], "a:1")
    cursors.put(NODE, [NOTE], "a:2")
    assert [cursors.get(NODE, kind) for kind in (NOTE, OTHER, KoiNetNode)] == ["a:2", "a:1", "-"]
    cursors.clear()
    assert not cursors.has_journal(NODE)


def test_pages_for_some_types_have_all_their_changes_and_no_others(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("koinode.journal.ROWS", 4)
    cache = Cache(store=Store(":memory:"))
    journal = Journal(cache.store)
    cursor, kept, deleted = start(journal), set[str](), set[str]()
    for number in range(30):
        kind = ("orn:test.note", "orn:test.notebook", "orn:test.other")[number % 3]
        rid = cache.write(Bundle.generate(RID.from_string(f"{kind}:{number}"), {})).rid
        if number % 4 == 0:
            cache.delete(rid)
        if type(rid) in {NOTE, OTHER}:
            (kept if number % 4 else deleted).add(str(rid))
    pages = [journal.page(JournalRid.since(cursor, [NOTE, OTHER]).reference)]
    while pages[-1].more:
        pages.append(journal.page(JournalRid.since(pages[-1].cursor, [NOTE, OTHER]).reference))
    assert [len(page.changed) + len(page.forgotten) for page in pages] == [4, 4, 4, 4, 4, 0]
    assert {str(one.rid) for page in pages for one in page.changed} == kept
    assert {str(one.rid) for page in pages for one in page.forgotten} == deleted


@pytest.mark.parametrize(
    ("tokens", "is_kept"),
    [
        (["a", "a"], True),
        (["a", ""], True),
        (["", "a"], False),
        (["a", "b"], False),
        (["a", "", "a"], False),
    ],
)
def test_a_new_token_deletes_the_cursors(tokens: list[str], is_kept: bool) -> None:
    store = Store(":memory:")
    for token in tokens:
        Cursors(store).put(NODE, [NOTE], "a:1")
        Cursors(store).note_token(token)
    assert Cursors(store).get(NODE, NOTE) == ("a:1" if is_kept else NO_CURSOR)


steps = st.lists(
    st.tuples(st.integers(0, 5), st.sampled_from(["put", "drop", "read", "restart"])), max_size=40
)


@settings(max_examples=60, deadline=None)
@given(steps=steps)
def test_journal_reader_matches_the_cache(steps: list[tuple[int, str]]) -> None:
    cache = Cache(store=Store(":memory:"))
    journal = Journal(cache.store)
    cursor, copy = start(journal), set[str]()
    for turn, (number, what) in enumerate([*steps, (0, "read")]):
        match what:
            case "put":
                cache.write(note(number, str(turn)))
            case "drop":
                cache.delete(note(number).rid)
            case "restart":
                journal = Journal(cache.store)
            case "read":
                changed, gone, cursor = read_all(journal, cursor)
                copy = (copy | changed) - gone
    assert copy == {str(rid) for rid in cache.list_rids()}


def missed(ring: Ring, *, known: int, changed: int, forgotten: int) -> None:
    """Let the first node learn what the second, which is away, does not hear of."""
    for number in range(changed):
        ring[0].processor.handle(
            bundle=Bundle.generate(note(number).rid, {"text": "new"}, now=ring.clock())
        )
    for number in range(known - forgotten, known):
        ring[0].processor.handle(rid=note(number).rid, event_type=EventType.FORGET)
    ring[0].processor.flush_kobj_queue()
    ring[0].network.outbox.drop(ring[1].identity.rid)


@pytest.mark.full
def test_catch_up_transfers_only_changes(tmp_path: Path) -> None:
    known = 10_000
    with Ring(2, tmp_path, rid_types=[NOTE]) as ring:
        for number in range(known):
            bundle = Bundle.generate(note(number).rid, {"text": "old"}, now=ring.clock())
            ring[0].cache.put(bundle, source=None, verified=True, later=True)  # type: ignore[attr-defined]
        ring.kill(1)
        ring.restart(1)
        ring.settle()
        assert len(ring[1].cache.list_rids([NOTE])) == known
        ring.kill(1)
        missed(ring, known=known, changed=5, forgotten=2)
        ring.network.moved = 0
        ring.network.paths.clear()
        ring.restart(1)
        ring.settle()
        assert ring[1].cache.list_rids([NOTE]) == ring[0].cache.list_rids([NOTE])
        assert len(ring[1].cache.list_rids([NOTE])) == known - 2
        assert [ring[1].cache.read(note(n).rid) for n in range(6)] == [
            ring[0].cache.read(note(n).rid) for n in range(6)
        ]
        assert "/manifests/fetch" not in ring.network.paths
        assert ring.network.paths[FETCH_BUNDLES_PATH] == 2
        assert ring.network.paths.total() <= 6
        assert ring.network.moved < 30_000


def test_a_provider_without_a_journal_is_listed(tmp_path: Path) -> None:
    with Ring(2, tmp_path, rid_types=[NOTE]) as ring:
        for number in range(20):
            ring[0].processor.handle(
                bundle=Bundle.generate(note(number).rid, {"text": "old"}, now=ring.clock())
            )
        ring.settle()
        ring.kill(1)
        missed(ring, known=20, changed=3, forgotten=2)
        ring[0].network.response_handler.journal = None
        ring.network.paths.clear()
        ring.restart(1)
        ring.settle()
        assert ring[1].cache.list_rids([NOTE]) == ring[0].cache.list_rids([NOTE])
        assert "/manifests/fetch" in ring.network.paths


def test_an_object_that_is_listed_but_unreadable_is_kept(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    ask, (kept, gone) = Caller.ask, (note(name).rid for name in ("kept", "gone"))

    async def while_rewriting(*arguments: Any, **options: Any) -> Any:
        answer = await ask(*arguments, **options)
        if isinstance(answer.payload, ManifestsPayload):
            return replace(answer, payload=ManifestsPayload([], [kept]))
        return answer

    with Ring(2, tmp_path, rid_types=[NOTE]) as ring:
        for rid in (kept, gone):
            ring[0].processor.handle(bundle=Bundle.generate(rid, {}, now=ring.clock()))
        ring.settle()
        ring.kill(1)
        ring[0].network.response_handler.journal = None
        monkeypatch.setattr(Caller, "ask", while_rewriting)
        ring.restart(1)
        ring.settle()
        assert ring[1].cache.list_rids([NOTE]) == [kept]


def test_crash_before_the_cursor_is_saved_loses_nothing(tmp_path: Path) -> None:
    with Ring(2, tmp_path, rid_types=[NOTE]) as ring:
        ring[0].processor.handle(bundle=note(0))
        ring.settle()
        for round_ in range(1, 4):
            ring.kill(1)
            ring[0].processor.handle(
                bundle=Bundle.generate(note(round_).rid, {"text": "x"}, now=ring.clock())
            )
            ring[0].processor.flush_kobj_queue()
            ring[0].network.outbox.drop(ring[1].identity.rid)
            ring.restart(1)
            for _ in range(round_):
                ring.step()
            ring.kill(1)
            ring.restart(1)
            ring.settle()
            assert len(ring[1].cache.list_rids([NOTE])) == round_ + 1


def test_the_answer_is_an_ordinary_bundle(tmp_path: Path) -> None:
    with Ring(1, tmp_path, rid_types=[NOTE]) as ring:
        rid = RID.from_string("orn:koi.journal:-")
        answer = ring[0].network.response_handler.fetch_bundles(FetchBundles([rid]))
        [bundle] = answer.bundles
        assert bundle.verified
        assert bundle.contents["known"] is False


def test_forget_applies_to_an_object_that_is_still_queued(tmp_path: Path) -> None:
    with Ring(2, tmp_path, rid_types=[NOTE]) as ring:
        provider, reader = ring.nodes
        rid = note(1).rid
        for event in (None, EventType.FORGET):
            if event is None:
                provider.processor.handle(bundle=note(1))
            else:
                provider.processor.handle(rid=rid, event_type=event)
            provider.processor.flush_kobj_queue()
            provider.network.outbox.drop(reader.identity.rid)
            reader.network.catch_up(provider.identity.rid, [NOTE])
            ring._schedulers[1].run_pending()
        assert reader.processor.queue_size == 2
        ring.settle()
        assert not reader.cache.exists(rid)
