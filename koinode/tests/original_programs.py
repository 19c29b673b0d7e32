"""A full node as a program for koi-net, and a way to run such a program."""

from __future__ import annotations

from typing import Any

import pytest

FULL_NODE = """
from koinode import NodeInterface
from koinode.protocol.node import NodeProfile, NodeProvides, NodeType

node = NodeInterface(
    name="myfullnode",
    profile=NodeProfile(
        base_url="http://127.0.0.1:8000",
        node_type=NodeType.FULL,
        provides=NodeProvides(
            event=[],
            state=[]
        )
    ),
    use_kobj_processor_thread=True
)

from contextlib import asynccontextmanager
from fastapi import FastAPI

@asynccontextmanager
async def lifespan(app: FastAPI):
    node.start()
    yield
    node.stop()


app = FastAPI(lifespan=lifespan, root_path="/koi-net")

from koinode.protocol.api_models import *
from koinode.protocol.consts import *
from koinode.processor.knowledge_object import KnowledgeSource

@app.post(BROADCAST_EVENTS_PATH)
def broadcast_events(req: EventsPayload):
    for event in req.events:
        node.processor.handle(event=event, source=KnowledgeSource.External)

@app.post(POLL_EVENTS_PATH)
def poll_events(req: PollEvents) -> EventsPayload:
    events = node.network.flush_poll_queue(req.rid)
    return EventsPayload(events=events)

@app.post(FETCH_RIDS_PATH)
def fetch_rids(req: FetchRids) -> RidsPayload:
    return node.network.response_handler.fetch_rids(req)

@app.post(FETCH_MANIFESTS_PATH)
def fetch_manifests(req: FetchManifests) -> ManifestsPayload:
    return node.network.response_handler.fetch_manifests(req)

@app.post(FETCH_BUNDLES_PATH)
def fetch_bundles(req: FetchBundles) -> BundlesPayload:
    return node.network.response_handler.fetch_bundles(req)
"""
DEPRECATED = pytest.mark.filterwarnings("ignore:The `root_path` parameter is deprecated")


def run(program: str) -> dict[str, Any]:
    names: dict[str, Any] = {"__name__": "original"}
    exec(compile(program, "original", "exec"), names)
    return names
