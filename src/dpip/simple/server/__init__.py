"""Handlers that answer package tools as an index does. Importing them loads Starlette.

    /simple/      RenderedPages          /legacy/      UploadServer
    /files/       FileServer             /integrity/   provenance_of_download, provenance_of_upload
    /pypi/        JsonResponses

They know neither routes nor access control, nor where packages are kept: pages come from a
`PageSource` (`simple/page.py`), and files from a `FileSource` (`simple/repository.py`).
"""

from dpip.simple.server.file_responses import (
    METADATA_SUFFIX,
    FileHandler,
    RequestedFile,
    ServeFile,
    file_chunks,
)
from dpip.simple.server.file_server import FileServer
from dpip.simple.server.integrity import provenance_of_download, provenance_of_upload
from dpip.simple.server.large_metadata import LargeMetadata
from dpip.simple.server.legacy_json import JsonResponses, NoVulnerabilityData
from dpip.simple.server.negotiation import PageFormat
from dpip.simple.server.page_responses import (
    STALE,
    RenderedPages,
    freshness_of,
    naming_outage,
    page_request,
    page_response,
    redirect_to_normalized,
    redirect_to_root,
)
from dpip.simple.server.page_workers import PageWorkers
from dpip.simple.server.placeholders import (
    answer_for_placeholder,
    project_of_placeholder,
    render_with_placeholders,
    tool_for_placeholders,
)
from dpip.simple.server.upload_server import UploadServer
from dpip.simple.server.user_agents import agent_of

__all__ = [
    "METADATA_SUFFIX",
    "STALE",
    "FileHandler",
    "FileServer",
    "JsonResponses",
    "LargeMetadata",
    "NoVulnerabilityData",
    "PageFormat",
    "PageWorkers",
    "RenderedPages",
    "RequestedFile",
    "ServeFile",
    "UploadServer",
    "agent_of",
    "answer_for_placeholder",
    "file_chunks",
    "freshness_of",
    "naming_outage",
    "page_request",
    "page_response",
    "project_of_placeholder",
    "provenance_of_download",
    "provenance_of_upload",
    "redirect_to_normalized",
    "redirect_to_root",
    "render_with_placeholders",
    "tool_for_placeholders",
]
