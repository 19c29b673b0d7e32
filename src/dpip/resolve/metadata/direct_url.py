"""Direct references: reads `name @ URL`, local archives and directories, and git repositories.

An archive without a hash in its URL is downloaded to compute one, because a lock file needs it.
"""

from __future__ import annotations

import subprocess
import tempfile
from hashlib import file_digest
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import parse_qsl, unquote, urlsplit

from msgspec.structs import replace

from dpip.http.errors import BadAnswer, HttpFailure
from dpip.http.urls import without_credentials
from dpip.resolve.errors import BadMetadata, BuildFailed, HashMismatch, NotOffline
from dpip.resolve.fetch.find_links import local_path
from dpip.resolve.formats.sources import refuse_in
from dpip.resolve.metadata import core_metadata, records
from dpip.resolve.search.facts import CandidateFile, Dependencies, DirectReference, UnavailableFact

if TYPE_CHECKING:
    from collections.abc import Mapping

    from dpip.resolve.fetch.downloads import Downloads
    from dpip.resolve.metadata.sdist import SdistReader
    from dpip.resolve.metadata.sources import MetadataReader
    from dpip.resolve.search.facts import FileKind

VCS = frozenset({"git"})
OTHER_HASHES = frozenset({"md5", "sha1", "sha224", "sha384", "sha512"})
"""Hash algorithms that a URL fragment may name besides sha256, as in pip."""
ARCHIVES = (".whl", ".tar.gz", ".zip", ".tgz", ".tar.bz2", ".tar.xz")


class DirectUrlReader:
    """Reads direct references. Thread-safe."""

    def __init__(
        self,
        downloads: Downloads,
        metadata: MetadataReader,
        sources: SdistReader,
        *,
        offline: bool = False,
    ) -> None:
        self._downloads = downloads
        self._metadata = metadata
        self._sources = sources
        self._offline = offline

    def read(self, url: str) -> DirectReference | UnavailableFact:
        """Return the package at a URL. Its fragment may contain hashes and a subdirectory."""
        try:
            return self._read(url)
        except NotOffline as error:
            return UnavailableFact("offline", error.message)
        except BuildFailed as error:
            return UnavailableFact("build-failed", error.message)
        except (BadMetadata, BadAnswer, HashMismatch, HttpFailure) as error:
            return UnavailableFact("broken", error.message)

    def _read(self, url: str) -> DirectReference | UnavailableFact:
        scheme = urlsplit(url).scheme
        system, plus, _ = scheme.partition("+")
        if plus:
            if system not in VCS:
                return UnavailableFact(
                    "broken", f"{without_credentials(url)}: only git is supported"
                )
            return self._from_repository(url)
        if scheme in {"", "file"}:
            path = local_path(url.partition("#")[0])
            if path.is_dir():
                return self._from_directory(url, path)
            if not path.exists():
                return UnavailableFact("not-found", f"{path}: no such file or directory")
        elif scheme not in {"http", "https"}:
            return UnavailableFact("broken", f"{without_credentials(url)}: unsupported URL")
        return self._from_archive(url)

    def _from_archive(self, url: str) -> DirectReference | UnavailableFact:
        bare, _, _ = url.partition("#")
        filename = unquote(urlsplit(bare).path.rpartition("/")[2])
        if not filename.endswith(ARCHIVES):
            return UnavailableFact(
                "broken", f"{without_credentials(url)}: not a wheel or source archive"
            )
        digest = fragment(url).get("sha256")
        kind: FileKind = "wheel" if filename.endswith(".whl") else "sdist"
        file = CandidateFile(filename, without_credentials(bare), kind, digest)
        subdirectory = fragment(url).get("subdirectory")
        others = {name: value for name, value in fragment(url).items() if name in OTHER_HASHES}
        if digest is None or kind == "sdist" or others:
            path, digest = self._downloads.get(bare, filename, digest)
            _check(path, others, without_credentials(bare))
            file = replace(file, sha256=digest, size=path.stat().st_size)
            if kind == "sdist":
                return self._from_sdist(url, file, path, subdirectory)
        found = self._metadata.read(file)
        return found if isinstance(found, UnavailableFact) else DirectReference(url, file, found)

    def _from_sdist(
        self, url: str, file: CandidateFile, path: Path, subdirectory: str | None
    ) -> DirectReference:
        from dpip.resolve.metadata.sdist import unpack

        cached = self._metadata.cached(file) if subdirectory is None else None
        if cached is not None:
            return DirectReference(url, file, cached)
        with tempfile.TemporaryDirectory(prefix="dpip-sdist-") as directory:
            tree = unpack(path, Path(directory), file.filename)
            return DirectReference(
                url, file, self._of_tree(tree / (subdirectory or ""), file.filename)
            )

    def _from_directory(self, url: str, path: Path) -> DirectReference:
        tree = path / fragment(url).get("subdirectory", "")
        refuse_in(tree)
        found = self._of_tree(tree, str(path))
        bare = url if url.startswith("file:") else path.as_uri()
        return DirectReference(url, CandidateFile(path.name, bare, "sdist"), found)

    def _of_tree(self, tree: Path, where: str) -> Dependencies:
        text = self._sources.tree_metadata(tree, where)
        return records.from_metadata(core_metadata.parse(text, where), where)

    def _from_repository(self, url: str) -> DirectReference:
        """Read one revision. The URL of the result names its commit."""
        with tempfile.TemporaryDirectory(prefix="dpip-git-") as directory:
            tree, commit = self._checked_out(url, Path(directory) / "tree")
            refuse_in(tree)
            found = self._of_tree(tree, without_credentials(url))
        kept = [f"{k}={v}" for k, v in fragment(url).items() if k == "subdirectory"]
        repository = without_credentials(split_revision(url)[0])
        exact = f"git+{repository}@{commit}" + "".join(f"#{part}" for part in kept)
        return DirectReference(url, CandidateFile(commit, exact, "sdist"), found)

    def _checked_out(self, url: str, directory: Path) -> tuple[Path, str]:
        if self._offline:
            raise NotOffline(f"{without_credentials(url)}: cannot read a repository with --offline")
        repository, revision = split_revision(url)
        commit = check_out(repository, revision, directory)
        return directory / fragment(url).get("subdirectory", ""), commit

    def wheel(self, url: str, target: Path) -> Path:
        """Build a wheel from a local directory or a repository into `target`."""
        where = without_credentials(url)
        if not url.startswith("git+"):
            path = local_path(url.partition("#")[0]) / fragment(url).get("subdirectory", "")
            return self._sources.wheel(path, target, where)
        with tempfile.TemporaryDirectory(prefix="dpip-git-") as directory:
            tree, _ = self._checked_out(url, Path(directory) / "tree")
            return self._sources.wheel(tree, target, where)


def _check(path: Path, hashes: Mapping[str, str], where: str) -> None:
    """Raise HashMismatch unless all hashes match."""
    for name, expected in hashes.items():
        with path.open("rb") as file:
            found = file_digest(file, name).hexdigest()
        if found != expected.lower():
            raise HashMismatch(f"{where}: {name} is {found}, not {expected}")


def fragment(url: str) -> dict[str, str]:
    """Return the fields of a URL fragment: `sha256=…`, `subdirectory=…`, `egg=…`."""
    return dict(parse_qsl(urlsplit(url).fragment))


def split_revision(url: str) -> tuple[str, str]:
    """Return (repository URL without `git+`, revision or "HEAD") of a git requirement."""
    bare = url.partition("#")[0].removeprefix("git+")
    parts = urlsplit(bare)
    path, at, revision = parts.path.rpartition("@")
    if not at:
        return bare, "HEAD"
    return parts._replace(path=path).geturl(), revision


def check_out(repository: str, revision: str, tree: Path) -> str:
    """Check out one revision of a repository into `tree` and return its commit.

    Fetches a single commit if the server allows that, else the whole repository.
    """
    _git("init", "--quiet", str(tree))
    if revision.startswith("-"):
        raise BuildFailed(f"invalid revision {revision!r}")
    try:
        _git("fetch", "--quiet", "--depth", "1", "--", repository, revision, cwd=tree)
    except BuildFailed:
        _git("fetch", "--quiet", "--tags", "--", repository, "+refs/*:refs/dpip/*", cwd=tree)
        named = _resolve(revision, tree)
        _git("checkout", "--quiet", "--detach", named, cwd=tree)
    else:
        _git("checkout", "--quiet", "--detach", "FETCH_HEAD", cwd=tree)
    _git("submodule", "--quiet", "update", "--init", "--recursive", "--depth", "1", cwd=tree)
    return _git("rev-parse", "HEAD", cwd=tree).strip()


def _resolve(revision: str, tree: Path) -> str:
    for name in (f"refs/dpip/heads/{revision}", f"refs/dpip/tags/{revision}", revision):
        try:
            return _git("rev-parse", "--verify", "--quiet", f"{name}^{{commit}}", cwd=tree).strip()
        except BuildFailed:
            continue
    raise BuildFailed(f"the repository has no revision {revision!r}")


def _git(*arguments: str, cwd: Path | None = None) -> str:
    import os

    environment = {**os.environ, "GIT_TERMINAL_PROMPT": "0"}
    try:
        done = subprocess.run(
            ["git", *arguments],
            cwd=cwd,
            env=environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
        )
    except FileNotFoundError:
        raise BuildFailed("git is not installed") from None
    if done.returncode != 0:
        message = (done.stderr.strip().splitlines() or ["failed"])[-1]
        raise BuildFailed(f"git {arguments[0]}: {without_credentials(message)}")
    return done.stdout
