"""The first contact is called at every start, unless it is a neighbour already."""

from __future__ import annotations

from typing import TYPE_CHECKING
from uuid import UUID

import pytest
from tests.schedules import Machine
from tests.sensors import COORDINATOR, NOTE_1, PROCESSOR, SENSOR, Sensors

from koinode import KoiNetNode
from koinode.network.contact import ANSWER_SECONDS, Contact
from koinode.responder import Responder

if TYPE_CHECKING:
    from pathlib import Path


def restart(network: Sensors, number: int, first_contact: str) -> None:
    network.kill(number)
    network.machines[number].first_contact = first_contact
    network.restart(number)
    network.run(5)


@pytest.mark.parametrize("polls", [False, True], ids=["full", "partial"])
@pytest.mark.parametrize("with_rid", [False, True], ids=["URL", "RID@URL"])
def test_changed_first_contact_is_joined(tmp_path: Path, polls: bool, with_rid: bool) -> None:
    with Sensors(tmp_path) as network:
        network.machines += [
            Machine(writes=False, subscribes=True, polls=polls),
            Machine(writes=False, subscribes=False, coordinates=True, first_contact=None),
        ]
        me, new = network.add().identity.rid, network.add().identity.rid
        network.run(10)
        assert network[3].graph.get_neighbors()
        network.kill(COORDINATOR)
        restart(network, 3, f"{new}@" * with_rid + "http://node4/koi-net")
        assert me in network[4].graph.get_neighbors()
        assert network[3].graph.delivers(new, me, type(me))


@pytest.mark.parametrize("host", ["node0", "alias"])
def test_neighbor_gets_no_second_introduction(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, host: str
) -> None:
    """It would end the subscriptions."""
    with Sensors(tmp_path) as network:
        network.network.join("alias", Responder(network[COORDINATOR]))
        caplog.set_level("INFO")
        restart(network, PROCESSOR, f"http://{host}/koi-net")
        network.run(int(2 * ANSWER_SECONDS))
        assert "introduc" not in caplog.text


@pytest.mark.parametrize("polls", [False, True], ids=["full", "partial"])
def test_configured_url_is_used_instead_of_the_one_in_the_profile(
    tmp_path: Path, polls: bool
) -> None:
    """A node may not know the address at which other machines reach it."""
    with Sensors(tmp_path) as network:
        network.machines.append(Machine(writes=True, subscribes=False, coordinates=True))
        provider = network.add()
        network.network.join("alias", Responder(provider))
        network.network.leave("node3")
        contact = f"{provider.identity.rid}@http://alias/koi-net"
        network.machines.append(
            Machine(writes=False, subscribes=True, polls=polls, first_contact=contact)
        )
        subscriber = network.add()
        network.run(10)
        network.publish(3, NOTE_1, {"text": "new"})
        network.run(5)
        assert subscriber.cache.read(NOTE_1)


@pytest.mark.parametrize("rid", [KoiNetNode("old", str(UUID(int=1))), KoiNetNode("old", "main")])
def test_rid_of_protocol_1_0_is_accepted(rid: KoiNetNode) -> None:
    assert Contact.parse(f"{rid}@http://old/koi-net").rid == rid


def test_wrong_rid_is_named(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    wrong = KoiNetNode("node0", "0" * 64)
    with Sensors(tmp_path) as network:
        restart(network, PROCESSOR, f"{wrong}@http://node0/koi-net")
        assert f"the node there is not {wrong}" in caplog.text


def test_introduction_is_repeated_if_the_contact_loses_it(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    with Sensors(tmp_path, connect=False) as network:
        network.work(SENSOR)
        assert network[COORDINATOR].processor.queue_size
        network.rebuild(COORDINATOR)
        network.run(int(ANSWER_SECONDS) + 5)
        assert network[SENSOR].identity.rid in network[COORDINATOR].graph.get_neighbors()
        assert caplog.text.count("has not answered the introduction") == 1


def test_node_that_is_its_own_first_contact_stays_quiet(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """All nodes of a network can have the same settings."""
    with Sensors(tmp_path) as network:
        caplog.set_level("INFO")
        restart(network, SENSOR, "http://node1/koi-net")
        network.run(int(2 * ANSWER_SECONDS))
        assert "introduc" not in caplog.text
