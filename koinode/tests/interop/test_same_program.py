"""One program for koi-net 2, run by koi-net 2.1.2 and by koinode: only the imports differ.

The two join each other, and each hears of the note that the other one writes.
"""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
from contextlib import ExitStack
from typing import TYPE_CHECKING

import pytest
from tests.interop.child import Child, eventually, free_port
from tests.interop.peers import require

from koinode import RID
from koinode.config import KoiNetConfig, PartialNodeConfig, PartialNodeProfile, PollerConfig
from koinode.core import PartialNode
from koinode.protocol import EdgeStatus

if TYPE_CHECKING:
    from pathlib import Path

pytestmark = pytest.mark.full

PROGRAM = '''
import json, sys
from dataclasses import dataclass
from pathlib import Path

from koi_net.components import Cache, EventQueue, KobjQueue, NodeIdentity
from koi_net.components.interfaces import HandlerType, KnowledgeHandler, ThreadedComponent
from koi_net.config import (
    FullNodeConfig, FullNodeProfile, KoiNetConfig, NodeContact, NodeProvides, ServerConfig,
)
from koi_net.core import FullNode
from koi_net.infra import depends_on
from koi_net.protocol import EdgeType, Event, EventType, KnowledgeObject, generate_edge_bundle
from rid_lib.core import ORN
from rid_lib.ext import Bundle
from rid_lib.types import KoiNetEdge, KoiNetNode

name, port, contact = json.loads(sys.argv.pop())


class Note(ORN):
    namespace = "example.note"

    def __init__(self, author: str, title: str):
        self.author, self.title = author, title

    @property
    def reference(self):
        return f"{self.author}/{self.title}"

    @classmethod
    def from_reference(cls, reference):
        return cls(*reference.split("/"))


OFFERS = [KoiNetNode, KoiNetEdge, Note]


class Config(FullNodeConfig):
    server: ServerConfig = ServerConfig(port=port)
    koi_net: KoiNetConfig = KoiNetConfig(
        node_name=name,
        node_profile=FullNodeProfile(provides=NodeProvides(event=OFFERS, state=OFFERS)),
        rid_types_of_interest=OFFERS,
        first_contact=NodeContact(**contact),
    )


@dataclass
class Greet(KnowledgeHandler):
    """What makes a node a coordinator."""

    identity: NodeIdentity
    cache: Cache
    event_queue: EventQueue
    kobj_queue: KobjQueue

    handler_type = HandlerType.Network
    rid_types = (KoiNetNode,)

    def handle(self, kobj: KnowledgeObject):
        if kobj.event_type != EventType.NEW or kobj.source != kobj.rid:
            return
        me = self.cache.read(self.identity.rid)
        self.event_queue.push(event=Event.from_bundle(EventType.NEW, me), target=kobj.rid)
        edge = generate_edge_bundle(
            source=kobj.rid, target=self.identity.rid, edge_type=EdgeType.WEBHOOK, rid_types=OFFERS
        )
        self.kobj_queue.push(bundle=edge)


@dataclass
class Listen(KnowledgeHandler):
    kobj_queue: KobjQueue

    handler_type = HandlerType.Final
    rid_types = (Note,)

    def handle(self, kobj: KnowledgeObject):
        if kobj.source is not None:
            Path("heard").write_text(kobj.rid.author)


@dataclass
class Write(ThreadedComponent):
    """Writes a new version of a note again and again, so that one comes after the subscription."""

    kobj_queue: KobjQueue

    @depends_on("kobj_worker")
    def start(self):
        super().start()

    def run(self):
        version = 0
        while not self.shutdown_signal.wait(0.5):
            version += 1
            self.kobj_queue.push(bundle=Bundle.generate(Note(name, "today"), {"version": version}))


class Node(FullNode):
    config_schema = Config
    greet = Greet
    listen = Listen
    write = Write


node = Node()
Path("rid").write_text(str(node.identity.rid))
node.run()
'''
IMPORT = re.compile(r"(?<=^from )(koi_net|rid_lib)\b", re.MULTILINE)


def run(stack: ExitStack, home: Path, release: str, contact: dict[str, str]) -> dict[str, str]:
    """Start the program; return how it is contacted."""
    home.mkdir()
    program, python = PROGRAM, str(sys.executable)
    if release == "ours":
        program = IMPORT.sub("koinode", PROGRAM)
    else:
        python = str(require("koi-net", f"koi-net-{release}/bin/python"))
    (home / "node.py").write_text(program, "utf-8")
    port = free_port()
    with (home / "log").open("w") as log:
        process = subprocess.Popen(
            [python, "node.py", json.dumps([home.name, port, contact])],
            cwd=home,
            env=os.environ | {"PRIV_KEY_PASSWORD": "secret"},
            stdout=log,
            stderr=log,
        )
    stack.callback(process.wait, 20)
    stack.callback(process.terminate)
    listening = "listening at" if release == "ours" else "Startup complete"
    eventually(lambda: listening in (home / "log").read_text("utf-8"), f"{release} starts")
    return {"rid": (home / "rid").read_text("utf-8"), "url": f"http://127.0.0.1:{port}/koi-net"}


@pytest.mark.parametrize(("first", "second"), [("2.1.2", "ours"), ("ours", "2.1.2")])
def test_a_program_runs_with_its_imports_changed(tmp_path: Path, first: str, second: str) -> None:
    with ExitStack() as stack:
        hub = run(stack, tmp_path / "first", first, {})
        run(stack, tmp_path / "second", second, hub)
        for writer, reader in (("second", "first"), ("first", "second")):
            heard = tmp_path / reader / "heard"
            eventually(lambda h=heard, w=writer: h.exists() and h.read_text() == w, heard.name)  # type: ignore[misc]


class PollingConfig(PartialNodeConfig):
    koi_net: KoiNetConfig = KoiNetConfig(node_name="reader", node_profile=PartialNodeProfile())
    poller: PollerConfig = PollerConfig(polling_interval=0.2)


class Reader(PartialNode):
    config_schema = PollingConfig


def test_partial_node_learns_of_nodes_that_join_later(tmp_path: Path) -> None:
    with Child("2.1.2", "coordinator", tmp_path / "hub") as hub:
        config = PollingConfig.load_from_yaml(tmp_path / "config.yaml")
        config.koi_net.first_contact = hub.contact
        config.save_to_yaml()
        reader = Reader(root_dir=tmp_path)
        reader.start()
        try:
            eventually(
                lambda: bool(reader.graph.get_neighbors("in", EdgeStatus.APPROVED)), "subscribed"
            )
            options = {"first_contact": hub.contact}
            with Child("2.1.2", "full", tmp_path / "later", **options) as later:
                eventually(lambda: reader.cache.exists(RID.from_string(later.rid)), "an event")
        finally:
            reader.close()
