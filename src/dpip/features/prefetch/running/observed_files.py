"""Finds out what a run has fetched and built: from the proxy's report, and the tools' caches.

A *run* is that of `dpip prefetch --build` or `-- COMMAND`. What is found here goes into its
*recording*, the stored list of what it has fetched (`prefetch/recordings.py`).
"""

from __future__ import annotations

import json
from contextlib import suppress
from importlib.metadata import PathDistribution
from itertools import islice
from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import replace

from dpip.base.errors import DpipError
from dpip.base.http.urls import location_of
from dpip.base.secrets.url_secrets import bare_url
from dpip.cli.output import Progress
from dpip.client.node import queries
from dpip.features.prefetch.fetching.fetch import print_commits
from dpip.features.prefetch.planning.plan import RecordedCommit
from dpip.features.prefetch.planning.repositories import project_in
from dpip.features.prefetch.recordings import RecordedFile, TriedPackage
from dpip.features.prefetch.stored.index import NODE_INDEX, StoredUrls
from dpip.features.prefetch.stored.repositories import StoredRepositories
from dpip.ipc.relay_protocol import plan_headers
from dpip.projects.reader import dependencies_of
from dpip.resolver.search.facts import DirectReference
from dpip.resolver.stored import archive_at, dependencies_in
from dpip.simple.archive_metadata import read_metadata
from dpip.simple.names import project_from_filename
from dpip.store.archives.content_store import opened
from dpip.store.catalog.file_records import BY_URL, UNVERIFIED
from dpip.store.databases import Databases

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Sequence
    from pathlib import Path

    from dpip.base.git.sources import GitSource
    from dpip.client.proxy.own_commands import HomeNode
    from dpip.resolver.search.facts import Dependencies
    from dpip.store.catalog.catalog import Catalog
    from dpip.store.catalog.file_records import FileRecord

MAX_REPOSITORIES = 200
MAX_PACKAGES = 10_000


class SeenPackage(NamedTuple):
    """The metadata of a wheel that a run has left behind, and its direct URL if it has one."""

    metadata: Dependencies
    url: str | None = None
    is_from_git: bool = False

    def as_tried(self) -> TriedPackage:
        """Return the package for a recording: without its URL, or secrets in its requirements."""
        requires = (
            replace(requirement, url=bare_url(requirement.url))
            for requirement in self.metadata.requires
        )
        return TriedPackage(
            self.metadata.name,
            self.metadata.version,
            tuple(map(str, requires)),
            is_local=self.local_url is not None,
            is_from_git=self.is_from_git,
        )

    @property
    def local_url(self) -> str | None:
        """The `file:` URL from which the package was installed, if it is a local one."""
        return self.url if self.url and self.url.startswith("file:") else None


class ObservedFiles(NamedTuple):
    """The stored files of a run, and why others are not stored."""

    files: tuple[RecordedFile, ...]
    problems: tuple[str, ...]


def wheels_in(caches: Path) -> Iterator[SeenPackage]:
    """Yield the wheels below a folder. pip, uv and poetry cache those that they have built."""
    for path in islice(caches.rglob("*.whl"), MAX_PACKAGES):
        with suppress(DpipError, OSError):
            if path.is_file():
                yield SeenPackage(dependencies_in(read_metadata(path, path.name), path.name))


def installed_in(environment: Path) -> Iterator[SeenPackage]:
    """Yield the packages in a virtual environment. Raises DpipError and ValueError."""
    patterns = ("lib/*/site-packages/*.dist-info", "Lib/site-packages/*.dist-info")
    for folder in sorted(path for pattern in patterns for path in environment.glob(pattern)):
        metadata = dependencies_in((folder / "METADATA").read_bytes(), folder.name)
        # PEP 610
        match json.loads(PathDistribution(folder).read_text("direct_url.json") or "{}"):
            case {"url": str(url), "vcs_info": {"vcs": "git"}}:
                yield SeenPackage(metadata, url, is_from_git=True)
            case {"url": str(url)}:
                yield SeenPackage(metadata, url)
            case _:
                yield SeenPackage(metadata)


def observed_files(
    node: HomeNode,
    urls: Collection[str],
    repositories: Sequence[GitSource],
    built: Sequence[SeenPackage],
    *,
    quiet: bool,
) -> ObservedFiles:
    """Return the archives that the node has sent for `urls`, and store the `repositories`."""
    home = node.settings.home
    # The answer is not needed. The query is a way to wait: the node answers only when the index
    # pages that it has passed on are in the catalog, in which the files are looked up below.
    node.link.ask(lambda running: queries.proxy_plan(home, running.url, plan_headers(())))
    files, problems = [], []
    with Databases(home) as databases, opened(home) as archives:
        routes = databases.routes()
        by_url = StoredUrls(databases.catalog, archives, None, None)
        for url in sorted(urls):
            of_url = _stored_for(url, databases.catalog, by_url)
            files += [_with_build(file, url, built) for file in of_url]
            if not of_url:
                filename = archive_at(url).filename
                problems.append(f"{filename}: the node has not stored it; see `dpip doctor`")
    of_repositories = _store_repositories(node, repositories, quiet=quiet)
    files += of_repositories.files
    unique = dict.fromkeys(replace(file, route=routes.source_of(file.name)) for file in files)
    return ObservedFiles(tuple(unique), (*problems, *of_repositories.problems))


def _stored_for(url: str, catalog: Catalog, by_url: StoredUrls) -> list[RecordedFile]:
    """Return the stored files that a URL may have led to; several may have the same name.

    The first of these that exists is taken: the file that an index lists under this URL, the
    archive that is stored by this URL, the indexes' files of this name, any files of this name.
    """
    filename = archive_at(url).filename
    known = catalog.files_of_all_indexes(project_from_filename(filename) or "")
    stored = [
        record
        for record in known
        if record.filename == filename and catalog.is_stored(record.sha256 or "")
    ]
    listed = [record for record in stored if record.index_url not in BY_URL]
    for record in listed:
        # The link is that of the index, or one that the node has made.
        if location_of(record.url) == location_of(url) or f"/{record.key}/" in url:
            return [_listed_file(record, catalog)]
    if direct := by_url.record(archive_at(url)):
        package = by_url.direct(url)
        if isinstance(package, DirectReference):
            version = package.dependencies.version
            return [RecordedFile(direct.filename, direct.key, package.name, version)]
        return [RecordedFile.named(direct.filename, direct.key)]
    if listed:
        # No page has this URL, so the node has answered from a mirror in the place of the host.
        return [_listed_file(record, catalog) for record in listed]
    return [RecordedFile.named(filename, record.sha256 or "") for record in stored]


def _listed_file(record: FileRecord, catalog: Catalog) -> RecordedFile:
    """Return a file of an index for a recording. A deleted file counts as yanked."""
    # The catalog has "" for the node's own index. In a recording, "" would mean no index.
    index = record.index_url.removesuffix(UNVERIFIED) or NODE_INDEX
    file = RecordedFile.named(record.filename, record.sha256 or "", index)
    page = catalog.for_index(record.index_url).project(record.project)
    entries = page.files if page else ()
    if any(entry.filename == file.filename and entry.yanked is None for entry in entries):
        return file
    return replace(file, was_yanked=True)


def _with_build(file: RecordedFile, url: str, built: Iterable[SeenPackage]) -> RecordedFile:
    """Add to a source archive what its wheel requires, if the run has built one."""
    if file.kind == "wheel":
        return file
    for package in built:
        name, version = package.metadata.name, package.metadata.version
        is_from_url = package.url and location_of(package.url) == location_of(url)
        if is_from_url or (name, version) == (file.name, file.version):
            requires = package.as_tried().requires
            return replace(file, name=name, version=version, built_requires=requires)
    return file


def _store_repositories(
    node: HomeNode, sources: Sequence[GitSource], *, quiet: bool
) -> ObservedFiles:
    """Store the revisions that git has fetched."""
    files, commits, problems = [], [], []
    if len(sources) > MAX_REPOSITORIES:
        problems.append(f"more than {MAX_REPOSITORIES} repositories")
    with (
        StoredRepositories(node.settings, node.link) as repositories,
        Progress("storing repositories", quiet=quiet) as progress,
    ):
        for done, source in enumerate(sources[:MAX_REPOSITORIES]):
            progress.show(len(sources), done, source.name)
            try:
                revision = repositories.revision(source)
                stored = (*revision.files, repositories.indirect_record(source))
            except DpipError as error:
                problems.append(f"the git repository {source.plain_url}: {error.message}")
                continue
            # The files are recorded under the package's name, if that can be read, and not under
            # the repository's. Rules that block a package know only that name.
            name, version = "", ""
            with suppress(DpipError, OSError):
                project = project_in(repositories.tree(revision))
                name, version = project.name or dependencies_of(project)[0], project.version
            for stored_file in stored:
                file = RecordedFile.named(stored_file.filename, stored_file.sha256 or "")
                files.append(replace(file, name=name or file.name, version=version))
            if not source.commit:
                commits.append(RecordedCommit(source, revision.commit, revision.is_earlier))
    print_commits(commits)
    return ObservedFiles(tuple(files), tuple(problems))
