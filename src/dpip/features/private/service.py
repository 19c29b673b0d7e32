"""Private packages in a running node: their pages, uploads, tokens and operations."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from functools import partial
from typing import TYPE_CHECKING, Any

import msgspec

from dpip.base.handlers.requests import GET, POST, header, read_json
from dpip.base.handlers.responses import uncached_json
from dpip.cache.pages.freshness import FreshnessPolicy
from dpip.features.private import changes, yanks
from dpip.features.private.answers import (
    IMPORT_PROJECT,
    PUBLIC_NAMES,
    TOKEN_USES,
    UPSTREAM_HAS,
    Deletion,
    ImportedProject,
    PublicNames,
    UpstreamHas,
)
from dpip.features.private.packages import ImportedFile, PrivatePackages, PrivatePages, YankRefused
from dpip.features.private.public_names import has_project, listed_by
from dpip.features.private.recovery import reserve_unlisted_names
from dpip.features.private.uploads import PrivateUploads
from dpip.node.access.policy import Access, Route
from dpip.node.access.tokens import TokenSource
from dpip.node.index.index import NamedSource
from dpip.node.interfaces.service import Service
from dpip.node.routing import AND_BELOW
from dpip.simple.repository import CredentialsRequired, ProjectNotFound
from dpip.simple.routing import PRIVATE, uploads_of
from dpip.simple.server import UploadServer, provenance_of_upload
from dpip.simple.upload import TokenPermissions, token_from_header

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from starlette.requests import Request
    from starlette.responses import Response

    from dpip.node.access.policy import Endpoint, View
    from dpip.node.core import NodeCore
    from dpip.node.foundation import Foundation

log = logging.getLogger(__name__)
SAVE_INTERVAL = 3.0
PAGE_AGE = 1.0
"""Seconds for which the page of a private package is served without reading it again."""
POLICY = FreshnessPolicy(
    max_age=PAGE_AGE, max_absent_age=0, first_delay=0.1, max_delay=PAGE_AGE, is_local=True
)
"""The pages are made in the home, so they are cheap to read again."""


class PrivateSource(TokenSource):
    """The uploads as a source of pages, and the tokens that the owner has created."""

    def __init__(self, foundation: Foundation) -> None:
        stored = foundation.stored
        if reserve_unlisted_names(stored.state, stored.uploads):
            foundation.routes.reload()
        self.packages = PrivatePackages(stored.state)
        self.named = NamedSource(PRIVATE, PrivatePages(self.packages), POLICY)

    def permissions(self, digest: str) -> TokenPermissions | None:
        """Return what a token may do; None if it is not valid."""
        return self.packages.permissions(digest)


class PrivateService(Service):
    """The private packages of a node."""

    def __init__(self, core: NodeCore, source: PrivateSource) -> None:
        self._core = core
        self.packages = source.packages
        self.uploads = PrivateUploads(core, self.packages)
        self._page_versions: dict[str, object] = {}
        self.routes = [
            Route("/integrity/{filename}", GET, Access.PROJECTS, self._attestations),
            Route(f"/legacy{AND_BELOW}", None, Access.OWN_CREDENTIALS, self._upload_server),
            Route(yanks.PATH, POST, Access.OWN_CREDENTIALS, lambda _: self._yank),
        ]
        operation = core.changes.operation
        self.admin_handlers = [
            TOKEN_USES.handled_by(self._token_uses),
            IMPORT_PROJECT.handled_by(self.import_project),
            PUBLIC_NAMES.handled_by(self.public_names),
            UPSTREAM_HAS.handled_by(self.upstream_has),
            operation(changes.add_token),
            operation(changes.remove_token),
            operation(yanks.yank_uploads, then=self._apply_own_yank),
            operation(changes.delete_files, then=self._apply_deletion),
            operation(changes.release_uploads),
            # These return the name of the page that they have changed.
            operation(changes.add_upload, then=self.uploads.refresh),
            operation(changes.extend_project, then=self.uploads.refresh),
            operation(changes.undo_extension, then=self.uploads.refresh),
            operation(changes.give_back_project, then=self.uploads.refresh),
        ]

    def start(self, url: str) -> None:
        """Update the pages of uploads, which commands may have changed while no node ran."""
        self._core.supervisor.start("private packages", self.reload)
        save_uses = partial(asyncio.to_thread, self.packages.token_uses.save)
        self._core.supervisor.start("uses of tokens", save_uses, every=SAVE_INTERVAL)

    async def aclose(self) -> None:
        """Save when tokens were last used."""
        await asyncio.to_thread(self.packages.token_uses.save, precision=0)

    async def _token_uses(self) -> dict[str, float]:
        return await asyncio.to_thread(self.packages.token_uses.read)

    async def reload(self) -> None:
        """Update the pages of the projects whose uploads or source have changed."""
        routes = self._core.index.routes()
        copy_id = await asyncio.to_thread(self._core.stored.state.copy_id)
        with_uploads = await asyncio.to_thread(self.packages.page_versions)
        # A restored database may have lost all uploads of a project.
        for page in self._page_versions.keys() - with_uploads.keys():
            if routes.source_of(page) == PRIVATE:
                with contextlib.suppress(ProjectNotFound):
                    await self._core.pages.of_source(PRIVATE).refresh(page)
            self._page_versions.pop(page, None)
        for page, of_files in with_uploads.items():
            version = (copy_id, of_files, routes.source_of(page))
            if self._page_versions.get(page) != version:
                await self.uploads.refresh(page)
                self._page_versions[page] = version

    async def public_names(self, names: list[str]) -> AsyncIterator[PublicNames]:
        """Yield once: those names that upstream lists, or None if its list cannot be had."""
        listed = await listed_by(self._core.index.upstream, names)
        yield {"names": None if listed is None else sorted(listed)}

    async def upstream_has(self, name: str) -> AsyncIterator[UpstreamHas]:
        """Yield once: whether upstream has a project, or None if that is not known."""
        yield {"exists": await has_project(self._core.index.upstream, self._core.stored, name)}

    async def import_project(
        self, name: str, files: list[dict[str, Any]], source: str, user: str, takes_name: bool
    ) -> AsyncIterator[ImportedProject]:
        """Store and list the `ImportedFile`s of a project. Yields once, when that is done."""

        async def accept() -> list[str]:
            imported = msgspec.convert(files, list[ImportedFile])
            left_out = await self.uploads.accept_project(
                name, imported, source, user, takes_name=takes_name
            )
            await self._core.changes.reload_rules()
            return left_out

        # If the command is interrupted, what was listed must still be applied.
        yield {"left_out": await asyncio.shield(accept())}

    def _upload_server(self, _: View) -> Endpoint:
        self._core.stored.home.require_primary("an upload")
        scratch, limit = self._core.stored.contents.files.scratch, self._core.settings.max_file_size
        tokens = self._core.access.tokens
        return UploadServer(tokens, self.uploads, scratch, max_file_size=limit).answer

    async def _yank(self, request: Request) -> Response:
        stored = self._core.stored
        secret = token_from_header(header(request, b"authorization") or "")
        wanted = await read_json(request, yanks.YankRequest, yanks.MAX_REQUEST)
        if not secret or (token := await self._core.access.tokens.check_again(secret)) is None:
            raise CredentialsRequired("yanking needs a token that may upload the project")
        stored.home.require_primary("a yank")
        change = partial(yanks.yank, self.packages, wanted, token.owner, token)
        try:
            result = await asyncio.to_thread(stored.state.even_if_full, change)
        except YankRefused as error:
            log.warning("refused a yank by %s: %s", token.owner, error.message)
            raise
        await self._apply_yank(result.release)
        return uncached_json(msgspec.to_builtins(result))

    async def _apply_deletion(self, deletion: Deletion) -> None:
        for page in deletion["pages"]:
            await self.uploads.refresh(page)

    async def _apply_own_yank(self, fields: dict[str, object]) -> None:
        await self._apply_yank(msgspec.convert(fields, yanks.YankResult).release)

    async def _apply_yank(self, release: str) -> None:
        project = release.partition("==")[0]
        for page in (project, uploads_of(project)):
            await self.uploads.refresh(page)

    def _attestations(self, view: View) -> Endpoint:
        of_uploads = self.packages.attestations if view.is_reader else lambda _: None
        return partial(provenance_of_upload, of_uploads)
