"""Nodes written for koi-net 1.0 and 1.1: a module-level node, and FastAPI routes of their own."""

from __future__ import annotations

import threading
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any

import pytest
import uvicorn
from fastapi import APIRouter, FastAPI
from tests import raw
from tests.nodes import served, until

from koinode import RID, Bundle, NodeInterface
from koinode.components import HandlerContext
from koinode.config import CoordinatorConfig, FullNodeConfig, KoiNetConfig, NodeConfig, ServerConfig
from koinode.core import Coordinator
from koinode.processor.handler import HandlerType
from koinode.processor.knowledge_object import KnowledgeObject, KnowledgeSource
from koinode.protocol.api_models import (
    BundlesPayload,
    EventsPayload,
    FetchBundles,
    FetchManifests,
    FetchRids,
    ManifestsPayload,
    PollEvents,
    RidsPayload,
)
from koinode.protocol.consts import (
    BROADCAST_EVENTS_PATH,
    FETCH_BUNDLES_PATH,
    FETCH_MANIFESTS_PATH,
    FETCH_RIDS_PATH,
    POLL_EVENTS_PATH,
)
from koinode.protocol.edge import EdgeStatus
from koinode.protocol.node import NodeProfile, NodeProvides, NodeType
from koinode.types import HackMDNote, KoiNetNode

if TYPE_CHECKING:
    from collections.abc import AsyncIterator
    from pathlib import Path


class Config(NodeConfig):
    koi_net: KoiNetConfig = KoiNetConfig(
        node_name="old",
        node_profile=NodeProfile(
            node_type=NodeType.FULL, provides=NodeProvides(event=[HackMDNote], state=[HackMDNote])
        ),
    )


def application(node: NodeInterface) -> FastAPI:
    """The routes that every node of koi-net 1.0 has."""

    @asynccontextmanager
    async def lifespan(_: FastAPI) -> AsyncIterator[None]:
        node.start()
        yield
        node.stop()

    app = FastAPI(lifespan=lifespan)
    router = APIRouter(prefix="/koi-net")

    @router.post(BROADCAST_EVENTS_PATH)
    async def broadcast_events(req: EventsPayload) -> None:
        for event in req.events:
            node.processor.handle(event=event, source=KnowledgeSource.External)

    @router.post(POLL_EVENTS_PATH)
    async def poll_events(req: PollEvents) -> EventsPayload:
        assert req.rid is not None
        return EventsPayload(events=node.network.flush_poll_queue(req.rid))

    @router.post(FETCH_RIDS_PATH)
    async def fetch_rids(req: FetchRids) -> RidsPayload:
        return node.network.response_handler.fetch_rids(req)

    @router.post(FETCH_MANIFESTS_PATH)
    async def fetch_manifests(req: FetchManifests) -> ManifestsPayload:
        return node.network.response_handler.fetch_manifests(req)

    @router.post(FETCH_BUNDLES_PATH)
    async def fetch_bundles(req: FetchBundles) -> BundlesPayload:
        return node.network.response_handler.fetch_bundles(req)

    app.include_router(router)
    return app


def test_routes_with_models_sign_their_responses(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)

    class HubConfig(CoordinatorConfig):
        server: ServerConfig = ServerConfig(port=0)

    class Hub(Coordinator):
        config_schema = HubConfig

    hub = Hub(root_dir=tmp_path / "hub")
    assert not hub.node.envelopes.allow_unsigned
    hub.start()
    config = Config.load_from_yaml("config.yaml")
    web = uvicorn.Server(uvicorn.Config("", port=0, log_level="warning"))
    listener = web.config.bind_socket()
    config.server.port = listener.getsockname()[1]
    config.koi_net.node_profile.base_url = config.server.url
    config.koi_net.first_contact = hub.config.server.url
    node: Any = NodeInterface(config=config, use_kobj_processor_thread=True)  # type: ignore[call-arg]
    web.config.app = application(node)
    serving = threading.Thread(target=web.run, kwargs={"sockets": [listener]})
    serving.start()
    try:
        assert until(
            lambda: all(
                other.identity.rid in one.graph.get_neighbors(direction, status=EdgeStatus.APPROVED)
                for one, other in ((hub, node), (node, hub))
                for direction in ("in", "out")
            )
        )
        note = Bundle.generate(HackMDNote("n"), {"title": "Plan"})
        node.processor.handle(bundle=note)
        node.processor.flush_kobj_queue()
        found, provider = hub.resolver.fetch_remote_bundle(note.rid)
        assert (found, provider) == (note, node.identity.rid)
        stranger = KoiNetNode.generate("stranger")
        hub.kobj_queue.push(
            bundle=Bundle.generate(stranger, NodeProfile(node_type=NodeType.PARTIAL))
        )
        assert until(lambda: node.cache.exists(stranger))
    finally:
        web.should_exit = True
        serving.join()
        node.close()
        hub.close()


@pytest.mark.parametrize("allow_unsigned", [True, False])
def test_routes_with_models_refuse_what_must_be_signed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, *, allow_unsigned: bool
) -> None:
    monkeypatch.chdir(tmp_path)
    config = Config.load_from_yaml("config.yaml")
    config.koi_net.allow_unsigned = allow_unsigned
    node: Any = NodeInterface(config=config, use_kobj_processor_thread=True)  # type: ignore[call-arg]
    keyed = raw.Peer(name="keyed")
    node.processor.handle(bundle=Bundle.generate(RID.from_string(keyed.rid), keyed.profile))
    node.processor.flush_kobj_queue()
    web = uvicorn.Server(uvicorn.Config(application(node), port=0, log_level="warning"))
    listener = web.config.bind_socket()
    url = f"http://127.0.0.1:{listener.getsockname()[1]}/koi-net"
    serving = threading.Thread(target=web.run, kwargs={"sockets": [listener]})
    serving.start()
    try:
        assert until(lambda: web.started)
        requests: dict[str, Any] = {
            BROADCAST_EVENTS_PATH: {"events": []},
            POLL_EVENTS_PATH: {"rid": str(KoiNetNode.generate("keyless"))},
            FETCH_RIDS_PATH: {},
        }
        statuses = {raw.post(url, path, body).status for path, body in requests.items()}
        assert statuses == {200 if allow_unsigned else 422}
        assert raw.post(url, POLL_EVENTS_PATH, {"rid": keyed.rid}).status == 422
    finally:
        web.should_exit = True
        serving.join()
        node.close()


def test_a_node_of_1_1_registers_handlers_with_a_context(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    node: Any = NodeInterface(config=Config.load_from_yaml("config.yaml"))  # type: ignore[call-arg]
    seen = []
    hub = KoiNetNode.generate("hub")

    def listen(ctx: HandlerContext, kobj: KnowledgeObject) -> None:
        seen.append((ctx.identity.rid, kobj.rid, ctx.graph.get_edge(ctx.identity.rid, hub)))

    node.pipeline.register_handler(HandlerType.Bundle, rid_types=[HackMDNote])(listen)

    try:
        note = Bundle.generate(HackMDNote("n"), {"title": "Plan"})
        node.processor.handle(bundle=note)
        node.processor.flush_kobj_queue()
        assert seen == [(node.identity.rid, note.rid, None)]
        assert node.effector.deref(note.rid) == note
        assert isinstance(node.config, FullNodeConfig)
    finally:
        node.close()


def test_a_copy_of_a_broadcast_to_a_route_with_models_has_no_effect(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    config: Any = Config.load_from_yaml("config.yaml")
    node: Any = NodeInterface(config)  # type: ignore[call-arg]
    peer = raw.Peer()
    payload = {"type": "events_payload", "events": peer.introduction()}
    body = raw.compact(peer.envelope(payload, str(node.identity.rid)))
    for _ in range(2):
        for event in node.read_signed(body, EventsPayload).request.events:
            node.processor.handle(event=event, source=KnowledgeSource.External)
    assert node.processor.queue_size == len(payload["events"])
    node.close()


def test_the_server_of_1_1_serves_the_configured_path(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    config = Config.load_from_yaml("config.yaml")
    config.server.path = "/hub"
    node: Any = NodeInterface(config=config)  # type: ignore[call-arg]
    apps = []
    with monkeypatch.context() as patch:
        patch.setattr(uvicorn.Server, "run", lambda web: apps.append(web.config.app))
        patch.setattr("logging.basicConfig", lambda **_: None)
        node.server.run()
    with served(apps[0]) as port:
        assert raw.post(f"http://127.0.0.1:{port}/hub", FETCH_RIDS_PATH, {}).status == 200
    node.close()
