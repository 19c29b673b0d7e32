"""A Kubo daemon beside a node, and installs from it."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.ipfs.kubo import daemon as scratch
from tests.lib import programs

from dpip.ipfs.cid import CID
from dpip.ipfs.kubo.rpc import Kubo


def mounted(rpc: Kubo, name: str) -> CID | None:
    return rpc.files_cid(f"/dpip/{name}")


def install(index_url: str, into: Path) -> None:
    command = [sys.executable, "-m", "pip", "install", "--no-cache-dir", "--target", str(into)]
    subprocess.run(
        [*command, "--index-url", index_url, "demo"], check=True, capture_output=True, timeout=90
    )


@contextmanager
def fetching_kubo(folder: Path, router: str) -> Iterator[scratch.Kubo]:
    """A daemon whose only peer is the node, by delegated routing."""
    daemon = scratch.create(
        programs.require("kubo"),
        folder,
        Routing={"Type": "delegated", "DelegatedRouters": [router]},
        Ipns={"DelegatedPublishers": [router]},
        HTTPRetrieval={"Enabled": True, "TLSInsecureSkipVerify": True},
        Gateway={"NoFetch": False},
        Internal={"Bitswap": {"ProviderSearchDelay": "1ms"}},
    )
    daemon.start()
    try:
        yield daemon
    finally:
        daemon.stop()
