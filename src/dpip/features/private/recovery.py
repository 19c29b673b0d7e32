"""Lists uploads again after `state.db` was lost, from their pages in the catalog."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.features.private.packages import PrivatePackages
from dpip.simple.archive_metadata import read_distribution
from dpip.simple.codecs import decode_json_page
from dpip.simple.routing import PRIVATE, project_of
from dpip.store.content_store import ipfs_errors, opened

if TYPE_CHECKING:
    from dpip.store.databases import Databases

log = logging.getLogger(__name__)


def relist_uploads(databases: Databases) -> None:
    """List the uploads whose page and archive are left. The others are logged."""
    catalog, private = databases.catalog, PrivatePackages(databases.state)
    with opened(databases.home.root) as contents:
        for (name,) in catalog.read("SELECT name FROM projects WHERE source=?", PRIVATE):
            page = catalog.page(name)
            files = decode_json_page(page.json).files if page else ()
            project = project_of(name)
            if files and name != project and not databases.routes().extends(project):
                # Otherwise these uploads would take the name of the public project.
                private.extend(project, "recovery")
            for file in files:
                sha256 = file.sha256 or ""
                try:
                    with ipfs_errors():
                        stored = contents.files.find(sha256, file.filename) or contents.open(sha256)
                    with stored.as_file() as path:
                        private.restore_file(file, read_distribution(path, file.filename))
                except (DpipError, OSError) as error:
                    log.warning("cannot restore %s: %s", file.filename, error)
