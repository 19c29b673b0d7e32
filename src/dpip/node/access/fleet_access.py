"""Who belongs to the fleet, and what its members may have: public, unblocked content by hash."""

from __future__ import annotations

import asyncio
import ipaddress
from typing import TYPE_CHECKING

from dpip.errors import DpipError
from dpip.mirror.files.content_store import rebuild_archive
from dpip.simple.server.asgi import header

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterable, Sequence

    from dpip.ipfs.disk.archive_store import StoredArchive
    from dpip.mirror.catalog.file_records import FileRecord
    from dpip.node.index import Index
    from dpip.node.stores import Stores
    from dpip.simple.server.asgi import Scope

METADATA_SERVICES = {"169.254.169.254", "100.100.100.200", "fd00:ec2::254", "fd20:ce::254"}
"""Where cloud providers hand out credentials."""


class FleetAddresses:
    """The addresses that a node exchanges bytes with, in both directions.

    These are `networks`; on a LAN the private networks of its interfaces; in a cluster all private
    networks, and the addresses of the cluster's name.
    """

    def __init__(self, networks: Sequence[str], *, is_cluster: bool) -> None:
        self._networks = [ipaddress.ip_network(text, strict=False) for text in networks]
        self._is_cluster = is_cluster
        self.interfaces: list[ipaddress.IPv4Interface] = []
        self.named: set[str] = set()

    def is_allowed(self, text: str) -> bool:
        """Return whether a text is the IP address of a possible member."""
        try:
            address = ipaddress.ip_address(text)
        except ValueError:
            return False
        if (
            "%" in text
            or getattr(address, "ipv4_mapped", None)
            or str(address) in METADATA_SERVICES
        ):
            return False
        if text in self.named or any(address in network for network in self._networks):
            return True
        if address.is_loopback:
            return any(ipaddress.ip_address(one).is_loopback for one in self.named)
        if address.is_global or address.is_unspecified or address.is_multicast:
            return False
        is_on_link = any(address in one.network for one in self.interfaces)
        return is_on_link or (self._is_cluster and not address.is_link_local)

    def admits(self, scope: Scope) -> bool:
        """Return whether a request comes from a possible member, and not from a web page."""
        host = (header(scope, b"host") or "").rstrip("0123456789").rstrip(":").strip("[]")
        # Members call each other by address, which rules out DNS rebinding. Their requests have
        # a header that a browser does not send to another site without asking first.
        return (
            scope["method"] in {"GET", "HEAD"}
            and (":" in host or host.replace(".", "").isdigit())
            and any(name.startswith(b"dpip-") for name, _ in scope["headers"])
            and self.is_allowed((scope.get("client") or ("",))[0])
        )


class FleetAccess:
    """The content that a node shares. `check` raises for a blocked file, by key and name."""

    def __init__(
        self, stored: Stores, index: Index, check: Callable[[str, str], Awaitable[object]]
    ) -> None:
        self._stored = stored
        self._index = index
        self._check = check

    def may_ask_for(self, record: FileRecord) -> bool:
        """Return whether a file is public, and can be verified."""
        index = self._index
        is_private = index.is_private(record.project) or index.private_files.is_private(record.key)
        return record.key == record.sha256 and not is_private

    async def shares_page(self, project: str) -> bool:
        """Return whether peers may have upstream's page of a project."""
        return not self._index.is_private(project)

    async def shares_file(self, key: str, filename: str) -> bool:
        """Return whether peers may have a file."""
        try:
            record = self._stored.catalog.file(key, filename)
            if record is None or not self.may_ask_for(record):
                return False
            await self._check(key, filename)
        except DpipError:
            return False
        return True

    async def find(self, prefix: str, is_known: Callable[[str], bool]) -> tuple[str, int] | None:
        """Return hash and size of a shared archive; see `SharedArchives`."""
        for archive in self._stored.catalog.archives_with_prefix(prefix):
            key = archive.sha256
            if is_known(key) and await self.shares_file(key, archive.filename):
                return key, archive.size
        return None

    async def siblings(self, prefix: str, is_known: Callable[[str], bool]) -> list[str]:
        """Return the hashes of the shared archives of a project; see `SharedArchives`."""
        catalog = self._stored.catalog
        for record in await asyncio.to_thread(catalog.files_with_prefix, prefix):
            if is_known(record.key) and self.may_ask_for(record):
                names = await self.listed_files(record.project)
                stored = await self.stored_keys(names)
                return [key for key in stored if await self.shares_file(key, names[key])]
        return []

    async def listed_files(self, project: str) -> dict[str, str]:
        """Return the names of the files of a project by their key."""
        files = await asyncio.to_thread(self._stored.catalog.files, project)
        return {file.key: file.filename for file in files}

    async def stored_keys(self, keys: Iterable[str]) -> set[str]:
        """Return the keys whose files are stored here."""
        return await asyncio.to_thread(self._stored.catalog.stored_keys, keys)

    async def open(self, sha256: str) -> StoredArchive | None:
        """Return an archive that `find` has returned, rebuilt from chunks if necessary."""
        contents, record = self._stored.contents, self._stored.catalog.archive(sha256)
        found = contents.files.find(sha256, record.filename) if record else None
        return found or await asyncio.to_thread(rebuild_archive, contents, sha256)
