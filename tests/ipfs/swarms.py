"""Private swarms of Kubo daemons."""

from __future__ import annotations

import contextlib
import os
from typing import TYPE_CHECKING

from tests.ipfs.kubo import daemon as scratch
from tests.ipfs.kubo.kubo_client import KuboClient
from tests.lib import programs

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator
    from pathlib import Path

QUIET = {
    "DisableNatPortMap": True,
    "RelayClient": {"Enabled": False},
    "RelayService": {"Enabled": False},
    "EnableHolePunching": False,
    # A private swarm speaks TCP alone.
    "Transports": {
        "Network": dict.fromkeys(
            ("QUIC", "WebTransport", "WebRTCDirect", "Websocket", "Relay"), False
        )
    },
}


def members(
    folder: Path, names: Iterable[str], *, pubsub: bool, routing: str
) -> list[scratch.Kubo]:
    """Return daemons of one new swarm, not yet started."""
    secret = f"/key/swarm/psk/1.0.0/\n/base16/\n{os.urandom(32).hex()}\n"
    daemons = []
    for name in names:
        daemon = scratch.create(
            programs.require("kubo"),
            folder / name,
            Routing={"Type": routing},
            Pubsub={"Enabled": pubsub},
            Ipns={"UsePubsub": pubsub, "DelegatedPublishers": []},
            Swarm=QUIET,
        )
        (folder / name / "swarm.key").write_text(secret)
        daemons.append(daemon)
    return daemons


def connect(daemon: scratch.Kubo, to: scratch.Kubo, through: Callable[[str], str] = str) -> None:
    """Connect a daemon to another one, at `through` of its address."""
    with KuboClient(to.api) as one, KuboClient(daemon.api) as other:
        addresses = one.identity()["Addresses"]
        other.swarm_connect(through(next(text for text in addresses if "/tcp/" in text)))


@contextlib.contextmanager
def pair(
    folder: Path,
    *,
    pubsub: bool,
    routing: str = "none",
    through: Callable[[str], str] = lambda address: address,
) -> Iterator[tuple[scratch.Kubo, scratch.Kubo]]:
    """Run two daemons; the second connects to the first at `through` of its address."""
    daemons = members(folder, ("first", "second"), pubsub=pubsub, routing=routing)
    with contextlib.ExitStack() as running:
        for daemon in daemons:
            daemon.start()
            running.callback(daemon.stop)
        first, second = daemons
        connect(second, first, through)
        yield first, second
