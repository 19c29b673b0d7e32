"""Questions about a stored page that are answered without decoding all its entries."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.store.catalog.page_values import has_text, part_of_project_in

if TYPE_CHECKING:
    from dpip.simple.model import ChooseFiles, Project
    from dpip.store.catalog.catalog import Catalog


def part_of_project(catalog: Catalog, name: str, choose: ChooseFiles) -> Project | None:
    """Return a stored page with at least the files that `choose` selects; it may have more."""
    if part := part_of_project_in(catalog.page_value(name), name, choose):
        return catalog.with_known_facts(part)
    # The page is missing, only in memory, or damaged. `Catalog.project` handles all three.
    return catalog.project(name)


def links_to_ipfs(catalog: Catalog, name: str) -> bool:
    """Return whether a snapshot or a followed index has added a file to a stored page."""
    # A search of the undecoded page rules out most pages.
    if not has_text(catalog.page_value(name), b"ipfs:"):
        return False
    return any(url.startswith("ipfs://") for url in catalog.file_urls(name).values())
