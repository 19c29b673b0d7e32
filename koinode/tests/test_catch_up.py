"""Catching up with a large provider. Small limits stand in for many objects."""

from __future__ import annotations

import shutil
import sqlite3
from collections import Counter
from typing import TYPE_CHECKING, Any

import pytest

from koinode import RID, Bundle, EventType, KoiNetNode, NodeInterface, RIDType
from koinode.cache import Cache
from koinode.errors import AnswerTooLarge, KoiError, PeerTooSlow, UnreachablePeer, UnusableAnswer
from koinode.network import catch_up
from koinode.protocol.api_models import FetchManifests
from koinode.protocol.consts import FETCH_BUNDLES_PATH, FETCH_MANIFESTS_PATH
from koinode.responder import Reply, Responder
from koinode.testing import Ring

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Mapping
    from pathlib import Path

    from koinode.network.transport import Answer

FILE = RIDType.from_string("orn:test.file")
RULE = RIDType.from_string("orn:test.rule")
ROWS = 10


class Provider(Responder):
    """Records its answers. `fault` sees each request and its answer, and may raise an error."""

    def __init__(self, node: NodeInterface) -> None:
        super().__init__(node)
        self.answers: list[bytes] = []
        self.listings = 0
        """Requests for all files."""
        self.fault: Callable[[bytes], KoiError | None] = lambda _: None

    def answer(self, path: str, body: bytes, headers: Mapping[str, str]) -> Reply:
        reply = super().answer(path, body, headers)
        answer = reply.body if isinstance(reply.body, bytes) else b"".join(reply.body)
        self.listings += path == FETCH_MANIFESTS_PATH and b'"orn:test.file"' in body
        if error := self.fault(answer):
            raise error
        if path == FETCH_BUNDLES_PATH:
            self.answers.append(answer)
        return Reply(reply.status, answer, reply.headers)

    def times_sent(self, rids: list[RID]) -> Counter[int]:
        """Return how many of some objects were sent never, once, twice and so on."""
        sent = b"".join(self.answers)
        return Counter(sent.count(b'"contents":{"of":"%s"' % str(rid).encode()) for rid in rids)


class NoFiles:
    """An audience that sees everything but files."""

    def hidden_from(self, requester: object) -> Callable[[str], bool]:
        del requester
        return lambda rid: rid.startswith(str(FILE))


@pytest.fixture
def ring(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Ring]:
    monkeypatch.setattr("koinode.journal.ROWS", ROWS)
    with Ring(1, tmp_path, rid_types=[FILE, RULE]) as ring:
        yield ring


@pytest.fixture
def provider(ring: Ring) -> Provider:
    provider = Provider(ring[0])
    ring.network.join("node0", provider)
    return provider


def write(ring: Ring, kind: RIDType, numbers: range, padding: int = 0) -> list[RID]:
    """Give the provider objects, without events."""
    rids = [RID.from_string(f"{kind}:{number}") for number in numbers]
    for rid in rids:
        contents = {"of": str(rid), "padding": "x" * padding}
        ring[0].cache.write(Bundle.generate(rid, contents, now=ring.clock()))
    return rids


def wait(ring: Ring, minutes: int = 1) -> None:
    for _ in range(4 * minutes):
        ring.settle()
        ring.advance(15)
    ring.settle()


def held(ring: Ring, kind: RIDType = FILE) -> set[RID]:
    return set(ring[1].cache.list_rids([kind]))


def problem(ring: Ring) -> str:
    return ring[1].network.peers.record(ring[0].identity.rid).catch_up_problem


def test_a_first_contact_reads_pages_and_gets_each_object_once(
    ring: Ring, provider: Provider
) -> None:
    files = write(ring, FILE, range(20 * ROWS))
    ring.add()
    wait(ring)
    assert held(ring) == set(files)
    assert provider.listings == 0
    assert max(answer.count(b"sha256_hash") for answer in provider.answers) == ROWS + 1
    assert provider.times_sent(files) == {1: len(files)}


def test_urgent_types_come_first_although_they_were_written_last(
    ring: Ring, provider: Provider
) -> None:
    write(ring, FILE, range(20 * ROWS))
    rules = write(ring, RULE, range(1))
    ring.add().network.urgent = [{RULE}]
    wait(ring)
    first_three = b"".join(provider.answers[:3])  # the end of the journal, a page, its objects
    assert b'"of":"orn:test.rule:0"' in first_three
    assert b"orn:test.file:" not in first_three
    assert held(ring, RULE) == set(rules)


def test_a_long_read_gives_way_to_urgent_types(
    ring: Ring, provider: Provider, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(catch_up, "MAX_BACKLOG", ROWS)
    files = write(ring, FILE, range(20 * ROWS))
    reader = ring.add()
    reader.network.urgent = [{RULE}]
    while not held(ring):
        ring.step()
        ring.advance(0.1)
    rules = write(ring, RULE, range(1))
    reader.network.catch_up(ring[0].identity.rid, [RULE])
    while held(ring, RULE) != set(rules):
        ring.step()
        ring.advance(0.1)
        assert reader.processor.queue_size <= 2 * ROWS
    assert len(held(ring)) < len(files) / 2
    wait(ring)
    assert provider.times_sent(files) == {1: len(files)}


def test_an_interrupted_catch_up_continues_after_a_restart(ring: Ring, provider: Provider) -> None:
    files = write(ring, FILE, range(20 * ROWS))
    provider.fault = lambda answer: UnreachablePeer("cut") if b"file:100" in answer else None
    ring.add()
    wait(ring)
    assert 9 * ROWS <= len(held(ring)) <= 10 * ROWS
    ring.kill(1)
    provider.fault, provider.answers = lambda _: None, []
    ring.restart(1)
    wait(ring)
    assert held(ring) == set(files)
    assert not any(b'file:50"' in answer for answer in provider.answers)


def test_what_a_restore_has_lost_is_forgotten_even_if_the_read_is_interrupted(
    ring: Ring, tmp_path: Path
) -> None:
    kept = write(ring, FILE, range(5 * ROWS))
    # Otherwise the provider would get its lost objects back from the reader.
    ring.add().network.response_handler.audience = NoFiles()
    wait(ring)
    ring.kill(0)
    shutil.copytree(tmp_path / "node0", tmp_path / "backup")
    ring.restart(0)
    lost = write(ring, FILE, range(100, 100 + 3 * ROWS))
    wait(ring, minutes=6)
    assert held(ring) == {*kept, *lost}

    ring.kill(0)
    shutil.rmtree(tmp_path / "node0")
    shutil.copytree(tmp_path / "backup", tmp_path / "node0")
    ring.restart(0)
    provider = Provider(ring[0])
    ring.network.join("node0", provider)
    provider.fault = lambda answer: UnreachablePeer("cut") if b'file:30"' in answer else None
    wait(ring, minutes=6)
    assert problem(ring) == "cut"
    assert held(ring) == {*kept, *lost}

    ring.kill(1)
    provider.fault = lambda _: None
    ring.restart(1)
    ring[1].network.response_handler.audience = NoFiles()
    wait(ring)
    assert held(ring) == set(kept)
    assert provider.listings == 0


def test_a_type_that_is_not_wanted_from_a_node_comes_once_it_is(
    ring: Ring, provider: Provider
) -> None:
    files, rules = write(ring, FILE, range(3 * ROWS)), write(ring, RULE, range(1))
    ring.add().network.wants = lambda _node, kind: kind is not FILE
    wait(ring)
    assert held(ring, RULE) == set(rules)
    assert not any(b"orn:test.file:" in answer for answer in provider.answers)
    assert not ring[0].graph.get_neighbors("out", allowed_type=FILE)
    ring.kill(1)
    ring.restart(1)
    wait(ring)
    assert held(ring) == set(files)
    assert ring[0].graph.get_neighbors("out", allowed_type=FILE) == [ring[1].identity.rid]


def test_large_objects_come_in_smaller_batches(ring: Ring, provider: Provider) -> None:
    enormous = write(ring, FILE, range(1), padding=50_000)
    large = write(ring, FILE, range(1, ROWS), padding=5000)
    provider.fault = lambda answer: AnswerTooLarge("too large") if len(answer) > 20_000 else None
    ring.add()
    wait(ring)
    assert held(ring) == set(large)
    assert provider.times_sent(enormous) == {0: 1}


@pytest.mark.parametrize(("error", "attempts"), [(AnswerTooLarge, 1), (PeerTooSlow, 3)])
def test_a_listing_that_cannot_arrive_is_given_up(
    ring: Ring, provider: Provider, error: type[KoiError], attempts: int
) -> None:
    ring[0].network.response_handler.journal = None
    write(ring, FILE, range(100))
    rules = write(ring, RULE, range(1))
    provider.fault = lambda answer: error("no luck") if len(answer) > 10_000 else None
    ring.add()
    wait(ring, minutes=30)
    assert provider.listings == attempts
    assert held(ring, RULE) == set(rules)
    assert problem(ring).startswith("its list of orn:test.file is not requested again")


def test_a_listing_is_not_requested_again_while_its_objects_fail(
    ring: Ring, provider: Provider
) -> None:
    ring[0].network.response_handler.journal = None
    files = write(ring, FILE, range(150))
    last = b'"of":"orn:test.file:99"'
    provider.fault = lambda answer: UnreachablePeer("cut") if last in answer else None
    ring.add()
    wait(ring, minutes=3)
    assert (provider.listings, problem(ring)) == (1, "cut")
    provider.fault = lambda _: None
    wait(ring, minutes=6)
    assert held(ring) == set(files)


def test_an_object_that_is_missing_from_a_listing_may_come_back_meanwhile(
    ring: Ring, provider: Provider
) -> None:
    ring[0].network.response_handler.journal = None
    [rid] = write(ring, FILE, range(1))
    reader, source = ring.add(), ring[0].identity.rid
    wait(ring)
    ring[0].cache.delete(rid)

    def publish_again(_answer: bytes) -> None:
        if provider.listings == 1:
            newer = Bundle.generate(rid, {"version": 2}, now=ring.clock())
            assert isinstance(reader.cache, Cache)
            reader.cache.put(newer, source=str(source), verified=True)

    provider.listings, provider.fault = 0, publish_again
    reader.network.catch_up(source, [FILE])
    ring.settle()
    assert (provider.listings, held(ring)) == (1, {rid})


def test_a_provider_without_a_journal_gets_time_to_make_its_listing(
    ring: Ring, monkeypatch: pytest.MonkeyPatch
) -> None:
    ring[0].network.response_handler.journal = None
    files, send = write(ring, FILE, range(3)), ring.network.send

    async def slowly(url: str, body: bytes, headers: Any, seconds: float, caller: str) -> Answer:
        if url.endswith(FETCH_MANIFESTS_PATH) and b"rid_types" in body and seconds < 60:
            raise PeerTooSlow("it is still reading its files")
        return await send(url, body, headers, seconds, caller=caller)

    monkeypatch.setattr(ring.network, "send", slowly)
    ring.add()
    wait(ring)
    assert held(ring) == set(files)


def test_a_partial_node_is_not_asked(ring: Ring) -> None:
    partial = KoiNetNode("partial", "0")
    ring[0].processor.handle(bundle=Bundle.generate(partial, {"node_type": "PARTIAL"}))
    ring.settle()
    ring[0].network.catch_up(partial, [FILE])
    wait(ring)
    assert ring[0].network.peers.record(partial).catch_up_problem == ""


def test_only_a_lasting_failure_is_reported(ring: Ring, provider: Provider) -> None:
    reader = ring.add()
    wait(ring)
    provider.fault = lambda _: UnreachablePeer("no \x1b[31mroute" + "!" * 1000)
    reader.network.catch_up(ring[0].identity.rid, [FILE])
    ring.step()
    assert problem(ring) == ""
    wait(ring)
    assert problem(ring).startswith("no [31mroute!")
    assert len(problem(ring)) <= catch_up.MAX_PROBLEM_LENGTH
    provider.fault = lambda _: None
    wait(ring)
    assert problem(ring) == ""


def forge_pages(
    ring: Ring, monkeypatch: pytest.MonkeyPatch, forge: Callable[[int], dict[str, Any]]
) -> list[str]:
    """Let the provider make up the pages about files, by their number. Returns the requests."""
    journal, asked = ring[0].network.response_handler.journal, []
    assert journal is not None
    honest = journal.page

    def page(reference: str, hides: Callable[[str], bool] | None = None) -> Any:
        if str(FILE) not in reference:
            return honest(reference, hides)
        asked.append(reference)
        assert len(asked) < 200, "the reader does not stop"
        return {"known": True, **forge(len(asked))}

    monkeypatch.setattr(journal, "page", page)
    ring[1].network.catch_up(ring[0].identity.rid, [FILE])
    return asked


@pytest.mark.parametrize("cursors", [["a:1"], ["a:1", "a:2"], ["a:1", "b:1"], ["a:x"]])
def test_a_journal_that_does_not_advance_is_a_failure(
    ring: Ring, monkeypatch: pytest.MonkeyPatch, cursors: list[str]
) -> None:
    ring.add()
    wait(ring)
    asked = forge_pages(
        ring, monkeypatch, lambda count: {"cursor": cursors[count % len(cursors)], "more": True}
    )
    wait(ring)
    assert len(asked) < 30
    assert "journal" in problem(ring)


def test_endless_empty_pages_are_read_slowly_and_reported_until_they_end(
    ring: Ring, monkeypatch: pytest.MonkeyPatch
) -> None:
    ring.add()
    wait(ring)
    asked = forge_pages(
        ring, monkeypatch, lambda count: {"cursor": f"a:{1000 + count}", "more": count < 60}
    )
    for _ in range(40):
        ring.step()
        ring.advance(1)
    assert len(asked) <= 41
    assert "empty pages in a row" in problem(ring)
    for _ in range(40):
        ring.step()
        ring.advance(1)
    assert len(asked) >= 60
    assert problem(ring) == ""


def test_a_long_read_ends_when_its_provider_is_forgotten(
    ring: Ring, provider: Provider, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(catch_up, "MAX_BACKLOG", ROWS)
    files = write(ring, FILE, range(20 * ROWS))
    reader = ring.add()
    while not held(ring):
        ring.step()
        ring.advance(0.1)
    ring.network.leave("node1")  # so that the provider cannot introduce itself again
    reader.processor.handle(rid=ring[0].identity.rid, event_type=EventType.FORGET)
    wait(ring)
    assert provider.times_sent(files)[0] > len(files) / 2


def test_a_listing_brings_no_objects_of_other_types(
    ring: Ring, provider: Provider, monkeypatch: pytest.MonkeyPatch
) -> None:
    responses = ring[0].network.response_handler
    responses.journal, honest = None, responses.stream

    def with_files(request: Any, requester: KoiNetNode | None = None) -> Iterator[bytes]:
        if isinstance(request, FetchManifests) and request.rid_types == [RULE]:
            request = FetchManifests(rid_types=[RULE, FILE])
        return honest(request, requester)

    monkeypatch.setattr(responses, "stream", with_files)
    files, rules = write(ring, FILE, range(3)), write(ring, RULE, range(1))
    ring.add().network.wants = lambda _node, kind: kind is not FILE
    wait(ring)
    assert held(ring, RULE) == set(rules)
    assert provider.times_sent(files) == {0: len(files)}


def test_a_deletion_whose_time_has_no_zone_arrives(
    ring: Ring, monkeypatch: pytest.MonkeyPatch
) -> None:
    [rid] = write(ring, FILE, range(1))
    ring.add().network.response_handler.audience = NoFiles()
    wait(ring)
    gone = {"rid": str(rid), "timestamp": ring.clock().replace(tzinfo=None).isoformat()}
    forge_pages(ring, monkeypatch, lambda _: {"cursor": "a:1", "forgotten": [gone]})
    ring.settle()
    assert not held(ring)


def test_a_provider_that_disowns_a_cursor_for_a_moment_loses_no_objects(
    ring: Ring, provider: Provider, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It was started with the wrong backup, for example, and then with its true state again."""
    files = write(ring, FILE, range(3))
    ring.add()
    wait(ring)
    with monkeypatch.context() as wrong_backup:
        forge_pages(ring, wrong_backup, lambda _: {"cursor": "a:1", "known": False})
        ring.step()
    wait(ring)
    assert held(ring) == set(files)
    assert provider.listings == 0


@pytest.mark.parametrize("status", [400, 403, 404, 408])
def test_a_provider_with_a_journal_is_not_asked_for_everything_after_an_error(
    ring: Ring, provider: Provider, status: int
) -> None:
    ring.add()
    wait(ring)
    files, error = write(ring, FILE, range(3)), UnusableAnswer("from a proxy", status=status)
    provider.fault = lambda answer: error if b"koi.journal" in answer else None
    ring[1].network.catch_up(ring[0].identity.rid, [FILE])
    ring.step()
    provider.fault = lambda _: None
    wait(ring)
    assert (provider.listings, held(ring)) == (0, set(files))


def test_a_catch_up_that_the_own_disk_stops_is_reported_and_repeated(
    ring: Ring, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail(*_: object) -> None:
        raise sqlite3.OperationalError("database or disk is full")

    files = write(ring, FILE, range(3 * ROWS))
    with monkeypatch.context() as full_disk:
        full_disk.setattr(ring.add().network.cursors, "put", fail)
        wait(ring, minutes=2)
        assert problem(ring) == "database or disk is full"
    wait(ring, minutes=6)
    assert (held(ring), problem(ring)) == (set(files), "")
