"""Configuration files as koi-net has written them, and the classes that read them."""

from __future__ import annotations

from pydantic import BaseModel

from koinode.config import (
    FullNodeConfig,
    FullNodeProfile,
    KoiNetConfig,
    NodeConfig,
    NodeProvides,
    ServerConfig,
)
from koinode.rid import KoiNetEdge, KoiNetNode
from koinode.types import HackMDNote, SlackUser

HUB = "orn:koi-net.node:coordinator+" + "ab" * 32
WRITTEN_BY_2_1 = f"""\
server:
  host: 127.0.0.1
  port: 8081 # behind nginx
  path: /koi-net
koi_net:
  node_name: sensor
  node_rid:
  node_profile:
    '@context': orn:koi-net.context:koi-net.node
    base_url: https://example.com/koi-net
    node_type: FULL
    provides:
      event:
      - orn:hackmd.note
      state: []
    public_key:
  rid_types_of_interest:
  - orn:koi-net.node
  cache_directory_path: .rid_cache
  private_key_pem_path: priv_key.pem
  event_worker:
    queue_timeout: 0.1
    max_buf_len: 5
    max_wait_time: 1.0
  kobj_worker:
    queue_timeout: 0.1
  first_contact:
    rid:
      {HUB}
    url: http://127.0.0.1:8080/koi-net
notes:
  limit: 7
"""
WRITTEN_BY_1_0 = """\
server:
  host: 127.0.0.1
  port: 8002
  path: /koi-net
koi_net:
  node_name: processor
  node_rid: orn:koi-net.node:processor+5f1c1a1e-9d3c-4f0e-8a59-0c8a4ad3a3c1
  node_profile:
    base_url: http://127.0.0.1:8002/koi-net
    node_type: FULL
    provides:
      event: []
      state: []
  cache_directory_path: .rid_cache
  event_queues_path: event_queues.json
  first_contact: http://127.0.0.1:8000/koi-net
index_path: db/index.db
"""


class Notes(BaseModel):
    limit: int = 5
    authors: list[SlackUser] = []


class SensorConfig(FullNodeConfig):
    koi_net: KoiNetConfig = KoiNetConfig(
        node_name="sensor",
        node_profile=FullNodeProfile(provides=NodeProvides(event=[HackMDNote])),
        rid_types_of_interest=[KoiNetNode, KoiNetEdge],
    )
    notes: Notes = Notes()
    server: ServerConfig = ServerConfig(port=8077)


class OldConfig(NodeConfig):
    index_path: str
