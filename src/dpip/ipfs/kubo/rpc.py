"""Kubo's RPC API as typed methods, as far as dpip uses it (`/api/v0`, Kubo 0.40 to 0.43).

All methods raise NotFound, RpcError (Unauthorized) and Unavailable.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Self

from ..cid import CID
from ..errors import InvalidArgument, NotFound
from .http import FilePart, RpcClient, RpcError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator
    from types import TracebackType

TRANSFER_TIMEOUT = 3600.0
"""Timeout in seconds for calls that transfer much data, such as imports and recursive pins."""


@dataclass(frozen=True, slots=True)
class FileStat:
    """An entry in the daemon's MFS. Sizes are bytes; `kind` is "file" or "directory"."""

    cid: CID
    size: int
    kind: str


class Kubo:
    """One Kubo daemon.

    Example: `Kubo("http://127.0.0.1:5001").pins()`. Thread-safe; close it when done.
    """

    def __init__(
        self, url: str = "http://127.0.0.1:5001", *, authorization: str | None = None
    ) -> None:
        self._http = RpcClient(url, authorization=authorization)

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.close()

    def close(self) -> None:
        """Close idle connections."""
        self._http.close()

    # Blocks and DAGs

    def dag_import(self, car: Callable[[], Iterable[bytes]], *, pin: bool = True) -> list[CID]:
        """Import a CAR file and return the roots that were pinned. `car` is called for the chunks.

        CIDs do not change. Raises NotFound if a root cannot be pinned, because the CAR file is
        incomplete and the daemon does not have the missing blocks.
        """
        roots: list[CID] = []
        params = [("pin-roots", _flag(pin)), ("stats", "false")]
        for line in self._http.lines(
            "dag/import", params, FilePart(car, "dpip.car"), timeout=TRANSFER_TIMEOUT
        ):
            root = line.get("Root")
            if root is None:
                continue
            if root.get("PinErrorMsg"):
                raise NotFound(f"{root['Cid']['/']} cannot be pinned: {root['PinErrorMsg']}")
            roots.append(CID.parse(root["Cid"]["/"]))
        return roots

    def block_get(self, cid: CID, *, offline: bool = False) -> bytes:
        """Return a block's data, unverified. With `offline`, the daemon does not ask its peers."""
        params = [("arg", str(cid)), ("offline", _flag(offline))]
        return b"".join(self._http.chunks("block/get", params))

    def block_size(self, cid: CID, *, offline: bool = False) -> int:
        """Return a block's size in bytes."""
        params = [("arg", str(cid)), ("offline", _flag(offline))]
        return int(self._http.call("block/stat", params)["Size"])

    def block_put(self, data: bytes, codec: str = "raw") -> CID:
        """Store a block under its sha2-256 hash and a codec name; return its CID."""
        params = [("cid-codec", codec), ("mhtype", "sha2-256"), ("allow-big-block", "true")]
        return CID.parse(self._http.call("block/put", params, FilePart(lambda: [data]))["Key"])

    def block_rm(self, cids: Iterable[CID]) -> None:
        """Delete blocks. Missing and pinned ones are ignored."""
        params = [("force", "true"), *(("arg", str(cid)) for cid in cids)]
        if len(params) == 1:
            return
        for line in self._http.lines("block/rm", params):
            problem = str(line.get("Error") or "")
            if problem and not problem.startswith("pinned"):
                raise RpcError(problem, 200)

    def refs(self, root: CID) -> list[CID]:
        """Return the CIDs of all blocks below a root that the daemon has completely."""
        flags = [(name, "true") for name in ("recursive", "unique", "offline")]
        lines = self._http.lines("refs", [("arg", str(root)), *flags])
        return [CID.parse(line["Ref"]) for line in lines if line.get("Ref")]

    def refs_local(self) -> Iterator[CID]:
        """Yield the CIDs of all blocks in the daemon's store."""
        return (CID.parse(line["Ref"]) for line in self._http.lines("refs/local"))

    # Pins

    def pin_add(self, cid: CID, name: str = "", *, offline: bool = False) -> None:
        """Pin a DAG recursively; the daemon fetches missing blocks, unless `offline`."""
        params = [("arg", str(cid)), ("offline", _flag(offline)), *_named(name)]
        self._http.call("pin/add", params, timeout=TRANSFER_TIMEOUT)

    def pin_rm(self, cid: CID) -> None:
        """Remove a recursive pin. Raises NotFound if there is none."""
        self._http.call("pin/rm", [("arg", str(cid)), ("recursive", "true")])

    def pins(self) -> dict[CID, str]:
        """Return all recursive pins, with their names."""
        params = [("type", "recursive"), ("stream", "true"), ("names", "true")]
        lines = self._http.lines("pin/ls", params)
        return {CID.parse(line["Cid"]): line.get("Name") or "" for line in lines}

    # MFS

    def files_cp(self, cid: CID, path: str) -> None:
        """Copy a CID to an absolute MFS path, replacing a file there. Does not fetch blocks."""
        params = [
            ("arg", f"/ipfs/{cid}"),
            ("arg", _mfs(path)),
            ("parents", "true"),
            ("force", "true"),
        ]
        self._http.call("files/cp", params)

    def files_replace(self, cid: CID, path: str) -> None:
        """Copy a CID to an MFS path where a directory may exist."""
        staged = f"{_mfs(path)}.next"
        self.files_rm(staged)
        self.files_cp(cid, staged)
        self.files_rm(path)
        self._http.call("files/mv", [("arg", staged), ("arg", _mfs(path))])

    def files_rm(self, path: str) -> None:
        """Remove an MFS path recursively, if it exists."""
        params = [("arg", _mfs(path)), ("recursive", "true"), ("force", "true")]
        try:
            self._http.call("files/rm", params)
        except NotFound:
            return

    def files_mkdir(self, path: str) -> None:
        """Create an MFS directory and its parents."""
        self._http.call("files/mkdir", [("arg", _mfs(path)), ("parents", "true")])

    def files_ls(self, path: str) -> list[str]:
        """Return the names in an MFS directory."""
        found = self._http.call("files/ls", [("arg", _mfs(path))])
        return [entry["Name"] for entry in found.get("Entries") or ()]

    def files_stat(self, path: str) -> FileStat:
        """Return information about an MFS path."""
        found = self._http.call("files/stat", [("arg", _mfs(path))])
        return FileStat(CID.parse(found["Hash"]), found["Size"], found["Type"])

    def files_flush(self, path: str = "/") -> None:
        """Write MFS changes to the datastore."""
        self._http.call("files/flush", [("arg", _mfs(path))])

    # Names

    def name_put(self, name: str, record: bytes) -> None:
        """Publish a signed IPNS record. The daemon does not need the key."""
        self._http.call(
            "name/put", [("arg", name)], FilePart(lambda: [record]), timeout=TRANSFER_TIMEOUT
        )

    def name_get(self, name: str) -> bytes:
        """Return the best signed record that the daemon finds for a name."""
        return b"".join(self._http.chunks("name/get", [("arg", name)]))

    def uses_pubsub_for_names(self) -> bool:
        """Return whether `Pubsub.Enabled` and `Ipns.UsePubsub` are on.

        The daemon then subscribes to a name when it first resolves it, and from then on returns
        the newest record that anybody has published
        (https://specs.ipfs.tech/ipns/ipns-pubsub-router/).
        """
        return bool(self._http.call("name/pubsub/state").get("Enabled"))


def _flag(value: bool) -> str:
    return "true" if value else "false"


def _named(name: str) -> list[tuple[str, str]]:
    return [("name", name)] if name else []


def _mfs(path: str) -> str:
    if not path.startswith("/"):
        raise InvalidArgument(f"MFS paths must be absolute: {path!r}")
    return path
