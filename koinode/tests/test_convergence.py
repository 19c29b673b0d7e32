"""Five nodes on a faulty network converge to the same notes.

The state machine writes, changes and forgets notes, each at the node that owns it, while requests
are lost, repeated, delayed and reordered, and nodes are killed and started again. Then the faults
end, and every node must hold exactly what the owners hold.
"""

from __future__ import annotations

import shutil
import tempfile
from collections.abc import Callable
from functools import partial
from random import Random
from typing import Any

import pytest
from hypothesis import HealthCheck, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule

from koinode import RID, Bundle, EventType, RIDType
from koinode.testing import Faults, Ring

NOTE = RIDType.from_string("orn:test.note")
COUNT = 5
NODES = st.integers(0, COUNT - 1)
NAMES = st.integers(0, 3)


class FaultyNetwork(RuleBasedStateMachine):
    @initialize(seed=st.integers(0, 1000))
    def begin(self, seed: int) -> None:
        self.directory = tempfile.mkdtemp()
        self.ring = Ring(COUNT, self.directory, rid_types=[NOTE], seed=seed)
        self.model: dict[RID, dict[str, Any]] = {}
        self.count = 0

    def _rid(self, node: int, name: int) -> RID:
        return RID.from_string(f"orn:test.note:{node}/{name}")

    @rule(node=NODES, name=NAMES)
    def write(self, node: int, name: int) -> None:
        self.count += 1
        rid, contents = self._rid(node, name), {"version": self.count}
        self.model[rid] = contents
        bundle = Bundle.generate(rid, contents, now=self.ring.clock())
        self.ring[node].processor.handle(bundle=bundle)

    @rule(node=NODES, name=NAMES)
    def forget(self, node: int, name: int) -> None:
        rid = self._rid(node, name)
        self.model.pop(rid, None)
        self.ring[node].processor.handle(rid=rid, event_type=EventType.FORGET)

    @rule(
        lost=st.sampled_from([0.0, 0.3]),
        unanswered=st.sampled_from([0.0, 0.3]),
        repeated=st.sampled_from([0.0, 0.5]),
        late=st.sampled_from([0.0, 0.3]),
    )
    def set_faults(self, lost: float, unanswered: float, repeated: float, late: float) -> None:
        self.ring.network.faults = Faults(lost, unanswered, repeated, late)

    @rule(seconds=st.sampled_from([0.0, 0.6, 5.0]))
    def pass_time(self, seconds: float) -> None:
        self.ring.step()
        self.ring.advance(seconds)

    @rule()
    def late_requests_arrive(self) -> None:
        self.ring.network.deliver_late()

    @rule(node=NODES)
    def kill_and_restart(self, node: int) -> None:
        self.ring.kill(node)
        self.ring.restart(node)

    @invariant()
    def nothing_failed(self) -> None:
        assert all(node.processor.failures == 0 for node in self.ring.nodes)

    def teardown(self) -> None:
        if not hasattr(self, "ring"):
            return
        self.ring.network.faults = Faults()
        self.ring.network.deliver_late()
        for _ in range(3):
            self.ring.advance(120.0)
            self.ring.settle()
        for node in self.ring.nodes:
            held = {rid: node.cache.read(rid) for rid in node.cache.list_rids([NOTE])}
            assert {rid: bundle.contents for rid, bundle in held.items() if bundle} == self.model
        self.ring.close()
        shutil.rmtree(self.directory, ignore_errors=True)


SEEDS = [*range(4), *(pytest.param(seed, marks=pytest.mark.full) for seed in range(4, 150))]


@pytest.mark.parametrize("seed", SEEDS)
def test_nodes_converge_after_faults(seed: int) -> None:
    """The same with plain random numbers, which repeat a case more often than Hypothesis does."""
    random, network = Random(seed), FaultyNetwork()
    network.begin(seed)
    node, name = partial(random.randrange, COUNT), partial(random.randrange, 4)
    actions: list[Callable[[], None]] = [
        lambda: network.write(node(), name()),
        lambda: network.forget(node(), name()),
        lambda: network.set_faults(
            *(random.choice([0.0, worst]) for worst in (0.3, 0.3, 0.5, 0.3))
        ),
        lambda: network.pass_time(random.choice([0.0, 0.6, 5.0])),
        network.late_requests_arrive,
        lambda: network.kill_and_restart(node()),
    ]
    for _ in range(50):
        random.choice(actions)()
    network.nothing_failed()
    network.teardown()


TestFaultyNetwork = FaultyNetwork.TestCase
TestFaultyNetwork.settings = settings(
    max_examples=5,
    stateful_step_count=25,
    deadline=None,
    suppress_health_check=list(HealthCheck),
)


class LongFaultyNetwork(FaultyNetwork):
    """The same for longer."""


TestLongFaultyNetwork = pytest.mark.full(pytest.mark.timeout(1800)(LongFaultyNetwork.TestCase))
TestLongFaultyNetwork.settings = settings(
    TestFaultyNetwork.settings, max_examples=60, stateful_step_count=50
)
