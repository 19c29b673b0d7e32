"""Kubo's RPC API as typed methods, as far as dpip uses it (`/api/v0`, Kubo 0.40 to 0.43).

All methods raise NotFound, RpcError (Unauthorized) and Unavailable. Paths are those of MFS, the
daemon's file system, and are absolute.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

from ..cid import CID
from ..errors import NotFound
from .http import RpcClient, RpcError

if TYPE_CHECKING:
    from collections.abc import Sequence

    from .http import Upload

TRANSFER_TIMEOUT = 3600.0
"""Timeout in seconds for calls that transfer much data, such as imports and recursive pins."""


class Kubo(RpcClient):
    """One Kubo daemon.

    Example: `Kubo("http://127.0.0.1:5001").pins()`. Thread-safe; close it when done.
    """

    # Blocks and DAGs

    def dag_import(self, car: Upload) -> None:
        """Store the blocks of a CAR file, without pinning them. CIDs do not change.

        `car` returns the chunks of the file. It may be called again for another attempt.
        """
        self.call("dag/import", upload=car, timeout=TRANSFER_TIMEOUT, pin_roots=False, stats=False)

    def block_get(self, cid: CID, *, offline: bool = False) -> bytes:
        """Return a block's data, unverified. With `offline`, the daemon does not ask its peers."""
        return self.read("block/get", cid, offline=offline)

    def block_size(self, cid: CID, *, offline: bool = False) -> int:
        """Return a block's size in bytes."""
        return int(self.call("block/stat", cid, offline=offline)["Size"])

    def block_rm(self, cids: Sequence[CID]) -> None:
        """Delete one or more blocks, not their children. Missing and pinned ones are ignored."""
        for line in self.lines("block/rm", *cids, force=True):
            problem = str(line.get("Error") or "")
            if problem and not problem.startswith("pinned"):
                raise RpcError(problem)

    def refs(self, root: CID) -> list[CID]:
        """Return the CIDs of all blocks below a root that the daemon has completely.

        `root` itself is not in the result.
        """
        lines = self.lines("refs", root, recursive=True, unique=True, offline=True)
        return [CID.parse(line["Ref"]) for line in lines if line.get("Ref")]

    # Pins

    def pin_add(self, cid: CID, name: str) -> None:
        """Pin a DAG that the daemon has completely. It does not ask its peers for blocks."""
        self.call("pin/add", cid, timeout=TRANSFER_TIMEOUT, offline=True, name=name)

    def pin_rm(self, cid: CID) -> None:
        """Remove a recursive pin. Raises NotFound if there is none."""
        self.call("pin/rm", cid, recursive=True)

    def pins(self) -> dict[CID, str]:
        """Return all recursive pins, with their names."""
        lines = self.lines("pin/ls", type="recursive", stream=True, names=True)
        return {CID.parse(line["Cid"]): line.get("Name") or "" for line in lines}

    # MFS

    def files_cp(self, cid: CID, path: str) -> None:
        """Copy a CID to a path, replacing a file there. Does not fetch blocks.

        `path` is absolute, in the daemon's mutable file system (MFS). Missing parents are created.
        """
        self.call("files/cp", f"/ipfs/{cid}", path, parents=True, force=True)

    def files_replace(self, cid: CID, path: str) -> None:
        """Copy a CID to an absolute MFS path where a directory may exist.

        Missing parents are created.
        """
        staged = f"{path}.next"
        self.files_rm(staged)
        self.files_cp(cid, staged)
        self.files_rm(path)
        self.call("files/mv", staged, path)

    def files_rm(self, path: str) -> None:
        """Remove an absolute MFS path recursively, if it exists."""
        with contextlib.suppress(NotFound):
            self.call("files/rm", path, recursive=True, force=True)

    def files_mkdir(self, path: str) -> None:
        """Create a directory and its parents, at an absolute MFS path."""
        self.call("files/mkdir", path, parents=True)

    def files_ls(self, path: str) -> list[str]:
        """Return the names in the directory at an absolute MFS path."""
        return [entry["Name"] for entry in self.call("files/ls", path).get("Entries") or ()]

    def files_cid(self, path: str) -> CID | None:
        """Return the CID at an absolute MFS path; None if it does not exist."""
        try:
            return CID.parse(self.call("files/stat", path)["Hash"])
        except NotFound:
            return None

    def files_flush(self, path: str) -> None:
        """Write the changes below an absolute MFS path to the datastore."""
        self.call("files/flush", path)

    # Names

    def name_put(self, name: str, record: bytes) -> None:
        """Publish a signed IPNS record, given as protobuf. The daemon does not need the key."""
        # Without `force` it refuses a renewal, which has the same sequence. It keeps the best.
        self.call("name/put", name, force=True, upload=lambda: [record], timeout=TRANSFER_TIMEOUT)

    def name_get(self, name: str, *, offline: bool = False) -> bytes:
        """Return the best valid record of a name. With `offline`, the daemon asks no peers."""
        return self.read("name/get", name, offline=offline)

    def uses_pubsub_for_names(self) -> bool:
        """Return whether `Pubsub.Enabled` and `Ipns.UsePubsub` are on.

        The daemon then subscribes to a name when it first resolves it, and from then on returns
        the newest record that anybody has published
        (https://specs.ipfs.tech/ipns/ipns-pubsub-router/).
        """
        return bool(self.call("name/pubsub/state").get("Enabled"))
