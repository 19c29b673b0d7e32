"""Why each file is on a page or not: the answer of `dpip rules explain`.

Nothing here knows what a step does. The page is made as for an installer, by the real steps, and
each of them says what it has changed and why (`PageStep`). So the explanation cannot differ from
the page, and a new step is explained without a line here.

Layers, such as the rules of a mirror, change a page before it is stored, and the stored page does
not tell what they have removed. So they are run once more, on a page that is fetched for this.
"""

from __future__ import annotations

import asyncio
import contextlib
from dataclasses import replace
from typing import TYPE_CHECKING, Literal, NamedTuple

from dpip.base.errors import DpipError
from dpip.base.http.urls import without_credentials
from dpip.node.extended_pages import ExtendedPages
from dpip.simple.codecs import file_key
from dpip.simple.page import FileAction, Freshness, PageRequest, Purpose, StepReason
from dpip.simple.routing import DEFAULT_SOURCE, PRIVATE, TEAM
from dpip.store.catalog.file_records import OWN_INDEX

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from dpip.node.core import NodeCore
    from dpip.simple.model import File
    from dpip.simple.page import Page, PageStep

_NAMED_SOURCES = {PRIVATE: "the uploads to this node", TEAM: "the team's server"}


class FileOutcome(NamedTuple):
    """What an installer sees of one file. `why` is None if it is as the index has listed it."""

    file: File
    state: Literal["served", "yanked", "left out"]
    why: StepReason | None


class PageExplanation(NamedTuple):
    """The files that a page has or has lost, by `file_key` and file name."""

    source: str
    """Where the page comes from, in words: "the upstream index https://…"."""
    files: dict[tuple[str, str], FileOutcome]
    problem: str = ""
    """Why there is no page, or why it may lack files of which nothing is known here."""


async def explain_page(core: NodeCore, name: str, index_url: str) -> PageExplanation:
    """Return the outcome for each file of a project, on the index with this key in the catalog.

    The node's own index is asked for its current page. Of another index, which only tools can ask,
    the stored page counts.
    """
    source = await _source_of(core, name, index_url)
    try:
        page = await _as_for_installer(core, name, index_url)
        files = (await page.decode()).files
    except DpipError as error:
        return PageExplanation(source, {}, error.message)
    steps = [*await _steps_of_layers(core, page), *page.steps()]
    problem = "it cannot be reached, so its last stored page is used" if page.is_outage else ""
    return PageExplanation(source, await asyncio.to_thread(outcomes, files, steps), problem)


def outcomes(
    served: Iterable[File], steps: Sequence[PageStep]
) -> dict[tuple[str, str], FileOutcome]:
    """Return the outcomes for the files on a page, and for those that its steps have removed."""
    changes = [change for step in steps for change in step.changes()]
    by_file = {
        (file_key(change.file), change.file.filename): FileOutcome(
            change.file, "left out", change.why
        )
        for change in changes
        if change.action is FileAction.REMOVED
    }
    reasons = {c.file.filename: c.why for c in changes if c.action is not FileAction.REMOVED}
    for file in served:
        why = reasons.get(file.filename)
        if file.yanked is None:
            outcome = FileOutcome(file, "served", why)
        else:
            by_index = StepReason("index", file.yanked or "its index gives no reason")
            outcome = FileOutcome(file, "yanked", why or by_index)
        by_file[file_key(file), file.filename] = outcome
    return by_file


async def _as_for_installer(core: NodeCore, name: str, index_url: str) -> Page:
    """Return the page that the owner's pip or uv would get, if it had no lock file."""
    request = PageRequest(
        name, Freshness.CONFIRMED, Purpose.INSTALL, prefers_unyanked=True, is_for_explanation=True
    )
    if index_url == OWN_INDEX:
        return await ExtendedPages(core.pages, core.index.routes).get(request)

    async def stored() -> Page:
        # The node has no credentials for this index, so its cache takes it for unreachable.
        page = await core.pages.of_index(index_url).get(request)
        return replace(page, is_outage=core.settings.offline or core.index.upstream.health.is_down)

    return await core.pages.filter(stored(), index_url, request)


async def _steps_of_layers(core: NodeCore, page: Page) -> Sequence[PageStep]:
    """Return what the layers do to a page; nothing if they cannot get it now."""
    index = core.index
    is_layered = (
        page.index_url == OWN_INDEX and index.routes().source_of(page.name) == DEFAULT_SOURCE
    )
    can_fetch = not page.is_outage or any(layer.has_own_pages for layer in index.layers)
    if is_layered and index.is_composed and can_fetch:
        with contextlib.suppress(DpipError):
            return (await core.pages.upstream.client.source.fetch(page.name)).steps
    return ()


async def _source_of(core: NodeCore, name: str, index_url: str) -> str:
    """Return where the page of a project comes from, in words."""
    if index_url != OWN_INDEX:
        return f"the index {index_url.partition('#')[0]}"
    index = core.index
    source = index.routes().source_of(name)
    if source != DEFAULT_SOURCE:
        where = _NAMED_SOURCES.get(source) or f"the index {without_credentials(source)}"
        return f"{where} (see `dpip rules route list`)"
    with contextlib.suppress(DpipError):
        if not await index.may_ask(name, index.upstream.root):
            return "an index that is followed with --only (see `dpip index list`)"
        await index.upstream.prepare()
    return f"the upstream index {index.upstream.root}".rstrip()
