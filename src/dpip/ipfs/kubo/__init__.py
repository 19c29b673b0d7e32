"""Kubo, the IPFS daemon, as an additional store.

`Kubo` is the client for its RPC API. With it, `KuboBlockstore` reads blocks, `KuboEngine` makes the
daemon hold what `Holdings` lists, and `NameFollower` gets new records of IPNS names.
"""

from .blockstore import KuboBlockstore
from .engine import Holdings, KuboEngine
from .follow import POLL_INTERVAL, NameFollower
from .rpc import Kubo

__all__ = ["POLL_INTERVAL", "Holdings", "Kubo", "KuboBlockstore", "KuboEngine", "NameFollower"]
