"""RPC client and block store with a real Kubo daemon."""

from __future__ import annotations

import os
from collections.abc import Iterator
from unittest.mock import patch

import pytest
from tests.ipfs.kubo import daemon as scratch
from tests.ipfs.kubo.kubo_client import KuboClient

from dpip.ipfs.cid import CID, RAW
from dpip.ipfs.codecs import dagpb
from dpip.ipfs.errors import NotFound
from dpip.ipfs.kubo import http
from dpip.ipfs.kubo.blockstore import KuboBlockstore
from dpip.ipfs.kubo.http import RpcError

pytestmark = pytest.mark.process


@pytest.fixture
def rpc(kubo: scratch.Kubo) -> Iterator[KuboClient]:
    with KuboClient(kubo.api) as client:
        yield client


def test_blocks_round_trip(rpc: KuboClient) -> None:
    cid = rpc.block_put(b"some bytes")
    assert cid == CID.of(b"some bytes")
    assert rpc.block_get(cid, offline=True) == b"some bytes"
    assert rpc.block_size(cid) == 10
    rpc.block_rm([cid])
    with pytest.raises(NotFound):
        rpc.block_get(cid, offline=True)


def test_dag_export_and_import(kubo: scratch.Kubo, rpc: KuboClient) -> None:
    data = bytes(range(256)) * 8192
    root = CID.parse(kubo.add(data, cid_version=1, raw_leaves=True))
    car = rpc.dag_export(root)
    rpc.dag_import(lambda: [car[:1000], car[1000:]])
    rpc.pin_add(root, "test")
    assert rpc.is_pinned(root)
    assert root in set(rpc.pins())
    rpc.pin_rm(root)
    assert not rpc.is_pinned(root)


def test_incomplete_car_is_rejected(kubo: scratch.Kubo, rpc: KuboClient) -> None:
    root = CID.parse(kubo.add(os.urandom(2_400_000), cid_version=1))
    car = rpc.dag_export(root)
    leaves = [CID.v1(RAW, link.cid.multihash) for link in dagpb.decode(rpc.block_get(root)).links]
    rpc.block_rm(leaves)
    header_and_root = car[: len(car) - 2_000_000]
    with pytest.raises((NotFound, RpcError)):
        rpc.dag_import(lambda: [header_and_root])


def test_a_block_may_contain_an_earlier_request(rpc: KuboClient) -> None:
    sent, real = list[http.MultipartFile](), http.MultipartFile.__iter__

    def send(file: http.MultipartFile) -> object:
        sent.append(file)
        return real(file)

    with patch.object(http.MultipartFile, "__iter__", send):
        rpc.block_put(b"first")
    block = b"".join(sent[-1]) + b"after its last boundary"
    assert rpc.block_get(rpc.block_put(block)) == block


def test_mfs_copy(rpc: KuboClient) -> None:
    old, new = rpc.block_put(b"old"), rpc.block_put(b"new")
    rpc.files_mkdir("/dpip")
    for cid in (old, new, new):
        rpc.files_replace(cid, "/dpip/index")
        assert rpc.files_cid("/dpip/index") == cid
    rpc.files_flush("/dpip")
    rpc.files_rm("/dpip")
    assert rpc.files_cid("/dpip") is None
    rpc.files_rm("/dpip")


def test_blocks_of_the_daemon_as_a_store(rpc: KuboClient) -> None:
    store, cid, absent = KuboBlockstore(rpc), rpc.block_put(b"right"), CID.of(b"absent")
    assert (store.has(cid), store.size(cid), store.get(cid)) == (True, 5, b"right")
    assert not store.has(absent)
    for ask in (store.get, store.size):
        with pytest.raises(NotFound):
            ask(absent)
