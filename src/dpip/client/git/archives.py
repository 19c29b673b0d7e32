"""Packs a git commit into an archive, and turns such archives into a repository again.

`dpip prefetch` makes these archives, so that a git dependency can be installed later without its
host (`redirects.py`). An archive is a zip file with three members:

    repository/source          host, path and commit, for a person who reviews the stored files
    repository/objects.pack    the commit with its whole history, as a pack of git
    repository/tags            "ID refs/tags/NAME" for each tag in that history

The history and the tags are included because builds compute versions from them, and pip cannot
clone a shallow repository. Branches and later commits are left out, and the objects are compressed
anew, so the bytes do not depend on what else the host has, or on how it has packed it.

An archive may come from an attacker. So no member is copied into the repository as a file: git
computes the id of each object in the pack, and the commit's id then proves all files and the
history. It does not prove the names of tags.

A *source* is a repository's URL with a revision (`GitSource`). `git` runs git without the user's
configuration and credentials, unless it is given the variables of `as_user`.

All functions raise RepositoryUnusable, and OSError for the local disk.
"""

from __future__ import annotations

import os
import re
import shutil
import tempfile
import zipfile
from contextlib import suppress
from functools import partial
from typing import IO, TYPE_CHECKING, NamedTuple, TypeVar

from dpip.base.git.program import (
    MAX_OUTPUT,
    RepositoryUnusable,
    as_user,
    git,
    isolated,
    with_settings,
)
from dpip.base.git.sources import OBJECT_ID
from dpip.base.units import format_limit

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping
    from pathlib import Path

    from dpip.base.git.sources import GitSource

MAX_CHECKOUT = 2**32
"""The most bytes that the files of one commit may have together."""
_Answer = TypeVar("_Answer")
_ALL_BRANCHES = "+refs/heads/*:refs/remotes/origin/*"
_PACK = "repository/objects.pack"
_TAGS = "repository/tags"
_NETWORK_VARIABLES = re.compile(r"(?i)(https?|all|no)_proxy|GIT_SSL_CA\w+|SSL_CERT_(FILE|DIR)")
_NETWORK_SETTINGS = frozenset({"http.proxy", "http.sslcainfo", "http.sslcapath", "http.sslbackend"})
_EMPTY_COMMIT = (
    "commit refs/heads/dpip-empty\ncommitter dpip <> 0 +0000\n"
    "data <<END\ndpip has not stored the default branch of this repository\nEND\n"
)


class _TreeEntry(NamedTuple):
    """A line of `git ls-tree --long`."""

    object_type: str
    """One of "blob", "tree" and, for a submodule, "commit"."""
    size: int
    """Bytes; 0 for anything but a file."""
    path: str


class FoundCommit(NamedTuple):
    """What a revision names on its host."""

    ref: str
    """A full name such as "refs/heads/main", or "HEAD"; "" for the short id of a commit."""
    commit: str
    is_public: bool


class NoSuchRevision(RepositoryUnusable):
    """A git repository has no branch, tag or commit of the name that a requirement gives."""

    slug = "no-such-revision"


def make_archive(source: GitSource, archive: Path, *, may_be_public: bool, max_bytes: int) -> bool:
    """Fetch a commit into a new archive; return whether the commit is public.

    A commit is public if `may_be_public` is set and the host has sent it without any credentials.
    The folder of the archive is used for temporary files, and git may fetch up to `max_bytes` into
    it. The caller must have checked that the URL is safe (`source.location` is not empty), and that
    the revision is a full id (`source.commit` is not empty).
    """
    repository = archive.with_name("fetched.git")
    create_repository(repository)
    fetch = partial(_fetch_commit, repository, source, max_bytes)
    _, is_public = _ask_host(repository, source, fetch, may_be_public=may_be_public)
    _check_complete(repository, source.commit)
    tags = _tags(repository, source.commit)
    tag_ids = [line.partition(" ")[0] for line in tags]
    object_ids = "".join(f"{object_id}\n" for object_id in (source.commit, *tag_ids))
    # With one thread and no reused objects, the same commit always gives the same pack.
    options = ("--quiet", "--revs", "--threads=1", "--no-reuse-object", "--delta-base-offset")
    pack_id = git(
        repository, "pack-objects", *options, str(repository / "new"), stdin=object_ids
    ).strip()
    with zipfile.ZipFile(archive, "w") as file:
        file.writestr(new_member("repository/source"), f"{source.location} {source.commit}\n")
        file.writestr(new_member(_TAGS), "\n".join(tags).encode(errors="surrogateescape"))
        with (
            (repository / f"new-{pack_id}.pack").open("rb") as pack,
            file.open(new_member(_PACK), "w", force_zip64=True) as target,
        ):
            shutil.copyfileobj(pack, target)
    return is_public


def find_commit(
    source: GitSource, folder: Path, *, may_be_public: bool, max_bytes: int
) -> FoundCommit:
    """Ask a host which commit a revision names now.

    `folder` is for temporary files. The other arguments are as in `make_archive`.
    """
    repository = folder / "asked.git"
    create_repository(repository)
    ask = partial(_look_up_revision, repository, source, max_bytes)
    (ref, commit), is_public = _ask_host(repository, source, ask, may_be_public=may_be_public)
    return FoundCommit(ref, commit, is_public)


def _look_up_revision(
    repository: Path, source: GitSource, max_bytes: int, environ: Mapping[str, str]
) -> tuple[str, str]:
    """Return the ref and the commit that the host has for a revision.

    `source.ref_names` are the refs that the revision may mean: for "v1", a branch and a tag.
    """
    # For a tag with a message, `NAME^{}` has the commit, and `NAME` only the tag itself.
    patterns = [name + suffix for name in source.ref_names for suffix in ("^{}", "")]
    lines = git(repository, "ls-remote", "--", _url_of(source), *patterns, environ=environ)
    ids_by_ref = {
        name: object_id for object_id, name in re.findall(f"(?m)^({OBJECT_ID})\t(.+)", lines)
    }
    commits: dict[str, str] = {}
    for name in source.ref_names:
        if commit := ids_by_ref.get(f"{name}^{{}}") or ids_by_ref.get(name):
            commits[name] = commit
    if len(set(commits.values())) > 1:
        # Tools disagree on whether the branch or the tag is meant. A project may say so with
        # `tag = "…"`, but a `GitSource` does not keep that.
        raise NoSuchRevision(
            f"{source.ref!r} is both a branch and a tag; write {' or '.join(commits)}, or lock"
            " the project"
        )
    if commits:
        return next(iter(commits.items()))
    if source.is_short_id:
        # No server looks an abbreviation up, so all branches have to be fetched for it.
        _fetch_refs(repository, source, _ALL_BRANCHES, max_bytes, environ)
        with suppress(RepositoryUnusable):
            commit = git(repository, "rev-parse", "--verify", f"{source.ref}^{{commit}}")
            return "", commit.strip()
    raise NoSuchRevision(f"it has no branch, tag or commit {source.ref!r}")


def _ask_host(
    repository: Path,
    source: GitSource,
    ask: Callable[[Mapping[str, str]], _Answer],
    *,
    may_be_public: bool,
) -> tuple[_Answer, bool]:
    """Call `ask` with the environment for git; first without credentials, if `may_be_public`.

    Returns the result of `ask`, and whether it has succeeded without credentials.
    """
    stall_timeout = {"GIT_HTTP_LOW_SPEED_LIMIT": "1", "GIT_HTTP_LOW_SPEED_TIME": "120"}
    if may_be_public:
        with suppress(RepositoryUnusable):
            return ask(stall_timeout | _environ_without_credentials(repository, source.url)), True
    return ask(stall_timeout | as_user(os.environ)), False


def new_member(name: str) -> zipfile.ZipInfo:
    """Return the entry for a file in a zip, which is the same at any time and on any system."""
    member = zipfile.ZipInfo(name)
    member.create_system = 3  # Unix, so that Windows writes the same bytes
    return member


def _environ_without_credentials(repository: Path, url: str) -> dict[str, str]:
    """Return variables with the user's proxy and certificate authorities, but no credentials."""
    lines = git(repository, "config", "--get-urlmatch", "http", url, environ=as_user(os.environ))
    pairs = (line.partition(" ") for line in lines.splitlines())
    settings = {key: value for key, _, value in pairs if key in _NETWORK_SETTINGS}
    network = {name: os.environ[name] for name in filter(_NETWORK_VARIABLES.fullmatch, os.environ)}
    return with_settings(isolated() | network, settings)


def _fetch_commit(
    repository: Path, source: GitSource, max_bytes: int, environ: Mapping[str, str]
) -> None:
    try:
        _fetch_refs(repository, source, source.commit, max_bytes, environ)
    except RepositoryUnusable as error:
        if source.commit not in error.message:
            raise
        # Not every server gives out a commit by its id.
        _fetch_refs(repository, source, _ALL_BRANCHES, max_bytes, environ)


def _fetch_refs(
    repository: Path, source: GitSource, refspec: str, max_bytes: int, environ: Mapping[str, str]
) -> None:
    fetch = ("fetch", "--quiet", "--tags", "--no-recurse-submodules", "--", _url_of(source))
    git(repository, *fetch, refspec, environ=environ, max_bytes=max_bytes)


def _url_of(source: GitSource) -> str:
    # A URL may have credentials such as `${TOKEN}`. They are dropped, because a hostile project
    # could have any variable sent to its host that way. git's credential helpers still apply.
    return source.plain_url if "$" in source.url else source.url


def _check_complete(repository: Path, commit: str) -> None:
    """Raise unless the commit can be checked out from this repository alone."""
    _check_history(repository, commit)
    entries = _checked_tree(repository, commit)
    has_gitlinks = any(entry.object_type == "commit" for entry in entries)
    if has_gitlinks and any(entry.path == ".gitmodules" for entry in entries):
        raise RepositoryUnusable("it has submodules, which dpip does not store")
    if git(repository, "grep", "-l", "^[^#]*filter=lfs", commit, "--", "*.gitattributes"):
        raise RepositoryUnusable("it has files in Git LFS, which dpip does not store")


def _check_history(repository: Path, commit: str) -> None:
    try:
        git(repository, "rev-list", "--quiet", "--objects", f"{commit}^{{commit}}", "--")
    except RepositoryUnusable:
        raise RepositoryUnusable(f"it lacks the commit {commit}, or part of its history") from None


def _checked_tree(repository: Path, commit: str) -> list[_TreeEntry]:
    """Return all files and folders of a commit. Raises RepositoryUnusable if they are too large."""
    entries = []
    for line in git(repository, "ls-tree", "-rtlz", commit).split("\0")[:-1]:
        # The path is missing from the fields if it is only white space.
        _mode, object_type, _id, size, *path = line.split(maxsplit=4)
        entries.append(_TreeEntry(object_type, int(size) if size.isdecimal() else 0, "".join(path)))
    if sum(entry.size for entry in entries) > MAX_CHECKOUT:
        raise RepositoryUnusable(
            f"its files are larger than the limit of {format_limit(MAX_CHECKOUT)}"
        )
    return entries


def _tags(repository: Path, commit: str) -> list[str]:
    """Return "ID refs/tags/NAME" for each tag in the history of a commit, sorted by name."""
    options = (f"--merged={commit}", "--format=%(objectname) %(refname)")
    lines = git(repository, "for-each-ref", *options, "refs/tags").split("\n")
    return list(filter(_is_safe_tag, lines))


def _is_safe_tag(line: str) -> bool:
    """Return whether a line is "ID refs/tags/NAME", with a NAME that is neither HEAD nor an id."""
    # pip prefers a tag to a commit of the same name, so such a tag could replace the locked code.
    return bool(re.fullmatch(rf"{OBJECT_ID} refs/tags/(?!({OBJECT_ID}|HEAD)$)[^\0- ]+", line))


def create_repository(repository: Path) -> None:
    """Make a bare repository without hooks.

    pip needs a default branch, so the repository gets one with an empty commit. A dependency on the
    newest commit then fails, and does not silently get an old one.
    """
    git(repository, "init", "--quiet", "--bare", "--template=", "--initial-branch=dpip-empty")
    git(repository, "fast-import", "--quiet", stdin=_EMPTY_COMMIT)


def add_archive(repository: Path, archive: IO[bytes], commit: str) -> None:
    """Verify an archive, and add its commit and tags. After an error, discard the repository."""
    with tempfile.TemporaryFile(dir=repository) as pack:
        try:
            with zipfile.ZipFile(archive) as file:
                if any(member.compress_type != zipfile.ZIP_STORED for member in file.infolist()):
                    raise RepositoryUnusable("its archive is invalid: it is compressed")
                with file.open(_TAGS) as member:
                    tag_list = member.read(MAX_OUTPUT).decode(errors="surrogateescape")
                with file.open(_PACK) as member:
                    shutil.copyfileobj(member, pack)
        except (zipfile.BadZipFile, KeyError, EOFError, RuntimeError, ValueError):
            raise RepositoryUnusable("its archive is invalid") from None
        pack.seek(0)
        git(repository, "index-pack", "--stdin", stdin=pack)
    _check_history(repository, commit)
    tags = list(filter(None, tag_list.split("\n")))
    updates = []
    for line in filter(_is_safe_tag, tags):
        object_id, _, name = line.partition(" ")
        updates.append(f"update {name} {object_id}\n")
    # A clone gets only the commits that a ref leads to, so the commit gets a branch of its own.
    updates.append(f"update refs/heads/dpip-{commit} {commit}^{{commit}}\n")
    git(repository, "update-ref", "--stdin", stdin="".join(updates))
    if not set(tags) <= set(_tags(repository, commit)):
        raise RepositoryUnusable("its archive has a tag that does not belong to the commit")


def add_ref(repository: Path, name: str, commit: str) -> None:
    """Point a ref, such as "refs/heads/main" or "HEAD", at a commit that the repository has."""
    if name == "HEAD":
        # The default branch gets a made-up name, because only HEAD was asked for, and not the name
        # that the branch has on its host.
        name = "refs/heads/dpip-default"
        git(repository, "symbolic-ref", "HEAD", name)
    with suppress(RepositoryUnusable):
        # The archive may have this very tag, with a message that `git describe` needs.
        if git(repository, "rev-parse", "--verify", f"{name}^{{commit}}").strip() == commit:
            return
    git(repository, "update-ref", name, commit)


def check_out(repository: Path, commit: str, folder: Path) -> None:
    """Write the files of a commit into a new folder. No hook or filter runs."""
    _checked_tree(repository, commit)  # Only for its check of the size.
    folder.mkdir()
    # Other commands may use the repository at the same time, so the index is not written there.
    environ = isolated() | {"GIT_WORK_TREE": str(folder), "GIT_INDEX_FILE": f"{folder}.index"}
    git(repository, "read-tree", "--reset", "-u", commit, environ=environ)
