"""The files that pip would choose, where that is certain. Part of the resolver's interface.

A `PipSearch` answers a `PipRequest` from the facts of a `Resolver`, or raises `PipMayDiffer`. The
other names read what such a request is made of, and check the files that it has chosen.
"""

from dpip.resolver.fetch.downloads import MAX_TRANSFERS
from dpip.resolver.fetch.page_parser import is_standard as is_standard_page
from dpip.resolver.formats.requirement import parse as parse_dependency
from dpip.resolver.metadata.core_metadata import CoreMetadata, parse_requires_txt
from dpip.resolver.metadata.core_metadata import parse as parse_metadata
from dpip.resolver.metadata.local_archives import metadata_of_download, wheel_metadata
from dpip.resolver.metadata.records import from_metadata as dependencies_in
from dpip.resolver.search.like_pip import PipChoice, PipSearch
from dpip.resolver.search.pip_candidates import PipMayDiffer, PipRequest, admits, applies

__all__ = [
    "MAX_TRANSFERS",
    "CoreMetadata",
    "PipChoice",
    "PipMayDiffer",
    "PipRequest",
    "PipSearch",
    "admits",
    "applies",
    "dependencies_in",
    "is_standard_page",
    "metadata_of_download",
    "parse_dependency",
    "parse_metadata",
    "parse_requires_txt",
    "wheel_metadata",
]
