"""Finds out which git dependencies of a command have to come from the node, and unpacks those.

A source is replaced if the node has stored it, and its host does not answer. `redirects.py` has the
terms, and makes git use the result.
"""

from __future__ import annotations

import os
import re
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.base.git.program import RepositoryUnusable, as_user, git, with_settings
from dpip.base.git.sources import GitSource, sources_in
from dpip.base.threads.workers import in_parallel

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Mapping

    from dpip.client.git.from_node import NodeRepositories, StoredCommit

ANSWER_SECONDS = 10.0
"""A host that has not answered by then counts as unreachable."""
MAX_REQUESTS = 16
"""The most repositories whose hosts are asked at the same time."""
MAX_SOURCES = 500
_WANTS_CREDENTIALS = re.compile(
    r"could not read (Username|Password)|Authentication failed|Permission denied \(|Host key verif"
)
_REQUIREMENT_FILES = ("*pyproject.toml", "*setup.py", "*setup.cfg", "*requirements*")


class StoredSources:
    """What is known of the git dependencies of one command. If `is_offline`, no host is asked."""

    def __init__(
        self, node: NodeRepositories, environ: Mapping[str, str], *, is_offline: bool
    ) -> None:
        self._node = node
        self._environ = environ
        self._is_offline = is_offline
        self.seen: list[GitSource] = []
        """Every source that was looked at. git contacts the host of those that are not replaced."""
        self.missing: list[GitSource] = []
        """Those that the node has not stored."""
        self.replaced: dict[GitSource, StoredCommit] = {}
        self.repositories: dict[str, Path] = {}
        """The unpacked repositories, by the location that each replaces."""
        self.errors: dict[str, str] = {}
        """Why a stored copy cannot be used, by its location."""

    @property
    def locations(self) -> set[str]:
        """Those of all sources that were looked at."""
        return {source.location for source in self.seen}

    def add_with_dependencies(self, sources: Iterable[GitSource]) -> None:
        """Add sources, and the git dependencies of their stored commits, up to MAX_SOURCES."""
        pending = list(sources)
        while pending:
            pending = self.add(pending)

    def add(self, sources: Iterable[GitSource]) -> list[GitSource]:
        """Look at new sources, and unpack those that have to be replaced.

        Returns the git dependencies that the unpacked commits have in turn.
        """
        new = [each for each in dict.fromkeys(sources) if each.location and each not in self.seen]
        del new[MAX_SOURCES - len(self.seen) :]
        self.seen += new
        stored = self._stored_among(new)
        to_replace = stored if self._is_offline else unreachable(stored, self._environ)
        for source in to_replace:
            # Each archive is verified alone first, so that an invalid one does not spoil the other
            # commits of its repository.
            with self._noting_errors(source):
                self.replaced[source] = self._commit_for(source)
        dependencies = []
        for source in to_replace:
            if source in self.replaced:
                with self._noting_errors(source):
                    dependencies += self._unpack(source)
        return dependencies

    def _stored_among(self, sources: Iterable[GitSource]) -> list[GitSource]:
        stored = []
        for source in sources:
            with self._noting_errors(source):
                if self._node.find(source.project):
                    stored.append(source)
                else:
                    self.missing.append(source)
        return stored

    def _commit_for(self, source: GitSource) -> StoredCommit:
        """Return a pinned commit, or the one that was recorded for a branch or a tag."""
        if source.commit:
            return self._node.find_valid(source)
        _, ref = self._node.find_ref(source)
        stored_commit = self._node.find_valid(source._replace(revision=ref.commit))
        return stored_commit._replace(ref=ref.name)

    def _unpack(self, source: GitSource) -> list[GitSource]:
        """Make the repository that replaces a source; return its commit's git dependencies."""
        # git can redirect a URL to only one repository, so unpack all of its commits into one.
        location = source.location
        commits = {commit for each, commit in self.replaced.items() if each.location == location}
        repository = self.repositories[location] = self._node.unpacked(commits)
        # Without a lock file, only the commit's own files name its git dependencies.
        search = ("grep", "-hIE", "git([+]| ?=)", self.replaced[source].commit)
        return sources_in(git(repository, *search, "--", *_REQUIREMENT_FILES))

    @contextmanager
    def _noting_errors(self, source: GitSource) -> Iterator[None]:
        """Record an error and go on, because the command may not need this repository."""
        try:
            yield
        except DpipError as error:
            self.errors[source.location] = error.message


def unreachable(sources: Collection[GitSource], environ: Mapping[str, str]) -> list[GitSource]:
    """Return the sources whose host does not answer, or no longer has the repository."""

    def answers(url: str) -> bool:
        without_prompts = as_user(environ) | {"GIT_ASKPASS": "", "SSH_ASKPASS_REQUIRE": "never"}
        without_prompts = with_settings(without_prompts, {"credential.helper": ""})
        arguments = ("ls-remote", "--heads", "--", url, "HEAD")
        try:
            git(Path(os.devnull), *arguments, environ=without_prompts, seconds=ANSWER_SECONDS)
        except RepositoryUnusable as error:
            # A host that asks for credentials is up, and the tool or its user may have them.
            return bool(_WANTS_CREDENTIALS.search(error.message))
        return True

    urls = list({source.plain_url for source in sources})
    results = in_parallel([partial(answers, url) for url in urls], MAX_REQUESTS)
    has_answered = dict(zip(urls, results, strict=True))
    return [source for source in sources if not has_answered[source.plain_url]]
