"""Kubo, the IPFS daemon, as an additional store.

`Kubo` is the client for its RPC API. With it, `KuboBlockstore` reads blocks, `KuboEngine` makes the
daemon hold what `Holdings` lists, and `NameFollower` gets new records of IPNS names.
"""

from .blockstore import KuboBlockstore
from .engine import Holdings, KuboEngine
from .follow import NameFollower
from .rpc import Kubo

__all__ = ["Holdings", "Kubo", "KuboBlockstore", "KuboEngine", "NameFollower"]
