"""Make a Kubo daemon hold what a store holds.

There is no queue. `sync` compares what is wanted with what the daemon has, and sends or releases
the difference. So it does not matter what was missed while the daemon was down, or that its
repository was replaced. DAGs are sent as CAR files, which preserves their CIDs. IPNS records are
signed already, so keys never reach the daemon.

A daemon may have other users. What belongs to one store is marked with its `owner`, and nothing
else is ever released:

    pins named "dpip OWNER"
    /dpip/.held/OWNER/INDEX@ROOT    in MFS, for each root of an index
    /dpip/.held/OWNER/INDEX@record  in MFS, the owner's last record: Kubo forgets expired ones
    /dpip/INDEX                     in MFS, its current root

Kubo's garbage collection keeps those blocks below MFS that the daemon has, and fetches no others.
That is how it holds a part of an index.

The roots of an index are released last, and only once the record that replaces them is in place.
"""

from __future__ import annotations

import contextlib
from dataclasses import dataclass, field
from functools import partial
from itertools import chain, islice
from typing import TYPE_CHECKING

from .. import car
from ..blockstore import Block
from ..cid import CID
from ..errors import ArchiveUnreadable, IpfsError, NotFound, Unavailable
from ..unixfs.traverse import difference, walk
from .http import RpcError, Unauthorized

if TYPE_CHECKING:
    from collections.abc import (
        Callable,
        Collection,
        Container,
        Iterable,
        Iterator,
        Mapping,
        Sequence,
    )

    from ..blockstore import Blockstore
    from .rpc import Kubo

MFS_ROOT = "/dpip"
REMOVED_AT_ONCE = 200
_RECORD = "record"


@dataclass(frozen=True, slots=True)
class Holdings:
    """What a daemon is to hold."""

    pins: Sequence[CID] = ()
    """Roots of complete DAGs."""
    indexes: Mapping[str, Sequence[CID]] = field(default_factory=dict)
    """The roots of each index, the current one first. Those that are not in `pins` are partial."""
    parts: Sequence[CID] = ()
    """The blocks below partial roots, without those of `pins`."""
    linked: Container[CID] = ()
    """What these blocks link to."""
    own_records: Mapping[str, bytes] = field(default_factory=dict)
    """IPNS records by name."""
    other_records: Mapping[str, bytes] = field(default_factory=dict)
    """Records of other people's names. The daemon may refuse them, as it may know newer ones."""
    ahead: Collection[str] = ()
    """Own indexes of which the daemon may have a newer version than the store. That one stays."""


class KuboEngine:
    """Sends the content of `store` to one daemon. Not for concurrent use.

    `owner` is a name without slashes. It marks this engine's pins and MFS folder, so that several
    can share a daemon.
    """

    def __init__(self, kubo: Kubo, store: Blockstore, owner: str) -> None:
        self._kubo = kubo
        self._store = store
        self._pin_name = f"dpip {owner}"
        self._held = f"{MFS_ROOT}/.held/{owner}"
        self._sent: set[CID | bytes] = set()
        """Parts and records, which the daemon cannot be asked for cheaply."""
        self._stopped = False

    def stop(self) -> None:
        """End a running `sync` soon, with Unavailable. May be called from any thread."""
        self._stopped = True

    def is_known(self) -> bool:
        """Return whether the daemon's repository has seen a `sync`. Raises IpfsError."""
        return self._kubo.files_cid(self._held) is not None

    def forget(self) -> None:
        """Send parts and records again in the next `sync`: the network forgets records."""
        self._sent.clear()

    def own_names(self) -> list[str]:
        """Return the names whose records this owner has left in the daemon. Raises IpfsError."""
        held = self._kubo.files_ls(self._held) if self.is_known() else []
        return [name for name, _, what in (x.partition("@") for x in held) if what == _RECORD]

    def records_of(self, name: str) -> list[bytes]:
        """Return the unverified records that the daemon has of an own name. Raises IpfsError."""
        found = []
        with contextlib.suppress(NotFound, RpcError):
            found.append(self._kubo.name_get(name, offline=True))
        if (cid := self._kubo.files_cid(f"{self._held}/{name}@{_RECORD}")) is not None:
            found.append(self._kubo.block_get(cid, offline=True))
        return found

    def sync(self, wanted: Holdings) -> None:
        """Send what the daemon lacks, and release what is no longer wanted.

        `wanted` is everything that the daemon is to hold for this owner, not only the changes. One
        failure does not keep the rest from being done, unless the daemon is unavailable. Raises
        IpfsError.
        """
        if not self.is_known():
            self.forget()
            self._kubo.files_mkdir(self._held)
        failure: IpfsError | None = None
        for step in self._steps(wanted):
            self._check_stopped()
            try:
                step()
            except IpfsError as error:
                is_down = isinstance(error, Unavailable | Unauthorized)
                if is_down and not isinstance(error, ArchiveUnreadable):
                    raise
                failure = failure or error
        if failure is not None:
            raise failure

    def _steps(self, wanted: Holdings) -> Iterator[Callable[[], None]]:
        pinned, held = self._kubo.pins(), set(self._kubo.files_ls(self._held))
        pins = dict.fromkeys(cid.to_v1() for cid in wanted.pins)
        names = {roots[0].to_v1(): name for name, roots in wanted.indexes.items()}
        has = {cid.to_v1() for cid in pinned}
        for root in pins:
            if root not in has:
                yield partial(self._pin, root, names.get(root), has)
        # A name must not lead to an index of which the daemon has only a part.
        lacking = {name for root, name in names.items() if root in pins and root not in has}
        for name, roots in wanted.indexes.items():
            yield partial(self._hold, name, roots, held)
            if name not in wanted.ahead and name not in lacking:
                yield partial(self._mount, name, roots[0])
        yield partial(self._send_parts, wanted.parts)
        for name, record in wanted.own_records.items():
            if name not in lacking:
                yield partial(self._put_own_record, name, record)
        for name, record in wanted.other_records.items():
            yield partial(self._put_other_record, name, record)
        yield from self._releases(wanted, pinned, held)

    def _releases(
        self, wanted: Holdings, pinned: Mapping[CID, str], held: Iterable[str]
    ) -> Iterator[Callable[[], None]]:
        unsent = {name for name, record in wanted.own_records.items() if record not in self._sent}
        needed = {cid.to_v1() for cid in wanted.pins}
        for entry in held:
            name, _, root = entry.partition("@")
            if root == _RECORD:
                if name not in wanted.indexes and name not in wanted.ahead:
                    yield partial(self._kubo.files_rm, f"{self._held}/{entry}")
            elif name in unsent or name in wanted.ahead:
                needed.add(CID.parse(root).to_v1())
            elif root not in map(str, wanted.indexes.get(name, ())):
                if name not in wanted.indexes:
                    yield partial(self._kubo.files_rm, f"{MFS_ROOT}/{name}")
                yield partial(self._kubo.files_rm, f"{self._held}/{entry}")
        for cid, pin_name in pinned.items():
            if pin_name == self._pin_name and cid not in needed:
                yield partial(self._unpin, cid, is_mounted=cid in wanted.linked, parts=wanted.parts)

    def _pin(self, root: CID, index: str | None, pinned: set[CID]) -> None:
        """Pin a DAG, and add it to `pinned`. Of an index, the changes may be enough to send."""
        base = self._kubo.files_cid(f"{MFS_ROOT}/{index}") if index else None
        try:
            if base is not None:
                self._send(root, lambda: difference(self._store, root, base))
            self._kubo.pin_add(root, self._pin_name)
        except (NotFound, RpcError):
            self._send(root, lambda: walk(self._store, root))
            self._kubo.pin_add(root, self._pin_name)
        pinned.add(root)

    def _unpin(self, root: CID, *, is_mounted: bool, parts: Iterable[CID]) -> None:
        """Remove a pin. Blocks that MFS would keep are deleted, unless pinned or among `parts`."""
        needed = {part.multihash for part in parts}
        below = [root, *self._kubo.refs(root)] if is_mounted else []
        blocks = (cid for cid in below if cid.multihash not in needed)
        self._kubo.pin_rm(root)
        while some := list(islice(blocks, REMOVED_AT_ONCE)):
            self._kubo.block_rm(some)

    def _hold(self, name: str, roots: Sequence[CID], held: Container[str]) -> None:
        for root in roots:
            if f"{name}@{root}" not in held:
                self._send(root, partial(self._blocks, [root]))
                self._kubo.files_cp(root, f"{self._held}/{name}@{root}")

    def _mount(self, name: str, root: CID) -> None:
        if self._kubo.files_cid(f"{MFS_ROOT}/{name}") != root:
            self._kubo.files_replace(root, f"{MFS_ROOT}/{name}")
            self._kubo.files_flush(MFS_ROOT)

    def _send_parts(self, parts: Sequence[CID]) -> None:
        if new := [cid for cid in parts if cid not in self._sent]:
            self._send(new[0], partial(self._blocks, new))
        # Parts that are no longer wanted may be collected by the daemon.
        self._sent = set(chain(parts, (one for one in self._sent if isinstance(one, bytes))))

    def _put_own_record(self, name: str, record: bytes) -> None:
        if record not in self._sent:
            try:
                self._kubo.name_put(name, record)
            except (RpcError, NotFound) as error:
                raise RpcError(f"the IPNS record of {name}: {error}") from None
            cid = CID.of(record)
            self._send(cid, lambda: [Block(cid, record)])
            self._kubo.files_cp(cid, f"{self._held}/{name}@{_RECORD}")
            self._sent.add(record)

    def _put_other_record(self, name: str, record: bytes) -> None:
        if record not in self._sent:
            with contextlib.suppress(RpcError, NotFound):
                self._kubo.name_put(name, record)
            self._sent.add(record)

    def _blocks(self, cids: Iterable[CID]) -> Iterator[Block]:
        return (Block(cid, self._store.get(cid)) for cid in cids)

    def _send(self, root: CID, blocks: Callable[[], Iterable[Block]]) -> None:
        def chunks() -> Iterator[bytes]:
            for chunk in car.write([root], blocks()):
                self._check_stopped()
                yield chunk

        self._kubo.dag_import(chunks)

    def _check_stopped(self) -> None:
        if self._stopped:
            raise Unavailable("the node is stopping")
