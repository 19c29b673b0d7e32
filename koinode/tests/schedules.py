"""Random schedules of joins, restarts, rebuilds and partitions, on the virtual clock.

    python -m tests.schedules --first 0 --count 1000

A seed determines the network, its keys and `STEPS` random actions. Then all faults end, and the
network has to converge within `MAX_SECONDS`:

1. every subscription is approved at both of its ends;
2. every subscriber holds the current version of every note, and none that was forgotten;
3. `QUIET_SECONDS` later, a new note of each author arrives everywhere within `PROBE_SECONDS`.

Even seeds make a mesh, in which every node writes, forwards and subscribes to notes. Odd seeds
make a coordinator with sensors and processors, some of which poll, or have a cache of their own.

A rebuilt author publishes its notes again, as a sensor does. It cannot know which ones its
predecessor had forgotten, so those may remain. So may notes of the predecessor that it forgets
itself, if it has a cache of its own, and therefore no journal.

The operator only does what the log says: if a warning names a successor for a node that was really
rebuilt, it is added to the settings.
"""

from __future__ import annotations

import argparse
import logging
import re
import statistics
import sys
import tempfile
from collections import defaultdict
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from random import Random
from typing import TYPE_CHECKING, Any

from cryptography.hazmat.primitives.asymmetric import ec

from koinode import (
    RID,
    Bundle,
    EventType,
    KnowledgeSource,
    KoiError,
    KoiNetEdge,
    KoiNetNode,
    NodeInterface,
    RIDType,
)
from koinode.processor.default_handlers import coordinator_handlers, default_handlers
from koinode.protocol import EdgeStatus, NodeProfile, NodeProvides, NodeType
from koinode.signing import PrivateKey
from koinode.testing import Faults, MemoryCache, Ring

if TYPE_CHECKING:
    from collections.abc import Iterator

NOTE = RIDType.from_string("orn:test.note")
STEPS = 40
MAX_NODES = 5
MAX_SECONDS = 1800
QUIET_SECONDS = 80
PROBE_SECONDS = 10
REMEDY = re.compile(r"add '(\S+): \[(\S+)\]' to")


class DivergedError(AssertionError):
    """The network did not converge."""


@dataclass
class Machine:
    """The role and the settings of a node, which survive a rebuild."""

    writes: bool
    subscribes: bool
    coordinates: bool = False
    polls: bool = False
    cache: MemoryCache | None = None
    first_contact: str | None = "http://node0/koi-net"
    successors: dict[KoiNetNode, list[KoiNetNode]] = field(
        default_factory=lambda: defaultdict(list)
    )


class Network(Ring):
    """A ring whose nodes have different roles, and keys that depend on the seed."""

    def __init__(self, seed: int, directory: Path) -> None:
        super().__init__(0, directory, seed=seed)
        self.random = Random(seed)
        self.is_mesh = seed % 2 == 0
        self.machines: list[Machine] = []
        self.notes: dict[RID, dict[str, Any] | None] = {}
        """The contents of each note at its author; None if it was forgotten."""
        self.unknowable: set[RID] = set()
        """The forgotten notes that may remain: see the top of this module."""
        self.inherited: set[RID] = set()
        """The notes that an author had written before it was rebuilt."""
        self.replaced: set[KoiNetNode] = set()
        self.remedies: list[tuple[int, KoiNetNode, KoiNetNode]] = []
        """The successors that warnings have suggested, with the node that logged them."""
        self.current = 0
        """The node that is running, to which a warning belongs."""

    def _make(self, number: int) -> NodeInterface:
        machine, home = self.machines[number], self._directory / f"node{number}"
        if not home.exists():
            home.mkdir()
            key = ec.derive_private_key(self.random.getrandbits(200) + 1, ec.SECP256R1())
            PrivateKey(key).save(home / "identity.pem")
            machine.cache = machine.cache and MemoryCache()
        provided: list[RIDType] = [KoiNetNode, KoiNetEdge] if machine.coordinates else []
        wanted = provided or [KoiNetNode]
        provided = [*provided, NOTE] if machine.writes else provided
        return NodeInterface(
            f"node{number}",
            NodeProfile(
                base_url=None if machine.polls else f"http://node{number}/koi-net",
                node_type=NodeType.PARTIAL if machine.polls else NodeType.FULL,
                provides=NodeProvides(provided, provided),
            ),
            home / "identity.json",
            home / "event_queues.json",
            home / "rid_cache",
            first_contact=machine.first_contact if number else None,
            handlers=coordinator_handlers if machine.coordinates else default_handlers,
            cache=machine.cache,
            allow_unsigned=False,
            rid_types_of_interest=[*wanted, NOTE] if machine.subscribes else wanted,
            successors=machine.successors,
            clock=self.clock,
            transport=self.network.line(f"node{number}"),
            runner=self._schedulers[number],
        )

    def _begin(self, number: int) -> None:
        self.current = number
        super()._begin(number)

    def running(self) -> list[int]:
        return [number for number in range(len(self)) if number not in self.down]

    def work(self, number: int, seconds: float = 0.0) -> None:
        """Let one node run its due tasks and process its queue."""
        self.current, node = number, self[number]
        self._schedulers[number].advance(seconds)
        if self.machines[number].polls:
            for event in node.network.poll_neighbors():
                node.processor.handle(event=event, source=KnowledgeSource.External)
        if node.processor.queue_size:
            node.processor.flush_kobj_queue()
        assert node.processor.failures == 0

    def wait(self, seconds: float) -> None:
        """Advance the clock, and let each running node work, in random order."""
        self.clock.advance(seconds)
        for number in self.random.sample(self.running(), len(self.running())):
            self.work(number, seconds)
        self.follow_warnings()

    def follow_warnings(self) -> None:
        for number, old, new in list(self.remedies):
            if old in self.replaced:
                self.remedies.remove((number, old, new))
                self.machines[number].successors[old].append(new)
                if number not in self.down:
                    self[number].hand_over(old, new)

    # Actions

    def act(self) -> str:
        """Do something at random, and return what it was."""
        actions = {
            self.write: 8,
            self.forget: 3,
            self.join: 2,
            self.crash: 2,
            self.recover: 3,
            self.lose_disk: 1,
            self.partition: 2,
            self.heal: 2,
            self.change_faults: 1,
            self.introduce: 1,
            self.work_alone: 4,
            self.pass_time: 8,
        }
        (action,) = self.random.choices(list(actions), list(actions.values()))
        number = self.random.randrange(len(self))
        action(number)
        return f"{action.__name__} {number}"

    def join(self, _: int) -> None:
        number, chance = len(self), self.random.random
        if number == MAX_NODES:
            return
        if self.is_mesh:
            machine = Machine(writes=True, subscribes=True, coordinates=True)
        elif number == 0:
            machine = Machine(writes=False, subscribes=False, coordinates=True)
        else:
            writes = number == 1 or (number > 2 and chance() < 0.5)
            machine = Machine(writes, subscribes=not writes, polls=not writes and chance() < 0.3)
            machine.cache = MemoryCache() if chance() < 0.3 else None
        self.machines.append(machine)
        self.add()

    def write(self, number: int, name: object = None) -> None:
        if self.machines[number].writes and number not in self.down:
            rid = RID.from_string(f"{NOTE}:{number}/{name or self.random.randrange(3)}")
            self.publish(number, rid, {"written": self.clock().isoformat()})

    def publish(self, number: int, rid: RID, contents: dict[str, Any]) -> None:
        self.notes[rid] = contents
        self.unknowable.discard(rid)
        self[number].processor.handle(bundle=Bundle.generate(rid, contents, now=self.clock()))

    def notes_of(self, number: int) -> list[RID]:
        return [rid for rid in self.notes if rid.reference.startswith(f"{number}/")]

    def forget(self, number: int) -> None:
        existing = [rid for rid in self.notes_of(number) if self.notes[rid]]
        if existing and number not in self.down:
            rid = self.random.choice(existing)
            self.notes[rid] = None
            if rid in self.inherited and self.machines[number].cache:
                self.unknowable.add(rid)
            self[number].processor.handle(rid=rid, event_type=EventType.FORGET)

    def crash(self, number: int) -> None:
        if number not in self.down:
            self.kill(number)
            if self.random.random() < 0.5:
                self.restart(number)

    def recover(self, _: int) -> None:
        if self.down:
            self.restart(self.random.choice(sorted(self.down)))

    def lose_disk(self, number: int) -> None:
        self.replaced.add(self[number].identity.rid)
        self.rebuild(number)
        self.inherited.update(self.notes_of(number))
        for rid in self.notes_of(number):
            if contents := self.notes[rid]:
                self.publish(number, rid, contents)
            else:
                self.unknowable.add(rid)

    def partition(self, _: int) -> None:
        self.network.part([f"node{n}" for n in range(len(self)) if self.random.random() < 0.5])

    def heal(self, _: int) -> None:
        self.network.heal()
        self.network.deliver_late()

    def change_faults(self, _: int) -> None:
        self.network.faults = Faults(*(self.random.choice([0.0, 0.3]) for _ in range(4)))

    def introduce(self, number: int) -> None:
        """Send FORGET and NEW of a node to another one, as a program may do at any time."""
        other = self.random.randrange(len(self))
        if number in self.down or other == number or self.machines[other].polls:
            return
        caller = self[number].network.caller

        async def send() -> None:
            try:
                peer = await caller.peer(None, f"http://node{other}/koi-net")
                await caller.introduce(peer, again=True)
            except KoiError:
                return

        self[number].network.runner.spawn(send())

    def work_alone(self, number: int) -> None:
        if number not in self.down:
            self.work(number)

    def pass_time(self, _: int) -> None:
        for _ in range(self.random.choice([1, 3, 6])):
            self.wait(self.random.choice([0.0, 0.3, 1.0, 5.0, 30.0]))

    # The result

    def differences(self) -> Iterator[str]:
        """Yield what keeps the network from having converged."""
        for node, machine in zip(self.nodes, self.machines, strict=True):
            if not machine.subscribes:
                continue
            me = node.identity.rid
            for author, role in zip(self.nodes, self.machines, strict=True):
                if role.writes and author is not node:
                    for end in (node, author):
                        edge = end.graph.get_edge_profile(source=author.identity.rid, target=me)
                        if (
                            not edge
                            or edge.status != EdgeStatus.APPROVED
                            or NOTE not in edge.rid_types
                        ):
                            yield f"{end.identity.name} lacks {author.identity.name} -> {me.name}"
            for rid, contents in self.notes.items():
                bundle = node.cache.read(rid)
                if (bundle and bundle.contents) != contents and rid not in self.unknowable:
                    yield f"{me.name} has {bundle and bundle.contents} for {rid}, not {contents}"

    def converge(self, limit: float) -> float:
        """Run until there are no differences, and return the seconds; raise DivergedError."""
        seconds = 0.0
        while any(self.differences()):
            if seconds >= limit:
                raise DivergedError(f"after {limit} s: " + "; ".join(self.differences()))
            step = 0.5 if seconds < PROBE_SECONDS else 2.0 if seconds < 120 else 10.0
            self.wait(step)
            seconds += step
        return seconds


@contextmanager
def collecting_warnings(network: Network) -> Iterator[None]:
    class Collector(logging.Handler):
        def emit(self, record: logging.LogRecord) -> None:
            if found := REMEDY.search(record.getMessage()):
                old, new = (KoiNetNode(rid.rpartition(":")[2]) for rid in found.groups())
                network.remedies.append((network.current, old, new))

    logger, handler = logging.getLogger("koinode"), Collector(logging.WARNING)
    logger.addHandler(handler)
    try:
        yield
    finally:
        logger.removeHandler(handler)


def run(seed: int, directory: Path) -> float:
    """Run one schedule; return the virtual seconds from the last fault to convergence."""
    with Network(seed, directory) as network, collecting_warnings(network):
        for _ in range(3):
            network.join(0)
        actions = [network.act() for _ in range(STEPS)]
        network.network.faults = Faults()
        network.heal(0)
        for number in sorted(network.down):
            network.restart(number)
        try:
            seconds = network.converge(MAX_SECONDS)
            for _ in range(10):  # events that wait for their next attempt may undo it
                network.wait(QUIET_SECONDS / 10)
            if any(network.differences()):
                seconds += QUIET_SECONDS + network.converge(MAX_SECONDS - seconds)
            for number in range(len(network)):
                network.write(number, "probe")
            network.converge(PROBE_SECONDS)
        except DivergedError as error:
            error.add_note(", ".join(actions))
            raise
        return seconds


def main() -> int:
    parser = argparse.ArgumentParser(description="Run random schedules until they converge.")
    parser.add_argument("--first", type=int, default=0, help="the first seed")
    parser.add_argument("--count", type=int, default=1000, help="the number of seeds")
    options = parser.parse_args()
    times = []
    for seed in range(options.first, options.first + options.count):
        with tempfile.TemporaryDirectory(prefix="koi-schedule-") as directory:
            try:
                times.append(run(seed, Path(directory)))
            except DivergedError as error:
                sys.stdout.write(f"seed {seed}: {error}\n")
    sys.stdout.write(f"{len(times)} of {options.count} schedules converged")
    if times:
        sys.stdout.write(
            f", after {statistics.median(times):g} s (median), {max(times):g} s at most"
        )
    sys.stdout.write("\n")
    return int(len(times) < options.count)


if __name__ == "__main__":
    sys.exit(main())
