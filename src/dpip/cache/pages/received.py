"""The content of a page that has just arrived from its index."""

from __future__ import annotations

from functools import cached_property
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from dpip.simple.model import Project
    from dpip.simple.page import PageResponse
    from dpip.store.catalog.catalog import Catalog


class ReceivedContent:
    """The `PageContent` of a response that is not in the catalog, or not yet."""

    def __init__(self, name: str, response: PageResponse, catalog: Catalog) -> None:
        self._name = name
        self._catalog = catalog
        self.response = self.head = response
        self.version = object()
        self.size = len(response.body)

    @cached_property
    def project(self) -> Project:
        """The decoded page, with what the catalog knows of its files."""
        return self._catalog.with_known_facts(self.response.decode(self._name))

    def forget_decoded(self) -> None:
        """Keep `project` in memory: all requests that have waited for this response share it."""
