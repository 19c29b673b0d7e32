"""Sync by changelog, with the project list as fallback."""

from __future__ import annotations

from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from typing import Any

import pytest
from tests.cache.homes import Mirror
from tests.features.mirror.follower import Follower

from dpip.features.mirror.sync.plan import LIST_INTERVAL
from dpip.features.mirror.sync.queue import coverage
from dpip.simple.client.changelog import REMOVED, ChangelogEvent
from dpip.simple.repository import UpstreamInvalid, UpstreamUnavailable


@dataclass
class FakeChangelog:
    origin: str = "http://index.invalid/pypi"
    events: list[ChangelogEvent] = field(default_factory=list)
    down: bool = False
    tells_packages: bool = False
    breaks_after: int | None = None
    asked: list[int] = field(default_factory=list)

    async def last_serial(self) -> int:
        if self.down:
            raise UpstreamUnavailable("no XML-RPC here")
        return max((event.serial for event in self.events), default=0)

    async def packages(self) -> dict[str, int]:
        if not self.tells_packages:
            raise UpstreamUnavailable("no such method")
        return {event.name: event.serial for event in self.events}

    async def since(self, serial: int) -> AsyncIterator[ChangelogEvent]:
        self.asked.append(serial)
        for number, event in enumerate(event for event in self.events if event.serial > serial):
            if number == self.breaks_after:
                raise UpstreamInvalid("garbage")
            yield event


class World:
    """An index with a changelog, and a mirror of it."""

    def __init__(self, mirror: Mirror) -> None:
        self.follower = Follower(mirror)
        self.index = mirror.index
        self.clock = mirror.clock
        self.changelog = FakeChangelog()
        self.serial = 10

    def release(self, name: str, version: str) -> None:
        self.serial += 1
        self.follower.release(name, version, self.serial)
        self.changelog.events.append(ChangelogEvent(name, self.serial, "new release"))

    def remove(self, name: str) -> None:
        self.serial += 1
        del self.index.pages[name]
        self.changelog.events.append(ChangelogEvent(name, self.serial, REMOVED))

    def sync(self, table: dict[str, Any] | None = None) -> str:
        return self.follower.sync(table or {}, changelog=self.changelog).read


@pytest.fixture
def world(mirror: Mirror) -> World:
    world = World(mirror)
    for name in ("a", "b", "c"):
        world.release(name, "1.0")
    assert world.sync() == "root list"
    return world


def test_changelog_is_used_after_one_project_list(world: World) -> None:
    lists = world.index.asked["/"]
    world.release("b", "2.0")
    world.release("new", "1.0")
    assert world.sync() == "changelog"
    assert len(world.follower.listed("b")) == 2
    assert world.follower.listed("new")
    assert (world.index.asked["a"], world.index.asked["/"]) == (1, lists)
    assert coverage(world.follower.mirror.catalog).serial == world.serial
    assert world.sync() == "changelog"
    assert world.changelog.asked == [13, 15]
    assert world.index.asked["b"] == 2


def test_removal_is_accepted_at_once(world: World) -> None:
    world.remove("b")
    assert world.sync() == "changelog"
    assert world.follower.gone("b") == {"b-1.0-py3-none-any.whl": "deleted"}
    world.release("b", "1.0")
    world.sync()
    assert world.follower.listed("b")
    assert not world.follower.gone("b")


def test_page_older_than_the_changelog_is_requested_again(world: World) -> None:
    world.changelog.events.append(ChangelogEvent("b", 99, "new release"))
    world.sync()
    assert coverage(world.follower.mirror.catalog).failing == 1
    world.follower.release("b", "2.0", 99)
    world.clock.time += 10
    world.sync()
    assert len(world.follower.listed("b")) == 2


def test_interrupted_changelog_is_ignored(world: World) -> None:
    world.release("b", "2.0")
    world.release("c", "2.0")
    world.changelog.breaks_after = 1
    assert world.sync() == "root list"
    assert len(world.follower.listed("c")) == 2
    world.changelog.breaks_after = None
    assert world.sync() == "changelog"
    assert world.changelog.asked[-1] == world.serial


def test_project_list_is_used_without_changelog(world: World) -> None:
    world.changelog.down = True
    world.release("b", "2.0")
    assert world.sync() == "root list"
    assert len(world.follower.listed("b")) == 2
    world.changelog.down = False
    assert world.sync() == "changelog"


def test_serials_of_another_upstream_are_ignored(world: World) -> None:
    world.changelog.origin = "http://other.invalid/pypi"
    assert world.sync() == "root list"
    assert world.sync() == "changelog"


def test_project_list_is_compared_daily(world: World) -> None:
    world.clock.time += LIST_INTERVAL - 1
    assert world.sync() == "changelog"
    # A change that is missing in the changelog.
    world.follower.release("silent", "1.0", 20)
    assert world.sync() == "changelog"
    assert not world.follower.listed("silent")
    world.clock.time += 1
    assert world.sync() == "root list"
    assert world.follower.listed("silent")


def test_changed_rules_need_the_project_list(world: World) -> None:
    assert world.sync({"deny": ["a"]}) == "root list"
    world.release("a", "2.0")
    assert world.sync({"deny": ["a"]}) == "changelog"
    assert not world.follower.listed("a")


def test_with_exact_names_only_changes_are_requested(world: World) -> None:
    rules = {"allow": ["a", "b"]}
    assert world.sync(rules) == "pages"
    asked = world.index.asked.copy()
    world.release("b", "2.0")
    assert world.sync(rules) == "changelog"
    assert world.index.asked - asked == {
        "b": 1,
        "http://index.invalid/files/b-2.0-py3-none-any.whl": 1,
    }


@pytest.mark.parametrize("tells", [True, False])
def test_missing_serials_are_taken_from_the_changelog_api(mirror: Mirror, tells: bool) -> None:
    world = World(mirror)
    world.changelog.tells_packages = tells
    for name in ("a", "b", "c"):
        world.release(name, "1.0")
        world.follower.change(name, last_serial=None)
    world.sync()
    world.release("b", "2.0")
    world.follower.change("b", last_serial=None)
    world.clock.time += LIST_INTERVAL
    assert world.sync() == "root list"
    assert len(world.follower.listed("b")) == 2
    assert world.index.asked["a"] == (1 if tells else 2)
    assert coverage(mirror.catalog).serial == world.serial
