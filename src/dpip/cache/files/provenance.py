"""Store provenance objects (PEP 740), so that they are available offline.

Pages keep the provenance URL of their index, as the standard requires. An object is stored
unchanged after the first request: it is small, belongs to one file, and is signed.
"""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

import msgspec

from dpip.base.errors import DpipError
from dpip.cache.files.fetchers import is_plain_http
from dpip.cache.files.metadata_files import wait_for_write
from dpip.simple.provenance import Provenance
from dpip.simple.repository import FileNotFound, NotStored, UpstreamInvalid

if TYPE_CHECKING:
    from collections.abc import Callable

    from dpip.cache.protocols import FileFetcher
    from dpip.store.catalog.catalog import Catalog
    from dpip.store.catalog.file_records import FileRecord

log = logging.getLogger(__name__)
MAX_SIZE = 4 * 2**20
"""Maximum size of an object in bytes; most have about 10 kB."""

_decoder = msgspec.json.Decoder(Provenance)


class ProvenanceStore:
    """Provenance objects by file, from the catalog or from the URL on the page."""

    def __init__(
        self, catalog: Catalog, host_of: Callable[[FileRecord], FileFetcher], *, offline: bool
    ) -> None:
        self._catalog = catalog
        self._host_of = host_of
        self._offline = offline

    async def get(self, key: str, filename: str) -> bytes:
        """Return the provenance of a listed file.

        Raises FileNotFound if it has none, NotStored, UpstreamUnavailable, UpstreamInvalid.
        """
        record = self._catalog.file(key, filename)
        if record is None or record.provenance is None:
            raise FileNotFound(f"there is no provenance of {filename[:200]!r}")
        stored = self._catalog.provenance(record)
        if stored is not None:
            return stored
        url = record.provenance
        if self._offline:
            raise NotStored(
                f"the provenance of {record.filename} is not stored, and the node is offline"
            )
        host = self._host_of(record)
        body = await host.read(url, MAX_SIZE)
        try:
            _decoder.decode(body)
        except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
            raise UpstreamInvalid(f"{url} is not a provenance object: {error}") from None
        # It has no hash, so anybody on the way to a server without HTTPS could have made it up.
        if not is_plain_http(host):
            await wait_for_write(self._catalog.put_provenance(record, body))
        return body

    async def prefetch(self, record: FileRecord) -> None:
        """Store the provenance of a downloaded file, if it is available."""
        if not (record.provenance or "").startswith(("https://", "http://")):
            return
        if is_plain_http(self._host_of(record)):
            return
        try:
            await self.get(record.key, record.filename)
        except DpipError as error:
            log.info("no provenance for %s: %s", record.filename, error.message)
