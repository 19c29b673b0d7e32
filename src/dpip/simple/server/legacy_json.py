"""Legacy JSON API: `/pypi/<name>/json`, `/pypi/<name>/<version>/json` and `/packages/…`.

Contains what mirroring programs need: names, versions, the serial, and files with hashes, sizes,
upload times and yanked status; for a single version also what poetry needs of its metadata. File
URLs start with `/packages/`, because bandersnatch accepts no others; the files are the same as
under `/files/`.

The public index also lists vulnerabilities here. The node does not know them, and no answer may
look as if there were none.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import replace
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

import msgspec
from cachetools import LRUCache
from packaging.version import Version
from starlette.responses import Response

from dpip.base.errors import DpipError
from dpip.base.handlers.fair_shares import SharedThreads
from dpip.base.handlers.requests import CROSS_SITE, PUBLIC_URL, header
from dpip.simple.archive_metadata import parse_fields
from dpip.simple.codecs.rendering import file_key, served_urls
from dpip.simple.filenames import parse_version
from dpip.simple.model import is_valid_name
from dpip.simple.names import normalize, version_in
from dpip.simple.page import LOCKED_FILES, LockedFiles, PageRequest, Purpose
from dpip.simple.repository import FileNotFound, ProjectNotFound, UpstreamInvalid
from dpip.simple.server.user_agents import agent_of

if TYPE_CHECKING:
    from collections.abc import Hashable, Iterable, Mapping, Sequence

    from starlette.requests import Request

    from dpip.simple.model import File, Project
    from dpip.simple.page import Page, PageSource, RunInThread

ReadMetadata = Callable[[str, str], Awaitable[bytes]]
"""Returns the metadata file of the archive that has a key and a name."""

ANSWERS, ANSWERS_PER_CLIENT = 8, 4
"""Answers that are made at once. Each holds a page and a metadata file in memory."""
MAX_KEPT_FILES = 5000
"""Files of the releases that were described last, and are kept apart from their pages."""
MAX_SDIST_FOR_LINKS = 1_000_000
"""Bytes of the largest source distribution that is downloaded only for its project's URLs."""
UNKNOWN_TIME = "1970-01-01T00:00:00Z"
"""Used if the upload time is unknown, because clients require one."""
UNKNOWN_VULNERABILITIES = "unknown: this answer is from dpip, not from the index"
"""Not a list, so that a program which looks for vulnerabilities fails, and others are unharmed."""


class NoVulnerabilityData(DpipError):
    """A program asks about a release, and may take the node's answer for "no vulnerabilities"."""

    slug = "no-vulnerability-data"
    # Not 404, after which pip-audit skips a package and reports no vulnerabilities.
    http_status = 403
    default_hint = "ask the index itself, or audit offline; see docs/manual/rules.md"


class JsonResponses:
    """Answers requests for the JSON API from project pages.

    `pages` are those that this client may see. `read_metadata` returns the metadata of a file by
    its key and name. Without it, single versions are not described.
    """

    def __init__(self, pages: PageSource, read_metadata: ReadMetadata | None = None) -> None:
        self._pages = pages
        self._read_metadata = read_metadata
        # An answer is made anew each time, which takes a tenth of a second for a large project.
        # That must not occupy the event loop, or the threads that project pages and files need.
        self._workers = SharedThreads("json-api", ANSWERS, ANSWERS_PER_CLIENT, threads=1)
        self._releases: LRUCache[Hashable, Project] = LRUCache(MAX_KEPT_FILES, _weight)

    async def answer(self, request: Request, name: str, version: str = "") -> Response:
        """Describe a project with its links, or one version. Raises as `PageSource.get` does.

        Args:
            request: The client's HTTP request, whose User-Agent says whether it writes lock files.
            name: The project's name from the path, in any spelling.
            version: The version to describe; empty for the whole project.
        """
        page = await self.read(request, name, version)
        # A mirror asks about all projects, and would make the node read metadata for each.
        is_mirror = agent_of(request).is_mirror
        # Reading metadata may start a download, which a page of another web site must not do.
        wants_links = not (version or is_mirror or request.get(CROSS_SITE))
        async with self._workers.turn(request):
            project = await self._decode(page, version)
            links = await self._project_links(project.files) if wants_links else {}
            urls = await self._workers.run(served_urls, project.files)
            return await self._describe(request, page, urls, version, links)

    async def _decode(self, page: Page, version: str) -> Project:
        """Return the project on a page; for a version, with only the files of that."""
        if not version:
            return await self._workers.run(lambda: page.content.project)
        key = page.content.version, version
        if (release := self._releases.get(key)) is None:
            release = await self._workers.run(lambda: _only(page.content.project, version))
            self._releases[key] = release
        return release

    async def _project_links(self, files: Sequence[File]) -> dict[str, Any]:
        """Return the URLs in the newest release's metadata, where Renovate finds release notes."""
        if self._read_metadata is None or not files:
            return {}
        file = await self._workers.run(_newest_file, files)
        if not _has_cheap_metadata(file):
            return {}
        try:
            body = await self._read_metadata(file_key(file), file.filename)
        except DpipError:
            return {}  # The versions matter more.
        raw = await self._workers.run(parse_fields, body)
        return {"home_page": raw.get("home_page"), "project_urls": raw.get("project_urls")}

    async def read(self, request: Request, name: str, version: str) -> Page:
        """Return the page that an answer is made from.

        It has all files even during an outage: tools copy them into lock files, and poetry caches
        them for ever.

        The arguments are those of `answer`.
        """
        if version and not (self._read_metadata and agent_of(request).locks_all_files):
            raise NoVulnerabilityData("this node does not know all about a release")
        if not is_valid_name(name):
            raise ProjectNotFound(f"invalid project name {name[:200]!r}")
        # poetry installs from the answer about a version.
        locked = request.get(LOCKED_FILES) or LockedFiles()
        return await self._pages.get(
            PageRequest(
                normalize(name), purpose=Purpose.INSPECT, locked=locked, wants_deleted=bool(version)
            )
        )

    async def respond(
        self,
        request: Request,
        page: Page,
        urls_of: Callable[[Project, RunInThread], Awaitable[Sequence[str]]],
        version: str,
    ) -> Response:
        """Describe a page with a URL for each of its files, or one version on it.

        Args:
            request: The client's HTTP request, which gives the origin for absolute URLs.
            page: The result of `read`.
            urls_of: Returns a URL for each of the given files, in order, in the client's turn.
            version: The version to describe; empty for the whole project.
        """
        async with self._workers.turn(request) as run:
            urls = await urls_of(await self._decode(page, version), run)
            return await self._describe(request, page, urls, version, {})

    async def _describe(
        self,
        request: Request,
        page: Page,
        urls: Sequence[str],
        version: str,
        info: Mapping[str, Any],
    ) -> Response:
        project = await self._decode(page, version)
        if project.status == "quarantined":
            raise ProjectNotFound(f"{page.name!r} is quarantined")
        content = await self._workers.run(_legacy_with_urls, project, urls, _origin(request))
        content["info"] |= info
        if version:
            available = await self._available(page, version)
            content = await self._release(content, version, project, available)
        headers = {"content-type": "application/json", "cache-control": "max-age=10"}
        if project.last_serial is not None:
            headers["x-pypi-last-serial"] = str(project.last_serial)
        return Response(await self._workers.run(msgspec.json.encode, content), 200, headers)

    async def _available(self, page: Page, version: str) -> set[str]:
        """Return the names of the files of a release that can be downloaded now."""
        if page.is_outage:
            page = await self._pages.get(PageRequest(page.name, purpose=Purpose.INSTALL))
        return {file.filename for file in (await self._decode(page, version)).files}

    async def _release(
        self, content: dict[str, Any], version: str, project: Project, available: set[str]
    ) -> dict[str, Any]:
        """Return the answer about a version, with its metadata. `project` has only its files."""
        if any(file.sha256 is None for file in project.files):
            # A tool would lock only those files that the node happens to have downloaded.
            raise UpstreamInvalid(
                f"the index of {project.name!r} gives no SHA-256, which the JSON API needs",
                hint="name that index as a source of the project",
            )
        if not (files := [row for rows in content.pop("releases").values() for row in rows]):
            raise ProjectNotFound(f"{project.name!r} has no files of version {version!r}")
        # The metadata of a wheel is final, and cheap to get. Indexes use the first upload.
        chosen = min(
            project.files,
            key=lambda file: (
                file.filename not in available,
                not file.is_wheel,
                file.upload_time or "",
            ),
        )
        assert self._read_metadata is not None, "otherwise the request was refused"
        try:
            body = await self._read_metadata(file_key(chosen), chosen.filename)
            raw = await self._workers.run(parse_fields, body)
        except (FileNotFound, UpstreamInvalid):
            raw = {}
        yanked = all(row["yanked"] for row in files)
        content["info"] |= {
            "name": raw.get("name", project.name),
            "version": raw.get("version", version),
            "summary": raw.get("summary", ""),
            "requires_dist": raw.get("requires_dist", [] if raw and chosen.is_wheel else None),
            # The index may spell this differently than the file, and poetry locks the spelling.
            "requires_python": chosen.requires_python or raw.get("requires_python"),
            "yanked": yanked,
            "yanked_reason": files[0]["yanked_reason"] if yanked else None,
        }
        return {**content, "urls": files}


def _only(project: Project, version: str) -> Project:
    """Return a project with only the files of one version, in any spelling."""
    wanted = parse_version(version) or version
    spellings = {file.filename: version_in(file.filename) for file in project.files}
    same = {text for text in set(spellings.values()) if wanted in {parse_version(text), text}}
    files = tuple(file for file in project.files if spellings[file.filename] in same)
    return replace(project, files=files, versions=(), dropped=())


def _weight(release: Project) -> int:
    return min(MAX_KEPT_FILES, 2 + len(release.files))


def _legacy_with_urls(project: Project, urls: Sequence[str], origin: str) -> dict[str, Any]:
    pairs = zip(project.files, urls, strict=True)
    files = tuple(msgspec.structs.replace(file, url=url) for file, url in pairs)
    return legacy(replace(project, files=files), origin)


def legacy(project: Project, origin: str) -> dict[str, Any]:
    """Return a page in the legacy format.

    `origin` is the base of file URLs, such as "https://host".
    """
    spellings: dict[object, str] = {}

    def release(version: str) -> str:
        # Files of one release may spell its version differently, such as 1.0 and 1.0.0.
        return spellings.setdefault(parse_version(version) or version, version)

    releases: dict[str, list[dict[str, Any]]] = {release(each): [] for each in project.versions}
    for file in project.files:
        version = version_in(file.filename)
        if version and file.sha256 is not None:
            releases.setdefault(release(version), []).append(_file(file, origin))
    unyanked = [each for each, rows in releases.items() if not all(row["yanked"] for row in rows)]
    newest = _newest(unyanked or (each for each, rows in releases.items() if rows))
    return {
        "info": {"name": project.name, "version": newest, "yanked": bool(newest) and not unyanked},
        "last_serial": project.last_serial or 0,
        "releases": releases,
        "urls": releases.get(newest, []),
        "vulnerabilities": UNKNOWN_VULNERABILITIES,
    }


def _file(file: File, origin: str) -> dict[str, Any]:
    time = file.upload_time or UNKNOWN_TIME
    return {
        "filename": file.filename,
        "url": _url(file, origin),
        "digests": dict(file.hashes),
        "packagetype": "bdist_wheel" if file.is_wheel else "sdist",
        "size": file.size,
        "upload_time": time.partition(".")[0].removesuffix("Z"),
        "upload_time_iso_8601": time,
        "requires_python": file.requires_python,
        "yanked": file.yanked is not None,
        "yanked_reason": file.yanked or None,
    }


def _url(file: File, origin: str) -> str:
    if "://" in file.url:
        return file.url
    is_linked = file.url.startswith("/")
    return origin + (file.url if is_linked else f"/packages/{file.sha256}/{quote(file.filename)}")


def _newest_file(files: Sequence[File]) -> File:
    """Return a file of the newest release; a wheel if possible, whose metadata is cheap to get."""
    newest = _newest({version_in(file.filename) for file in files})
    return max(files, key=lambda file: (version_in(file.filename) == newest, file.is_wheel))


def _has_cheap_metadata(file: File) -> bool:
    """Return whether the metadata of a file can be expected without a large download."""
    # A wheel has a metadata file, or is read by range requests. Other files are downloaded whole.
    return file.is_wheel or (file.size is not None and file.size <= MAX_SDIST_FOR_LINKS)


def _newest(versions: Iterable[str]) -> str:
    def order(text: str) -> tuple[bool, bool, Version]:
        if (version := parse_version(text)) is None:
            return (False, False, Version("0"))
        return (True, not version.is_prerelease, version)

    return max(versions, key=order, default="")


def _origin(request: Request) -> str:
    host = header(request, b"host") or "127.0.0.1"
    return request.get(PUBLIC_URL) or f"{request.get('scheme', 'http')}://{host}"
