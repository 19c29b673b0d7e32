"""Why each file is on a page or not: the answer of `dpip rules explain`.

Nothing here knows what a step does. The page is made as for an installer, by the real steps, and
each of them says what it has changed and why (`PageStep`). So the explanation follows the page,
and a new step is explained without a line here.

Layers, such as the rules of a mirror, change a page before it is stored, and the stored page does
not tell what they have removed. So they are run once more, on a page that is fetched for this.
"""

from __future__ import annotations

import asyncio
import contextlib
from dataclasses import replace
from typing import TYPE_CHECKING, Literal, NamedTuple

from dpip.base.errors import DpipError
from dpip.base.secrets.url_secrets import hide_secrets_in_log
from dpip.node.index.extended_pages import ExtendedPages
from dpip.simple.codecs import file_key
from dpip.simple.model import File
from dpip.simple.page import FileAction, Freshness, PageRequest, Purpose, StepReason
from dpip.simple.routing import DEFAULT_SOURCE, PRIVATE, TEAM, uploads_of
from dpip.store.catalog.file_records import OWN_INDEX

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from dpip.node.core import NodeCore
    from dpip.simple.model import DroppedFile
    from dpip.simple.page import FileChange, Page, PageStep

NO_KEY = ""
"""In place of the key of a file whose hash is invalid."""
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
    remark: str = ""
    """Why there is no page, or what the explanation cannot know."""
    has_page: bool = True
    is_current: bool = False
    """Whether the index has answered, and all steps are known."""


async def explain_page(
    core: NodeCore, name: str, index_url: str, *, asks_upstream: bool
) -> PageExplanation:
    """Return the outcome for each file of a project, on the index with this key in the catalog.

    The node's own index is asked for its current page. Of another index, which only tools can ask,
    the stored page counts. Without `asks_upstream`, upstream does not learn the name.

    Raises the errors of `RuleChecks.require`: the name may be a private one of the team.
    """
    await core.rule_checks.require()
    source = await _source_of(core, name, index_url)
    route = core.index.routes().source_of(name) if index_url == OWN_INDEX else None
    if route == DEFAULT_SOURCE and not asks_upstream:
        remark = "it was not asked, because pip has another index here, such as by PIP_INDEX_URL"
        return PageExplanation(source, {}, remark, has_page=False)
    try:
        page = await _as_for_installer(core, name, index_url)
        project = await page.decode()
    except DpipError as error:
        return PageExplanation(source, {}, error.message, has_page=False)
    of_layers = await _steps_of_layers(core, page)
    is_current = of_layers is not None and not page.is_stale
    remarks = []
    if page.is_outage:
        remarks.append("it cannot be reached, so only what is stored is used")
    elif index_url != OWN_INDEX:
        remarks.append("this is its stored page; while it is down, tools get only stored files")
    if route == TEAM:
        remarks.append("it leaves out the files that the team has blocked (see `dpip rules`)")
    if of_layers is None:
        remarks.append("what a mirror or a followed index has left out of that is not known now")
    steps = [*(of_layers or ()), *await _steps_of_uploads(core, page), *page.steps()]
    files = await asyncio.to_thread(outcomes, project.files, steps)
    # A step may have put a page of its own in place of the index's, as for a snapshot.
    pages = [project, *(step.before for step in steps)]
    for dropped in dict.fromkeys(file for each in pages for file in each.dropped):
        if dropped.filename:
            files[NO_KEY, dropped.filename] = _dropped_outcome(dropped)
        else:
            remarks.append(f"it has left out a file of version {dropped.version!a}: invalid hash")
    return PageExplanation(source, files, "; ".join(remarks), is_current=is_current)


def _dropped_outcome(dropped: DroppedFile) -> FileOutcome:
    why = StepReason("index", dropped.reason, "tell the owner of the index")
    return FileOutcome(File(dropped.filename, ""), "left out", why)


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
    changed = {c.file.filename: c for c in changes if c.action is not FileAction.REMOVED}
    for file in served:
        if file.yanked is None:
            change = changed.get(file.filename)
            outcome = FileOutcome(file, "served", change.why if change else None)
        else:
            outcome = FileOutcome(file, "yanked", _why_yanked(file, changed.get(file.filename)))
        by_file[file_key(file), file.filename] = outcome
    return by_file


def _why_yanked(file: File, change: FileChange | None) -> StepReason:
    reason = file.yanked or "no reason is given"
    if change is None:
        return StepReason("index", reason)
    if change.action is FileAction.ADDED:
        # The step says why the file is there, but its publisher may have yanked it.
        return change.why._replace(text=reason)
    return change.why


def _request(name: str) -> PageRequest:
    """Return the request of the owner's pip or uv, if that has no lock file."""
    return PageRequest(
        name, Freshness.CONFIRMED, Purpose.INSTALL, prefers_unyanked=True, is_for_explanation=True
    )


async def _as_for_installer(core: NodeCore, name: str, index_url: str) -> Page:
    request = _request(name)
    if index_url == OWN_INDEX:
        return await ExtendedPages(core.pages, core.index.routes).get(request)

    async def stored() -> Page:
        # Only tools have credentials for this index, so its cache takes it for unreachable.
        page = await core.pages.of_index(index_url).get(request)
        return replace(page, is_outage=core.settings.offline)

    return await core.pages.filter(stored(), index_url, request)


async def _steps_of_uploads(core: NodeCore, page: Page) -> Sequence[PageStep]:
    """Return what the filters have done to the uploads to a public project, on their own page."""
    if page.index_url == OWN_INDEX and core.index.routes().extends(page.name):
        with contextlib.suppress(DpipError):
            uploads = await core.pages.get(_request(uploads_of(page.name)))
            return await asyncio.to_thread(uploads.steps)
    return ()


async def _steps_of_layers(core: NodeCore, page: Page) -> Sequence[PageStep] | None:
    """Return what the layers do to a page; None if they cannot get it now."""
    index = core.index
    is_of_upstream = index.routes().source_of(page.name) == DEFAULT_SOURCE
    if not (index.is_composed and page.index_url == OWN_INDEX and is_of_upstream):
        return ()
    if not page.is_outage or any(layer.has_own_pages for layer in index.layers):
        with contextlib.suppress(DpipError):
            return (await core.pages.upstream.client.source.fetch(page.name)).steps
    return None


async def _source_of(core: NodeCore, name: str, index_url: str) -> str:
    """Return where the page of a project comes from, in words."""
    if index_url != OWN_INDEX:
        # Another command has named it, and only that one knew which parts are from variables.
        return f"the index {hide_secrets_in_log(index_url)}"
    index = core.index
    source = index.routes().source_of(name)
    if source != DEFAULT_SOURCE:
        where = _NAMED_SOURCES.get(source) or f"the index {source}"
        return f"{where} (see `dpip rules route list`)"
    with contextlib.suppress(DpipError):
        if not await index.may_ask(name, index.upstream.root):
            return "an index that is followed with --only (see `dpip index list`)"
        await index.upstream.prepare()
    return f"the upstream index {index.upstream.root}".rstrip()
