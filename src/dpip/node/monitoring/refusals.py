"""Why a package tool failed: what `dpip` asks its node after a failed command.

Installers say "no matching distribution" whatever the reason is. So the node remembers its last
requests for packages, and finds out the reason when the owner asks for it.

A new reason needs no change here. A page or file that is refused has the reason in the DpipError
that is raised. Why files are missing from a page, an `Explainer` of the feature knows.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
import time
from collections import deque
from dataclasses import dataclass, replace
from itertools import islice
from typing import TYPE_CHECKING

from packaging.tags import platform_tags

from dpip.base.archive_suffixes import ARCHIVE_SUFFIXES
from dpip.base.handlers.requests import CROSS_SITE, client_address
from dpip.ipc.relay_protocol import COMMAND_ID
from dpip.node.health.problems import fault_of
from dpip.node.interfaces.explainer import UNAVAILABLE, UNKNOWN, Explainer, Refusal
from dpip.node.monitoring.missing import describe_missing
from dpip.simple.names import normalize, project_from_filename
from dpip.simple.repository import ProjectNotFound
from dpip.simple.server import project_of_placeholder

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from starlette.requests import Request

    from dpip.base.errors import DpipError
    from dpip.ipc.answers import LastWithheld, LatestRefusal, RefusalJson, RefusedHost
    from dpip.node.core import NodeCore

PATHS = ("/simple/", "/private/", "/files/", "/upstream/", "/packages/", "/pypi/")
"""Beginnings of the paths of pages and files."""
MAX_REQUESTS = 2000
MAX_HOSTS = 5
MAX_HOST_AGE = 86400.0
LONGEST_TEXT = 500
MAX_LOOKUPS = 3
"""Projects for which `Explainer.excluded` is asked, which may ask upstream."""
MAX_AGE = 3600.0
"""Seconds for which `dpip status` mentions a refusal."""
MAX_PROJECTS = 50
"""Projects whose pages are read again for that."""
MAX_CHECKED = 256 * 2**20
"""Bytes of a failed command's files that are hashed again: about a second."""
_PAGE = re.compile(r"/(?:simple|private|pypi)/([^/]+)/")
_PAGE_ON_HOST = re.compile(r"/upstream/.+/([^/]+)/")
"""Other indexes have their pages below any path, such as /whl/cpu/."""
_PYTHON_IN_AGENT = re.compile(r'"python":"(3\.\d{1,2})\.')


@dataclass(frozen=True, slots=True)
class PackageRequest:
    """A request for a page or a file. `error` is (slug, message, hint) if it failed."""

    began: float
    client: str
    path: str
    error: tuple[str, str, str] | None
    is_passed_on: bool = False
    """Whether the proxy was told to ask the host itself."""
    python: str = ""
    """The Python for which the tool installs, such as "3.12", if its User-Agent says so."""
    command: str = ""
    """Its `COMMAND_ID`, if it has come through a proxy."""
    is_stale: bool = False
    """Whether it has got a stored page, because its index has not answered."""

    @property
    def has_met_outage(self) -> bool:
        """Whether its host has not answered, or the node cannot tell."""
        is_unavailable = self.error is not None and self.error[0] in UNAVAILABLE
        return self.is_stale or self.is_passed_on or is_unavailable

    @property
    def file_of(self) -> str | None:
        """The project of the requested file; None for pages."""
        return project_from_filename(self.path.rpartition("/")[2].removesuffix(".metadata"))

    @property
    def page_of(self) -> str | None:
        """The project of the requested page; None for files."""
        match = (
            None if self.file_of else _PAGE_ON_HOST.fullmatch(self.path) or _PAGE.search(self.path)
        )
        return None if match is None else normalize(match[1])


class RecentRequests:
    """The last requests for packages, by all clients."""

    def __init__(self) -> None:
        self._requests: deque[PackageRequest] = deque(maxlen=MAX_REQUESTS)

    def add(
        self,
        request: Request,
        began: float,
        error: DpipError | None,
        *,
        is_passed_on: bool = False,
        is_stale: bool = False,
    ) -> None:
        """Remember a request, unless it is for something else or from another web site."""
        path: str = request["path"]
        if not path.startswith(PATHS) or request.get(CROSS_SITE) or len(path) > LONGEST_TEXT:
            return
        if (name := project_of_placeholder(path)) is not None:
            # It is no file: the tool has found on the page that it cannot have this release.
            path, error = f"/simple/{name}/", None
        strings = None
        if error is not None:
            strings = error.slug, error.message[:LONGEST_TEXT], error.hint[:LONGEST_TEXT]
        match = _PYTHON_IN_AGENT.search(request.headers.get("user-agent", ""))
        python = match[1] if match else ""
        client, command = client_address(request), request.headers.get(COMMAND_ID, "")[:20]
        self._requests.append(
            PackageRequest(began, client, path, strings, is_passed_on, python, command, is_stale)
        )

    def since(self, began: float, client: str, command: str = "") -> list[PackageRequest]:
        """Return the last request of a client for each path, newest first.

        With a `command`, those of other commands are left out.
        """
        latest: dict[str, PackageRequest] = {}
        for request in reversed(self._requests):
            is_of_other = command and request.command not in {"", command}
            if request.began >= began and request.client == client and not is_of_other:
                latest.setdefault(request.path, request)
        return list(latest.values())


class RefusedHosts:
    """The last few host names that clients have used for the node in vain, for `dpip status`."""

    def __init__(self) -> None:
        self._times: dict[str, float] = {}

    def add(self, name: str) -> None:
        """Remember a name. Anybody can send one, so only the latest are kept."""
        self._times.pop(name, None)
        self._times[name] = time.monotonic()
        if len(self._times) > MAX_HOSTS:
            del self._times[next(iter(self._times))]

    async def latest(self) -> list[RefusedHost]:
        """Return each `host` of the last day with its `age` in seconds, newest first."""
        ages = {name: time.monotonic() - at for name, at in reversed(self._times.items())}
        return [{"host": name, "age": age} for name, age in ages.items() if age < MAX_HOST_AGE]


def refused(requests: Sequence[PackageRequest]) -> list[Refusal]:
    """Return the refusals among requests, the most serious first."""
    refusals = [
        Refusal(request.page_of or request.file_of or "", *request.error)
        for request in requests
        if request.error is not None
    ]
    # With several indexes, it is enough that one of them has a project.
    read = {request.page_of for request in requests if request.error is None}
    refusals = [r for r in refusals if r.error != ProjectNotFound.slug or r.project not in read]
    # Tools also ask for projects and metadata that need not exist.
    return sorted(refusals, key=lambda refusal: refusal.error in UNKNOWN)


def unsuitable(requests: Iterable[PackageRequest]) -> list[str]:
    """Return the projects whose page was read, but no file: no version was suitable."""
    requests = [request for request in requests if request.error is None]
    used = {request.file_of for request in requests}
    pages = dict.fromkeys(request.page_of for request in requests)
    return [name for name in pages if name is not None and name not in used]


def missing_files(requests: Iterable[PackageRequest]) -> list[str]:
    """Return the names of the archives that the node did not have, or whose metadata."""
    names = set()
    for request in requests:
        is_absent = request.error is not None and request.error[0] in UNKNOWN | UNAVAILABLE
        name = request.path.rpartition("/")[2].removesuffix(".metadata")
        if (is_absent or request.is_passed_on) and name.endswith(ARCHIVE_SUFFIXES):
            names.add(name)
    return sorted(names)


def missing_projects(requests: Sequence[PackageRequest]) -> list[str]:
    """Return the projects that no index had, or else those of which no file was taken."""
    read = {request.page_of for request in requests if request.error is None}
    absent = {each.project for each in refused(requests) if each.is_missing} - read
    # pip looks for a new version of itself after each command.
    return sorted(absent - {"", "pip"}) or [name for name in unsuitable(requests) if name != "pip"]


def _maybe_withheld(requests: Sequence[PackageRequest]) -> list[str]:
    """Return the projects of which a withheld release would explain a failure."""
    # pip looks for a new version of itself after each command.
    refusals = [each for each in refused(requests) if each.project != "pip"]
    if not refusals:
        only_pip = all(request.page_of == "pip" for request in requests)
        return [name for name in unsuitable(requests) if name != "pip" or only_pip]
    # poetry asks for the JSON of a locked release, which is missing if it is withheld.
    return [each.project for each in refusals] if refusals[0].error in UNKNOWN else []


def unserved(requests: Iterable[PackageRequest]) -> Iterator[tuple[str, PackageRequest]]:
    """Yield each project with its last request, unless that got a file. Newest first, as given."""
    seen = set()
    for request in requests:
        name = request.page_of or request.file_of
        # pip looks for a new version of itself after each command.
        if name is None or name in seen or request.page_of == "pip":
            continue
        seen.add(name)
        if request.page_of or request.error:
            yield name, request


def _own_platform_tag() -> str:
    """Return the tag that says most about this machine: linux_x86_64 names no C library."""
    return min(platform_tags(), key=lambda tag: tag.startswith("linux_"))


class Refusals:
    """Finds out why a client's last requests failed."""

    def __init__(
        self, core: NodeCore, recent: RecentRequests, explainers: Sequence[Explainer]
    ) -> None:
        self._recent = recent
        self._index = core.index
        self._stored = core.stored
        self._losses = core.losses
        self._deleted = core.pages.deleted
        self._explainers = explainers

    async def latest(self, since: str, client: str, command: str = "") -> LatestRefusal:
        """Return the most likely `refusal` or None, and the number of `requests` since a time.

        It is in seconds since the epoch: an age would be wrong by the delay of the query.
        """
        requests = self._requests(since, client, command)
        if refusal := await self._reason(requests):
            return {"refusal": refusal.as_dict(), "requests": len(requests)}
        return {"refusal": None, "requests": len(requests)}

    async def missing(
        self,
        since: str,
        client: str,
        named: str = "",
        program: str = "",
        missing_lock: str = "",
        *,
        command: str = "",
    ) -> str:
        """Return what a client has lacked since a time because the node has no network, or "".

        `named` has a line for each requirement on its command line. `program` and `missing_lock`
        are as in `describe_missing`.
        """
        upstream = self._index.upstream
        if not (
            upstream.is_offline or upstream.health.last_connect_failed or upstream.health.is_down
        ):
            return ""
        requests = self._requests(since, client, command)
        files = missing_files(requests)
        projects = missing_projects(requests)
        if named and {request.page_of for request in requests} == {"pip"}:
            # This is more than pip's look for a new version: pipx has failed to install it.
            projects = ["pip"]
        errors = {each.error for each in refused(requests) if each.project in projects}
        is_closed = upstream.is_offline or self._index.has_snapshots()
        # pip looks for a new version of itself after each command, on any index.
        asked = [each for each in requests if each.page_of != "pip" or "pip" in projects]
        if asked and not (is_closed or any(each.has_met_outage for each in asked)):
            return ""  # The command has other indexes than upstream, and they have answered.
        if errors and errors <= UNKNOWN and not (files or is_closed):
            return ""  # The command's own index has answered that it has no such project.
        # No download would bring what a rule withholds.
        if not files and await asyncio.to_thread(self._left_out, projects) is not None:
            return ""
        own_tag = await asyncio.to_thread(_own_platform_tag)
        lacking = {*projects, *map(project_from_filename, files)}
        return describe_missing(
            files,
            projects,
            own_tag,
            has_snapshots=self._index.has_snapshots(),
            requirements=[] if program else named.splitlines(),
            program=program,
            missing_lock=missing_lock,
            pythons={x.python for x in requests if (x.page_of or x.file_of) in lacking} - {""},
        )

    def _requests(self, since: str, client: str, command: str) -> list[PackageRequest]:
        age = time.time() - float(since)
        return self._recent.since(time.perf_counter() - age, client, command)

    async def withheld(self, names: str) -> RefusalJson | None:
        """Return why files of one of some projects, separated by commas, are not on its page."""
        if refusal := await asyncio.to_thread(self._left_out, names.split(",")):
            return refusal.as_dict()
        return None

    async def last_withheld(self, client: str) -> LastWithheld | None:
        """Return the `refusal` by a rule that a client has met last, and its `age` in seconds.

        This is for plain pip and uv, of whose failure the node never hears.
        """
        now = time.perf_counter()
        requests = self._recent.since(now - MAX_AGE, client)
        for name, request in islice(unserved(requests), MAX_PROJECTS):
            # The rules are asked again, so a block that was lifted is not mentioned.
            if refusal := await asyncio.to_thread(self._left_out, [name]):
                return {"refusal": refusal.as_dict(), "age": now - request.began}
        return None

    def _left_out(self, names: list[str]) -> Refusal | None:
        for explainer in self._explainers:
            if refusal := explainer.left_out(names):
                return refusal
        for name in names:
            if error := self._deleted.why_missing(name):
                return Refusal(name, error.slug, error.message, error.hint)
        return None

    async def _reason(self, requests: list[PackageRequest]) -> Refusal | None:
        if damaged := await asyncio.to_thread(self._damaged, requests):
            return damaged
        if withheld := await asyncio.to_thread(self._left_out, _maybe_withheld(requests)):
            return withheld
        if refusals := refused(requests):
            return await self._explain(refusals[0])
        for name in unsuitable(requests)[:MAX_LOOKUPS]:
            if (rule := await self._excluded(name)) is not None:
                return rule
        return None

    def _damaged(self, requests: list[PackageRequest]) -> Refusal | None:
        """Return a requested file that the disk has damaged. Files are not hashed when served."""
        catalog, budget = self._stored.catalog, MAX_CHECKED
        for request in requests:
            if (name := request.file_of) is None:
                continue
            filename = request.path.rpartition("/")[2]
            catalogs = [catalog, *map(catalog.for_index, catalog.indexes(name))]
            files = (f for each in catalogs for f in each.files_named(name, filename, listed=False))
            for sha256 in {file.sha256 for file in files if file.sha256}:
                with contextlib.suppress(OSError):
                    archive = self._stored.contents.files.find(sha256)
                    if archive is None or archive.path is None or archive.size > budget:
                        continue
                    budget -= archive.size
                    if archive.hash() != sha256:
                        hint = "run `dpip store verify --repair`"
                        if not archive.is_permanent:
                            self._losses.note_damaged(archive)
                            hint = f"try again, and it is downloaded anew; to check all, {hint}"
                        message = f"the stored copy of {filename} is damaged"
                        return Refusal(name, "damaged-file", message, hint)
        return None

    async def _explain(self, refusal: Refusal) -> Refusal:
        """Return the reason behind a refusal, if there is a better one than its own."""
        name, index = refusal.project, self._index
        if index.is_private(name):
            source = index.named_sources.get(index.routes().source_of(name))
            # A source that projects name as their index is no surprise, and explains itself.
            if refusal.is_missing and not (source and source.url):
                if source is not None:
                    message = (
                        f"{name} does not come from PyPI, because it is a private name here, and"
                        " no upload or snapshot has what is wanted"
                    )
                    return Refusal(name, refusal.error, message, "see `dpip private list`")
                message = f"{name} does not come from PyPI, because it has a route"
                return Refusal(name, refusal.error, message, "see `dpip rules route list`")
        elif refusal.error in UNKNOWN and (rule := await self._excluded(name)) is not None:
            return rule
        elif refusal.error in UNAVAILABLE and (failure := index.upstream.health.failure):
            fault = fault_of(failure)
            message = f"The upstream index {fault}. {failure.message}"
            if failure.project != name:
                # The last request that failed was for another project, whose URL would mislead.
                cause = failure.cause or failure.message
                message = f"Cannot get {name}. The upstream index {fault}. Last error: {cause}"
            refusal = replace(refusal, message=message[:LONGEST_TEXT])
        for explainer in self._explainers:
            refusal = explainer.improve(refusal)
        return refusal

    async def _excluded(self, name: str) -> Refusal | None:
        for explainer in self._explainers:
            if (refusal := await explainer.excluded(name)) is not None:
                return refusal
        return None
