"""Events between mirrors in one process, with partitions, attackers and crashes.

The fast tests use six mirrors, because joining takes long with twenty.
"""

from __future__ import annotations

import asyncio
import dataclasses
import json
from random import Random
from typing import TYPE_CHECKING

import pytest
from msgspec import structs
from tests.features.peers.events.mirrors import LIAR, RELAY, SOURCE, Mirrors

from dpip.cache.pages.storing import store_page
from dpip.simple.client import Fetched
from dpip.simple.model import Project
from dpip.simple.page import Validators
from dpip.simple.routing import DEFAULT_SOURCE
from dpip.store.catalog.senders import PEER_SENDER, TEAM_SENDER, forget_senders
from koinode.network.upkeep import LONGEST

if TYPE_CHECKING:
    from collections.abc import Callable, Coroutine
    from pathlib import Path

MANY = [6, pytest.param(20, marks=[pytest.mark.full, pytest.mark.timeout(600)])]
NAMES = [f"project-{number}" for number in range(4)]


def story(told: Callable[[Mirrors], Coroutine[None, None, None]], home: Path, count: int) -> None:
    async def run() -> None:
        with Mirrors(count, home) as mirrors:
            try:
                await told(mirrors)
            finally:
                for number in set(range(count)) - mirrors.down:
                    mirrors.parts[number].close()

    asyncio.run(run())


def release(mirrors: Mirrors, name: str, version: object) -> None:
    data = f"{name} {version}".encode()
    mirrors.index.add(name, f"{name.replace('-', '_')}-{version}.tar.gz", data)


def same_everywhere(mirrors: Mirrors) -> None:
    for name in NAMES:
        for number in set(range(len(mirrors))) - {LIAR}:
            assert mirrors.shown(number, name) == mirrors.truth(name), (number, name)


@pytest.mark.parametrize("count", MANY)
def test_all_kinds_of_events_reach_all_nodes(tmp_path: Path, count: int) -> None:
    async def told(mirrors: Mirrors) -> None:
        for name in NAMES:
            release(mirrors, name, 1)
            await mirrors.look(SOURCE, name)
        await mirrors.converge()
        same_everywhere(mirrors)
        release(mirrors, NAMES[0], 2)
        page = mirrors.index.pages[NAMES[1]]
        mirrors.index.pages[NAMES[1]] = dataclasses.replace(page, status="quarantined")
        del mirrors.index.pages[NAMES[2]]
        for name in NAMES:
            await mirrors.look(SOURCE, name)
        await mirrors.converge()
        same_everywhere(mirrors)
        assert mirrors.shown(count - 1, NAMES[1]) == set()
        assert mirrors.shown(count - 1, NAMES[2]) is None

    story(told, tmp_path, count)


@pytest.mark.parametrize(("serial", "files"), [(7, 2), (8, 1)])
def test_a_filtered_page_does_not_replace_upstreams_of_the_same_serial(
    tmp_path: Path, serial: int, files: int
) -> None:
    async def told(mirrors: Mirrors) -> None:
        name = NAMES[0]
        release(mirrors, name, 1)
        filtered = dataclasses.replace(mirrors.index.pages[name], last_serial=serial)
        release(mirrors, name, 2)
        whole = Fetched(dataclasses.replace(mirrors.index.pages[name], last_serial=7), Validators())
        catalog = mirrors.parts[RELAY].catalog
        await store_page(catalog, name, whole, now=1.0, source=DEFAULT_SOURCE)
        # It is not published, because SOURCE would ignore it, and so not take its files back.
        mirrors.parts[RELAY].ledger.set_cursor(catalog.epoch, catalog.last_change())
        mirrors.index.pages[name] = filtered
        await mirrors.look(SOURCE, name)
        await mirrors.converge()
        assert len(mirrors.shown(RELAY, name) or ()) == files

    story(told, tmp_path, 3)


def test_a_deletion_does_not_outlast_the_trust_in_the_peer(tmp_path: Path) -> None:
    """During an outage, the 404 would send a tool on to its next index."""

    async def told(mirrors: Mirrors) -> None:
        name, catalog = NAMES[0], mirrors.parts[RELAY].catalog
        release(mirrors, name, 1)
        await mirrors.look(SOURCE, name)
        await mirrors.converge()
        del mirrors.index.pages[name]
        await mirrors.look(SOURCE, name)
        await mirrors.converge()
        record = catalog.page_record(name)
        assert record is not None
        assert record.absent
        forget_senders(catalog, lambda _: False).result()
        assert catalog.page_record(name) is None

    story(told, tmp_path, 3)


@pytest.mark.parametrize("count", MANY)
def test_partitioned_network_recovers(tmp_path: Path, count: int) -> None:
    async def told(mirrors: Mirrors) -> None:
        release(mirrors, NAMES[0], 1)
        await mirrors.look(SOURCE, NAMES[0])
        await mirrors.converge()
        mirrors.network.part([f"node{number}" for number in range(count // 2, count)])
        release(mirrors, NAMES[0], 2)
        release(mirrors, NAMES[1], 1)
        for name in NAMES:
            await mirrors.look(SOURCE, name)
        await mirrors.converge(rounds=2, steps=3)
        assert mirrors.shown(count // 2 - 1, NAMES[1]) == mirrors.truth(NAMES[1])
        assert mirrors.shown(count - 1, NAMES[1]) is None
        mirrors.network.heal()
        mirrors.advance(60)
        await mirrors.converge()
        same_everywhere(mirrors)

    story(told, tmp_path, count)


@pytest.mark.parametrize("count", MANY)
def test_untrusted_node_changes_nothing(tmp_path: Path, count: int) -> None:
    async def told(mirrors: Mirrors) -> None:
        release(mirrors, NAMES[0], 1)
        await mirrors.look(SOURCE, NAMES[0])
        await mirrors.converge()
        mirrors.forged.pages[NAMES[0]] = Project(NAMES[0], last_serial=10**9)
        for name in NAMES:
            mirrors.forged.add(name, f"{name.replace('-', '_')}-9.tar.gz", b"forged")
            await mirrors.look(LIAR, name)
        await mirrors.converge()
        del mirrors.forged.pages[NAMES[0]]
        await mirrors.look(LIAR, NAMES[0])
        await mirrors.converge()
        same_everywhere(mirrors)

    story(told, tmp_path, count)


def test_page_is_unchanged_while_events_are_incomplete(tmp_path: Path) -> None:
    """Events about files arrive before the one about their project, and are no deletion."""

    async def told(mirrors: Mirrors) -> None:
        release(mirrors, NAMES[0], 1)
        for number in (SOURCE, RELAY):
            await mirrors.look(number, NAMES[0])
        file, project = mirrors.parts[SOURCE].announcer.events(NAMES[0])
        for kobj in (file, project):
            mirrors.hears(RELAY, SOURCE, kobj)
            await mirrors.parts[RELAY].adopter.step()
            assert mirrors.shown(RELAY, NAMES[0]) == mirrors.truth(NAMES[0]), kobj.rid
        await mirrors.converge()
        del mirrors.index.pages[NAMES[0]]
        await mirrors.look(SOURCE, NAMES[0])
        await mirrors.converge()
        assert mirrors.shown(RELAY, NAMES[0]) is None
        release(mirrors, NAMES[0], 2)
        await mirrors.look(SOURCE, NAMES[0])
        await mirrors.look(RELAY, NAMES[0])
        mirrors.hears(RELAY, SOURCE, mirrors.parts[SOURCE].announcer.events(NAMES[0])[0])
        await mirrors.parts[RELAY].adopter.step()
        assert mirrors.shown(RELAY, NAMES[0]) == mirrors.truth(NAMES[0])

    story(told, tmp_path, 3)


def test_yank_is_imported_although_the_page_was_confirmed_later(tmp_path: Path) -> None:
    """A cache in front of the index may confirm an old page after the peer saw the yank."""

    async def told(mirrors: Mirrors) -> None:
        name = NAMES[0]
        release(mirrors, name, 1)
        release(mirrors, name, 2)
        old = dataclasses.replace(mirrors.index.pages[name], last_serial=5)
        first, second = old.files
        yanked = dataclasses.replace(old, files=(structs.replace(first, yanked=""), second))
        mirrors.index.pages[name] = old
        await mirrors.look(RELAY, name)
        mirrors.index.pages[name] = yanked
        await mirrors.look(SOURCE, name)
        events = mirrors.parts[SOURCE].announcer.events(name)
        mirrors.index.pages[name] = old
        mirrors.clock.advance(60)
        await mirrors.look(RELAY, name)
        for kobj in events:
            mirrors.hears(RELAY, SOURCE, kobj)
        await mirrors.parts[RELAY].adopter.step()
        for _ in range(2):
            page = mirrors.parts[RELAY].catalog.page(name)
            assert page is not None
            assert [file["yanked"] for file in json.loads(page.json)["files"]] == [True, False]
            await mirrors.look(RELAY, name)

    story(told, tmp_path, 3)


def test_a_yank_does_not_turn_the_page_of_the_team_into_the_peers(tmp_path: Path) -> None:
    async def told(mirrors: Mirrors) -> None:
        name, catalog = NAMES[0], mirrors.parts[RELAY].catalog
        release(mirrors, name, 1)
        release(mirrors, name, 9)
        forged = dataclasses.replace(mirrors.index.pages[name], last_serial=5)
        yanked = structs.replace(forged.files[0], yanked="")
        mirrors.index.pages[name] = dataclasses.replace(forged, files=(yanked,))
        await mirrors.look(SOURCE, name)
        copy = Fetched(forged, Validators(sender=TEAM_SENDER))
        await store_page(catalog, name, copy, now=mirrors.clock().timestamp() + 60)
        for kobj in mirrors.parts[SOURCE].announcer.events(name):
            mirrors.hears(RELAY, SOURCE, kobj)
        await mirrors.parts[RELAY].adopter.step()
        assert catalog.tombstones(name), "the yank is imported"
        forget_senders(catalog, lambda sender: sender.startswith(PEER_SENDER)).result()
        assert mirrors.shown(RELAY, name) is None

    story(told, tmp_path, 3)


def test_a_deletion_is_forgotten_with_the_peer_that_has_reported_it(tmp_path: Path) -> None:
    """Otherwise a tool would get a 404 in an outage, and go on to its next index."""

    async def told(mirrors: Mirrors) -> None:
        name, catalog = NAMES[0], mirrors.parts[RELAY].catalog
        release(mirrors, name, 1)
        await mirrors.look(SOURCE, name)
        await mirrors.converge()
        del mirrors.index.pages[name]
        mirrors.clock.advance(60)
        await mirrors.look(SOURCE, name)
        await mirrors.converge()
        assert catalog.tombstones(name)
        forget_senders(catalog, lambda _: False).result()
        assert catalog.page_record(name) is None

    story(told, tmp_path, 3)


def test_events_of_a_lost_node_spread_through_its_peers(tmp_path: Path) -> None:
    async def told(mirrors: Mirrors) -> None:
        release(mirrors, NAMES[0], 1)
        await mirrors.look(SOURCE, NAMES[0])
        await mirrors.converge()
        release(mirrors, NAMES[0], 2)
        await mirrors.look(SOURCE, NAMES[0])
        await mirrors.turn(SOURCE)
        mirrors[SOURCE].processor.flush_kobj_queue()
        mirrors[SOURCE].network.outbox.drop(mirrors[3].identity.rid)
        mirrors.settle(rounds=3)
        mirrors.kill(SOURCE)
        await mirrors.converge(rounds=3, steps=3)
        assert mirrors.shown(RELAY, NAMES[0]) == mirrors.truth(NAMES[0])
        assert mirrors.shown(3, NAMES[0]) != mirrors.truth(NAMES[0])
        mirrors.advance(LONGEST.total_seconds())
        await mirrors.converge(rounds=3, steps=3)
        assert mirrors.shown(3, NAMES[0]) == mirrors.truth(NAMES[0])

    story(told, tmp_path, 4)


SEEDS = [*range(3), *(pytest.param(seed, marks=pytest.mark.full) for seed in range(3, 40))]


@pytest.mark.parametrize("seed", SEEDS)
def test_crashes_at_any_time_lose_nothing(tmp_path: Path, seed: int) -> None:
    """Random releases, deletions, false events, crashes and partitions, then convergence."""
    random = Random(seed)
    count = random.choice([3, 5, 8])

    async def told(mirrors: Mirrors) -> None:
        history: dict[str, list[set[str] | None]] = {name: [None] for name in NAMES}
        for turn in range(40):
            await _something_happens(mirrors, random, turn)
            for name in NAMES:
                history[name].append(mirrors.truth(name))
            for _ in range(random.randrange(3)):
                mirrors.step()
                mirrors.advance(random.choice([0, 0.5, 5]))
            for number in set(range(count)) - mirrors.down:
                if random.random() < 0.5:
                    await mirrors.turn(number)
                for name in NAMES:
                    if number != LIAR:
                        assert mirrors.shown(number, name) in history[name]
        mirrors.network.heal()
        for number in sorted(mirrors.down):
            mirrors.restart(number)
        for name in NAMES:
            await mirrors.look(SOURCE, name)
        mirrors.advance(120)
        await mirrors.converge()
        same_everywhere(mirrors)

    story(told, tmp_path, count)


async def _something_happens(mirrors: Mirrors, random: Random, turn: int) -> None:
    name, number = random.choice(NAMES), random.randrange(len(mirrors))
    match random.choice(["release", "release", "delete", "hide", "kill", "kill", "part", "lie"]):
        case "release":
            release(mirrors, name, turn)
        case "delete":
            mirrors.index.pages.pop(name, None)
        case "hide" if name in mirrors.index.pages:
            page = mirrors.index.pages[name]
            status = "active" if page.status == "quarantined" else "quarantined"
            mirrors.index.pages[name] = dataclasses.replace(page, status=status)
        case "kill" if number in mirrors.down:
            mirrors.restart(number)
        case "kill":
            mirrors.kill(number)
        case "part":
            some = [f"node{one}" for one in range(len(mirrors)) if random.random() < 0.5]
            mirrors.network.part(some if random.random() < 0.5 else [])
        case "lie" if LIAR not in mirrors.down:
            mirrors.forged.add(name, f"{name.replace('-', '_')}-{turn}.tar.gz", b"forged")
            await mirrors.look(LIAR, name)
    if SOURCE not in mirrors.down:
        await mirrors.look(SOURCE, name)
