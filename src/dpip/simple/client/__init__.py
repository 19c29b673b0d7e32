"""Client for package indexes. Importing it loads aiohttp.

`IndexClient` fetches project pages, the project list and files.
`ask` and `body` send any other request to an index, and raise the same errors.
"""

from dpip.simple.client.index_client import (
    ACCEPT,
    QUICK,
    TEMPORARY_STATUSES,
    Fetched,
    FileStream,
    IndexClient,
    Range,
    decoded,
    is_retryable,
    metadata_url,
    received,
)
from dpip.simple.client.transport import ask, body

__all__ = [
    "ACCEPT",
    "QUICK",
    "TEMPORARY_STATUSES",
    "Fetched",
    "FileStream",
    "IndexClient",
    "Range",
    "ask",
    "body",
    "decoded",
    "is_retryable",
    "metadata_url",
    "received",
]
