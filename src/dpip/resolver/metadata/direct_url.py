"""Direct references: reads `name @ URL`, local archives and directories, and git repositories.

An archive without a hash in its URL is downloaded to compute one, because a lock file needs it.
"""

from __future__ import annotations

import os
from contextlib import suppress
from typing import TYPE_CHECKING
from urllib.parse import unquote, urlsplit

from msgspec.structs import replace

from dpip.base.errors import UsageError
from dpip.base.git.program import RepositoryUnusable, git_in_work_tree
from dpip.base.git.sources import GitSource
from dpip.base.http.errors import BadAnswer, HttpFailure, NotOffline
from dpip.base.http.urls import local_path, path_of, without_credentials
from dpip.base.secrets.token_shapes import VARIABLE
from dpip.base.secrets.url_secrets import without_password
from dpip.resolver.config import SourceTree
from dpip.resolver.errors import BadMetadata, BuildFailed, BuildsTurnedOff, HashMismatch
from dpip.resolver.fetch.downloads import archive_at
from dpip.resolver.formats.pyproject import located
from dpip.resolver.locations import (
    check_fragment,
    fragment,
    project_folder,
    same_place,
    split_revision,
)
from dpip.resolver.metadata import records
from dpip.resolver.metadata.sdist import unpack
from dpip.resolver.search.facts import (
    CandidateFile,
    DirectReference,
    PackageSource,
    UnavailableFact,
)
from dpip.resolver.search.request import ALL
from dpip.resolver.search.sources import sources_of

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping
    from pathlib import Path

    from dpip.resolver.config import IndexConfig
    from dpip.resolver.fetch.downloads import Downloads
    from dpip.resolver.metadata.sdist import SdistReader
    from dpip.resolver.metadata.sources import MetadataReader


class DirectUrlReader:
    """Reads direct references. Thread-safe."""

    def __init__(
        self,
        config: IndexConfig,
        downloads: Downloads,
        metadata: MetadataReader,
        sources: SdistReader,
        stored_repository: Callable[[GitSource], Path | None],
    ) -> None:
        self._config = config
        self._downloads = downloads
        self._metadata = metadata
        self._sources = sources
        self._stored_repository = stored_repository

    def read(self, url: str) -> DirectReference | UnavailableFact:
        """Return the package at a URL. Its fragment may contain hashes and a subdirectory."""
        try:
            return self._read(url)
        except NotOffline as error:
            return UnavailableFact("offline", error.message)
        except BuildsTurnedOff as error:
            return UnavailableFact("needs-build", error.message)
        except BuildFailed as error:
            return UnavailableFact("build-failed", error.message)
        except (BadMetadata, BadAnswer, HashMismatch, HttpFailure, UsageError) as error:
            return UnavailableFact("broken", error.message)

    def _read(self, url: str) -> DirectReference | UnavailableFact:
        # The URL may be from the metadata of any package.
        check_fragment(url)
        scheme = urlsplit(url).scheme
        system, plus, _ = scheme.partition("+")
        if plus:
            if system != "git":
                return UnavailableFact(
                    "broken", f"{without_credentials(url)}: only git is supported"
                )
            return self._from_repository(url)
        if scheme in {"", "file"}:
            path = local_path(url.partition("#")[0])
            try:
                is_folder = path.is_dir()
            except OSError as error:
                return UnavailableFact("broken", f"cannot read {path}: {error.strerror}")
            if path.exists() and not os.access(path, os.R_OK):
                return UnavailableFact("broken", f"cannot read {path}: Permission denied")
            if is_folder:
                return self._from_directory(url, path)
            if not path.exists():
                return UnavailableFact("not-found", f"{path}: no such file or directory")
        elif scheme not in {"http", "https"}:
            return UnavailableFact("broken", f"{without_credentials(url)}: unsupported URL")
        return self._from_archive(url)

    def _from_archive(self, url: str) -> DirectReference | UnavailableFact:
        bare, _, _ = url.partition("#")
        file = archive_at(url)
        if file.sha256 is None or file.kind == "sdist" or file.other_hashes or file.url != bare:
            # Only `bare` has the credentials.
            path, digest = self._downloads.verified(replace(file, url=bare))
            file = replace(file, sha256=digest, size=path.stat().st_size)
            if file.kind == "sdist":
                return self._from_sdist(url, file, path)
        dependencies = self._metadata.read(file)
        return (
            dependencies
            if isinstance(dependencies, UnavailableFact)
            else DirectReference(url, file, dependencies)
        )

    def _from_sdist(self, url: str, file: CandidateFile, path: Path) -> DirectReference:
        with self._sources.processes.temporary_directory("dpip-sdist-") as directory:
            tree = unpack(path, directory, file.filename)
            text = self._sources.unpacked_metadata(project_folder(tree, url), file.filename)
            return DirectReference(url, file, records.from_text(text, file.filename))

    def _from_directory(self, url: str, path: Path) -> DirectReference:
        folder, allowed = project_folder(path, url), self._config.project_folders
        inside = next((x for x in allowed or () if folder.resolve().is_relative_to(x)), None)
        if allowed is not None and inside is None:
            raise UsageError(
                f"{folder} is not read: it is outside of the projects on the command line"
            )
        project = self._config.read_tree(SourceTree(folder), inside)
        bare = url if url.startswith("file:") else path.as_uri()
        return self._of_project(url, CandidateFile(path.name, bare, "sdist"), project, str(path))

    def _from_repository(self, url: str) -> DirectReference:
        """Read one revision. The URL of the result names its commit."""
        with self._sources.processes.temporary_directory("dpip-git-") as directory:
            project, commit = self._checked_out(url, directory / "tree")
            kept = [f"#{k}={v}" for k, v in fragment(url).items() if k == "subdirectory"]
            exact = f"git+{without_password(split_revision(url)[0])}@{commit}{''.join(kept)}"
            file = CandidateFile(commit, exact, "sdist")
            reference = self._of_project(url, file, project, without_credentials(url))
        sources = (_in_repository(each, project, url) for each in reference.sources)
        return replace(reference, sources=tuple(sources))

    def _of_project(
        self, url: str, file: CandidateFile, project: SourceTree, where: str
    ) -> DirectReference:
        """Read a source tree, with the sources that it names for its own requirements."""
        named = self._named_sources(project)
        text = self._sources.project_metadata(project.folder, where, named)
        dependencies = records.from_text(text, where)
        sources: dict[PackageSource, None] = {}
        requires = []
        for each in dependencies.requires:
            own = sources_of(each.name, named)
            if each.url and not own:
                source = PackageSource(each.name, f"required by {dependencies.name}", url=each.url)
                real = located(source, project.folder, _variables(project))
                own = [real] if real.url != each.url else []
            sources |= dict.fromkeys(own)
            is_replaced = any(not source.marker for source in own)
            requires.append(replace(each, url="") if is_replaced else each)
        return DirectReference(
            url, file, replace(dependencies, requires=tuple(requires)), tuple(sources)
        )

    def _named_sources(self, project: SourceTree) -> list[PackageSource]:
        ignored = self._config.no_sources
        if ALL in ignored:
            return []
        sources = project.sources(_variables(project))
        return [each for each in sources if each.name != project.name and each.name not in ignored]

    def _checked_out(self, url: str, directory: Path) -> tuple[SourceTree, str]:
        origin, revision = split_revision(url)
        repository, locked = origin, self._locked_commit(url)
        revision = locked or unquote(revision) or "HEAD"
        if stored := self._stored_repository(GitSource(repository, revision)):
            repository = stored.as_uri()
        elif self._config.offline:
            raise NotOffline(
                f"{url}: with --offline, a repository must be stored by"
                " `dpip prefetch` or a snapshot"
            )
        elif not self._config.may_build and not GitSource(repository, revision).location:
            # For a folder or an unusual URL, git starts programs that may obey a stranger's files.
            reason = self._config.why_no_builds or "builds are turned off"
            raise BuildFailed(f"{url}: cloning it could run its code, but {reason}")
        try:
            commit = check_out(repository, revision, directory, origin)
            folder = project_folder(directory, url)
            project = self._config.read_tree(SourceTree(folder, directory), directory)
            if not project.version:
                _fetch_history(repository, commit, directory)
        except RepositoryUnusable as error:
            remark = "; --upgrade-package replaces the commit in the output file" if locked else ""
            raise BuildFailed(error.message + remark) from None
        return project, commit

    def _locked_commit(self, url: str) -> str | None:
        """Return the commit of this package, else of another from the same revision."""
        commits = self._config.commits
        address, _, fields = url.partition("#")
        any_revision = f"git+{split_revision(url)[0]}@*"
        matching = []
        is_pinned = bool(GitSource.of_requirement(url).commit)
        for root in (address,) if is_pinned else (address, any_revision):
            matching += [x for known, x in commits if same_place(known, f"{root}#{fields}")]
            matching += [x for known, x in commits if same_place(known.partition("#")[0], root)]
        return next(iter(matching), None)

    def wheel(self, url: str, target: Path) -> Path:
        """Build a wheel from a local directory or a repository into `target`."""
        with self._sources.processes.temporary_directory("dpip-git-") as directory:
            if url.startswith("git+"):
                project, _ = self._checked_out(url, directory / "tree")
            else:
                path = project_folder(local_path(url.partition("#")[0]), url)
                project = self._config.read_tree(SourceTree(path), None)
            sources, where = self._named_sources(project), without_credentials(url)
            return self._sources.build(project.folder, where, sources).wheel(target)


def _variables(project: SourceTree) -> Mapping[str, str]:
    """Return the variables for URLs in a project. A repository is somebody else's: it gets none."""
    return {} if project.top else os.environ


def _in_repository(source: PackageSource, project: SourceTree, url: str) -> PackageSource:
    """Return a source of the repository at `url`. A path becomes a folder of the same revision."""
    assert project.top is not None
    source = replace(source, origin=f"the repository of {project.name}", is_from_repository=True)
    if VARIABLE.search(unquote(source.place)):
        # dpip leaves it as it is, but pip would expand it in a lock file, and send the value there.
        return replace(source, url="", index="", problem="its URL has a variable")
    if not source.url.startswith("file:"):
        return source
    path = path_of(source.url)
    if not path.is_relative_to(project.top):
        return replace(source, url="", problem="its path is outside of the repository")
    inner = path.relative_to(project.top).as_posix()
    inside = url.partition("#")[0] + ("" if inner == "." else f"#subdirectory={inner}")
    return replace(source, url=inside, written="", editable=False)


def check_out(repository: str, revision: str, tree: Path, origin: str = "") -> str:
    """Check out one revision of a repository into `tree` and return its commit.

    If `repository` is a stored copy, `origin` is the real one. Raises RepositoryUnusable.
    """
    tree.mkdir()
    git_in_work_tree(tree, "init", "--quiet")
    # The URLs of submodules may be relative to it.
    git_in_work_tree(tree, "config", "--", "remote.origin.url", origin or repository)
    if revision.startswith("-"):
        raise RepositoryUnusable(f"invalid revision {revision!r}")
    git_in_work_tree(tree, "checkout", "--quiet", "--detach", _fetch(repository, revision, tree))
    git_in_work_tree(
        tree, "submodule", "--quiet", "update", "--init", "--recursive", "--depth", "1"
    )
    return git_in_work_tree(tree, "rev-parse", "HEAD").strip()


def _fetch_history(repository: str, commit: str, tree: Path) -> None:
    """Fetch the tags and the earlier commits, from which a build may compute the version."""
    if (tree / ".git" / "shallow").exists():
        fetch = "fetch", "--quiet", "--tags", "--unshallow", "--", repository
        try:
            git_in_work_tree(tree, *fetch, commit)
        except RepositoryUnusable:
            # Not every server gives out a commit by its name.
            git_in_work_tree(tree, *fetch, "+refs/heads/*:refs/dpip/heads/*")


def _fetch(repository: str, revision: str, tree: Path) -> str:
    """Fetch a single commit if the server allows that, else all. Return git's name for it."""
    source = GitSource(repository, revision)
    # git prefers a tag to a branch of the same name, but pip the branch.
    for name in dict.fromkeys((*source.ref_names[:1], revision)):
        with suppress(RepositoryUnusable):
            git_in_work_tree(tree, "fetch", "--quiet", "--depth", "1", "--", repository, name)
            return "FETCH_HEAD"
    git_in_work_tree(tree, "fetch", "--quiet", "--tags", "--", repository, "+refs/*:refs/dpip/*")
    # A ref with the name of a commit must not stand in for it.
    refs = () if source.commit else (f"refs/dpip/heads/{revision}", f"refs/dpip/tags/{revision}")
    for name in (*refs, revision):
        with suppress(RepositoryUnusable):
            verify = "rev-parse", "--verify", "--quiet", f"{name}^{{commit}}"
            return git_in_work_tree(tree, *verify).strip()
    raise RepositoryUnusable(f"the repository has no revision {revision!r}")
