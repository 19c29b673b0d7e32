"""How a resolver reaches its indexes, and builds source archives. All its parts read this."""

from __future__ import annotations

import enum
from typing import TYPE_CHECKING

import msgspec

from dpip.resolver.search.index_rule import IndexRule

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Mapping, Sequence
    from pathlib import Path

    from dpip.base.http.connection_settings import ConnectionSettings
    from dpip.base.http.transport import HttpRelay
    from dpip.resolver.login_guard import LoginGuard
    from dpip.resolver.search.facts import CandidateFile, PackageSource
    from dpip.resolver.search.request import UserRequirement
    from dpip.simple.routing import Routes


class RelayKind(enum.Enum):
    """What the server does that is asked in place of the indexes, such as a node."""

    NONE = "there is none"
    CACHE = "it keeps pages and files, and has them offline"
    FILTER = "it is a cache that also withholds releases, so only its own pages count"


class BuildOptions(msgspec.Struct, frozen=True):
    """What the user wants to be different in builds."""

    constraints: tuple[UserRequirement, ...] = ()
    """Limit the versions of build requirements."""
    settings: dict[str, str | list[str]] = {}
    """For build backends (PEP 517)."""
    python: str = ""
    """The Python whose installed packages builds use; empty: builds are isolated."""


class SourceTree(msgspec.Struct, frozen=True):
    """A local project, or one in a repository that is checked out at `top`."""

    folder: Path
    """Where its pyproject.toml or setup.py is."""
    top: Path | None = None
    name: str = ""
    """Normalized; empty if only a build can tell it."""
    version: str = ""
    """Empty if only a build can tell it."""
    sources: Callable[[Mapping[str, str]], list[PackageSource]] = lambda _: []
    """Given the variables for their URLs, returns where it says that its packages come from."""


class IndexConfig(msgspec.Struct, frozen=True):
    """Indexes in order of priority, and how to reach them. URLs may contain credentials."""

    indexes: tuple[str, ...]
    """The base URLs of the indexes, such as "https://index.example/simple/"."""
    find_links: tuple[str, ...] = ()
    """Folders or web pages with files, as for pip's `--find-links`."""
    offline: bool = False
    """Whether to use only what is cached."""
    refresh: bool = False
    """Check all pages with the index, also those that caches in between have."""
    connection: ConnectionSettings | None = None
    """Connection settings; None: those of the environment."""
    relay: HttpRelay | None = None
    """What is asked in place of the hosts, such as a node."""
    relay_kind: RelayKind = RelayKind.NONE
    """What the `relay` does."""
    sources_digest: str = ""
    """Identifies whose word the relay takes in place of an index, such as a team's server.

    What cannot be verified is cached under this text, and so is not used once that has changed."""
    routes: Routes | None = None
    """Projects that are routed elsewhere are never requested from the indexes."""
    withheld: Callable[[str, Sequence[tuple[str, str, str | None]]], Collection[str]] | None = None
    """Given a project and its files, returns the names of those that not even a build may use.

    Each file is its name, its SHA-256 or "", and its upload time as on the page. The function is
    called in any thread, and may raise DpipError."""
    stored_metadata: Callable[[CandidateFile], bytes | None] = lambda _wheel: None
    """Returns the METADATA that the `relay` has stored for a wheel, which saves a request."""
    may_build: bool = True
    """Whether code of source archives and projects may run to find out their dependencies."""
    why_no_builds: str = ""
    """If not `may_build`: the reason with which a resolve fails when it needs a build. Without one,
    it goes on to another version."""
    skips_failures: bool = False
    """Whether a failed build or a dead link leads to another version, and does not end a resolve.

    That is also so for a caller that never builds: it only predicts what an installer will do."""
    project_folders: tuple[Path, ...] | None = None
    """Only the local projects below these real paths are read; None stands for all."""
    read_tree: Callable[[SourceTree, Path | None], SourceTree] = lambda tree, _inside: tree
    """Adds to a tree what its files say, reading only inside the folder that it gets, if any.

    By default, projects have no sources, as for pip."""
    uses_listed_dependencies: bool = False
    """Whether a source archive that would need a build gets the dependencies that it lists."""
    builds: BuildOptions | None = None
    """With these, a build may give another result than a plain one, so none is cached."""
    no_sources: tuple[str, ...] = ()
    """Names, or ":all:", for which the sources in directories and repositories are ignored."""
    credentials: tuple[str, ...] = ()
    """URLs with the credentials for their hosts, besides those in `indexes`."""
    login_guard: LoginGuard | None = None
    """Decides whether an index is believed that denies a name to a request without a login."""
    pinned_files: frozenset[tuple[str, str]] = frozenset()
    """The projects and SHA-256 hashes of the files that the user pins. They pass that guard."""
    commits: tuple[tuple[str, str], ...] = ()
    """URLs of repositories, each with the commit to read in place of its revision.

    `@*` stands for any branch or tag."""
    whole_up_to: int = 0
    """Wheels up to this many bytes that have no metadata file are read whole, and kept.

    Unless it is 0, so is the first wheel of each project whose page gives no sizes."""
    rule: IndexRule = IndexRule()
    """Decides about a project that several of the `indexes` have."""
    best_match_setting: str = "--index-strategy unsafe-best-match"
    """What a hint tells the user to write, so that the versions of all indexes are considered."""
    chosen_index: str = ""
    """The index that the user has put in the place of PyPI, if no relay sees to that.

    A page from PyPI is then an error. Only while solving does it turn out that an index redirects
    there, or that the project of a dependency names it."""
