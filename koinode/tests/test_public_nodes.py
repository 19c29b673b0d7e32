"""Every name that the nodes in docs/public-nodes.md import from koi-net and rid-lib exists."""

from __future__ import annotations

from importlib import import_module

import pytest

IMPORTED = {
    "koi_net": "NodeInterface",
    "koi_net.components": (
        "Cache Effector EventQueue KobjQueue NetworkGraph NetworkResolver NodeIdentity "
        "NodeServer RequestHandler"
    ),
    "koi_net.components.interfaces": (
        "DerefHandler HandlerType KnowledgeHandler STOP_CHAIN ThreadedComponent"
    ),
    "koi_net.config": (
        "EnvConfig FullNodeConfig FullNodeProfile KoiNetConfig NodeConfig NodeContact "
        "NodeProvides ServerConfig"
    ),
    "koi_net.config.core": "EnvConfig",
    "koi_net.config.full_node": (
        "FullNodeConfig KoiNetConfig NodeProfile NodeProvides ServerConfig"
    ),
    "koi_net.context": "HandlerContext",
    "koi_net.core": "FullNode KobjQueue",
    "koi_net.entrypoints": "NodeServer",
    "koi_net.infra": "depends_on",
    "koi_net.network.request_handler": "RequestHandler",
    "koi_net.processor": "ProcessorInterface",
    "koi_net.processor.context": "HandlerContext",
    "koi_net.processor.handler": (
        "HandlerContext HandlerType KnowledgeHandler KnowledgeObject STOP_CHAIN"
    ),
    "koi_net.processor.interface": "ProcessorInterface",
    "koi_net.processor.knowledge_object": "KnowledgeObject KnowledgeSource RID",
    "koi_net.protocol": (
        "EdgeProfile EdgeType Event EventType KnowledgeObject NodeProfile generate_edge_bundle"
    ),
    "koi_net.protocol.api_models": (
        "BundlesPayload EventsPayload FetchBundles FetchManifests FetchRids ManifestsPayload "
        "PollEvents RidsPayload"
    ),
    "koi_net.protocol.consts": (
        "BROADCAST_EVENTS_PATH FETCH_BUNDLES_PATH FETCH_MANIFESTS_PATH FETCH_RIDS_PATH "
        "POLL_EVENTS_PATH"
    ),
    "koi_net.protocol.edge": "EdgeType generate_edge_bundle",
    "koi_net.protocol.event": "Event EventType",
    "koi_net.protocol.helpers": "generate_edge_bundle",
    "koi_net.protocol.knowledge_object": "KnowledgeObject",
    "koi_net.protocol.node": "NodeProfile NodeProvides NodeType",
    "rid_lib": "RID RIDType",
    "rid_lib.core": "ORN RID",
    "rid_lib.ext": "Bundle Cache Effector",
    "rid_lib.types": (
        "GithubRepo HTTPS HackMDNote KoiNetEdge KoiNetNode NormalizedText SlackChannel "
        "SlackMessage SlackUser SlackUserGroup SlackWorkspace"
    ),
}


@pytest.mark.parametrize("module", IMPORTED)
def test_the_names_can_be_imported(module: str) -> None:
    ours = import_module(".".join(["koinode", *module.split(".")[1:]]))
    assert [name for name in IMPORTED[module].split() if not hasattr(ours, name)] == []
