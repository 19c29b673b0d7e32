"""How plain pip and uv come to print why a release is withheld (docs/design.md#placeholders).

Of a release that is missing from a page, they say only "no matching version". So these two tools
get a *placeholder* for it: a yanked wheel with a name of its own, which does not exist.

    the tool              it prints the reason, because
    needs a range         uv quotes why a release is yanked
    has an exact version  it reads the metadata, whose `Name` is the reason; both quote such a name
    reads no metadata     it asks for the wheel, and gets 403 with the reason as the phrase

Both tools skip a release with a wrong name, and go on to other versions. So they choose what they
would choose without the placeholder, and none gets into a lock file. An error for the metadata
would end the search. And the real files cannot stay on the page as yanked: a tool that has one in
its cache would install it for an exact version.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING
from urllib.parse import quote

from msgspec import structs

from dpip.base.errors import DpipError
from dpip.base.handlers.responses import uncached
from dpip.simple.codecs import render, served_urls
from dpip.simple.filenames import parse_version
from dpip.simple.model import File, is_valid_name
from dpip.simple.names import project_from_filename, version_in
from dpip.simple.page import PageRequest
from dpip.simple.repository import FileNotFound
from dpip.simple.server.user_agents import agent_of

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence

    from packaging.version import Version
    from starlette.requests import Request
    from starlette.responses import Response

    from dpip.simple.codecs.rendering import RenderedPage
    from dpip.simple.page import Page, PageSource
    from dpip.tools import UserAgent

_SUFFIX = "-0withheld-py3-none-any.whl"
_METADATA = ".metadata"
_HINT = "to leave a blocked release, see `dpip outdated`"


class ReleaseWithheld(DpipError):
    """The release is blocked or in cooldown, and a tool has asked for its placeholder."""

    slug = "withheld"
    http_status = 403
    has_public_urls = True
    default_hint = "see `dpip rules explain NAME`"


def tool_for_placeholders(request: Request, page: Page) -> UserAgent | None:
    """Return the client if a page needs placeholders, and it is known to skip them.

    `page` has passed all filters. The User-Agent of `request` names the tool.
    """
    agent = agent_of(request)
    return agent if page.withheld_releases and agent.skips_placeholders else None


def render_with_placeholders(
    page: Page, tool: UserAgent, urls: Sequence[str] | None = None, folder: str = ""
) -> RenderedPage:
    """Render a page as `render` does, with placeholders whose links start with `folder`. Blocks.

    `tool` is from `tool_for_placeholders`. With an empty `folder`, the links are relative to the
    page.
    """
    project, placeholders = page.content.project, _placeholders(page)
    offered = set(filter(None, (parse_version(version_in(x.filename)) for x in project.files)))
    placeholders = {x: file for x, file in placeholders.items() if _changes_no_choice(x, offered)}
    finals = [version for version in placeholders if not version.is_prerelease]
    if not tool.quotes_yank_reasons and finals and not project.files:
        # pip never says why a release is yanked, but it tries one that is not.
        placeholders[max(finals)] = structs.replace(placeholders[max(finals)], yanked=None)
    files = list(placeholders.values())
    links = [*(served_urls(project.files) if urls is None else urls)]
    links += [folder + quote(file.filename) for file in files]
    # A project in quarantine would be rendered without any file.
    status = "active" if project.status == "quarantined" else project.status
    versions = (*project.versions, *map(str, placeholders))
    listed = replace(project, files=(*project.files, *files), versions=versions, status=status)
    return render(listed, links)


def _changes_no_choice(withheld: Version, offered: Collection[Version]) -> bool:
    """Return whether tools choose the same among the `offered` versions beside a placeholder."""
    if withheld in offered:
        return False  # An extended project may have a release from two pages.
    if withheld.is_prerelease:
        return True
    # pip takes a pre-release only if no final version matches, and a yanked one counts for that.
    newest = max(offered, default=None)
    return newest is None or not newest.is_prerelease


def project_of_placeholder(path: str) -> str | None:
    """Return the project, if a path ends with the name of a placeholder or of its metadata."""
    filename = path.rpartition("/")[2].removesuffix(_METADATA)
    name = project_from_filename(filename) if filename.endswith(_SUFFIX) else None
    return name if name and is_valid_name(name) else None


async def answer_for_placeholder(pages: PageSource, name: str, path: str) -> Response:
    """Return the metadata of a placeholder. For the wheel, raises ReleaseWithheld.

    `name` is the project that `project_of_placeholder` finds in the request's `path`.
    """
    filename = path.rpartition("/")[2].removesuffix(_METADATA)
    for version, file in _placeholders(await pages.get(PageRequest(name))).items():
        if file.filename != filename:
            continue
        reason = file.yanked or ""
        if not path.endswith(_METADATA):
            raise ReleaseWithheld(reason)
        # pip would take square brackets for markup.
        reason = reason.replace("[", "(").replace("]", ")")
        # pip's sentence is: "has inconsistent Name: expected 'six', but metadata has '…'".
        notice = f"a notice from dpip in place of the package: {reason}; {_HINT}"
        metadata = f"Metadata-Version: 2.1\nName: {notice}\nVersion: {version}\n"
        return uncached(metadata.encode(), "text/plain")
    raise FileNotFound("this release is no longer withheld; try again")


def _placeholders(page: Page) -> dict[Version, File]:
    placeholders = {}
    for release in page.withheld_releases:
        if (version := parse_version(release.version)) is None:
            # No tool would install it.
            continue
        placeholders[version] = File(
            f"{page.name.replace('-', '_')}-{version}{_SUFFIX}",
            url="",
            size=0,
            # Tools that were told to exclude new releases complain of a file without a time.
            upload_time=release.upload_time,
            yanked=release.reason,
        )
    return placeholders
