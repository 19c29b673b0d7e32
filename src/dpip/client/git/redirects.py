"""Lets the git of a command use stored repositories in place of hosts that cannot be reached.

git's setting `url.….insteadOf` does that below the tool, so lock files and the records of installed
packages keep the real URL. But it applies to every request for that URL, and a stored repository
has only the commits that were prefetched. So the host is asked first. If it answers, nothing is
changed, and a branch has its newest commit, as without dpip. If not, each branch or tag that the
command names leads to the commit that was recorded for it, and all other branches are missing.
"""

from __future__ import annotations

import os
import re
import string
import tempfile
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.base.git import RepositoryUnusable, as_user, git, with_settings
from dpip.base.git_sources import GitSource, sources_in
from dpip.base.threads import in_parallel
from dpip.client import control
from dpip.client.git.from_node import NodeRepositories, StoredCommit
from dpip.client.git.wrapper import GitWrapper, fetched_sources, folders_that_fetch

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence, Set

    from dpip.client.node_link import NodeLink
    from dpip.client.proxy.report import ProxyReport

ANSWER_SECONDS = 10.0
MAX_REQUESTS = 16
MAX_SOURCES = 500
_WANTS_CREDENTIALS = re.compile(
    r"could not read (Username|Password)|Authentication failed|Permission denied \(|Host key verif"
)
_IN_NAMES = string.ascii_letters + string.digits + "._-~%+"
_WITH_REQUIREMENTS = ("*pyproject.toml", "*setup.py", "*setup.cfg", "*requirements*")
_NO_PRUNING = "no-pruning"
"""A file beside the configuration, for users whose git prunes by default: see `wrapper.py`."""
_WITH_SYSTEM_GIT = {
    "POETRY_SYSTEM_GIT_CLIENT": "true",
    "POETRY_EXPERIMENTAL_SYSTEM_GIT_CLIENT": "true",
}
"""poetry's own git client would not be redirected. Before poetry 2.0, this was experimental."""


class Redirects:
    """The stored repositories for one command. `environ` has its variables without dpip's proxy.

    If the command or the node is `offline`, no host is asked.
    """

    def __init__(
        self,
        home: Path,
        link: NodeLink,
        environ: Mapping[str, str],
        report: ProxyReport,
        *,
        offline: bool = False,
    ) -> None:
        self._node = NodeRepositories(home, link)
        self._is_offline = offline or control.is_offline(link.node.url)
        self._environ = environ
        self._report = report
        self._sources: dict[GitSource, StoredCommit | None] = {}
        self._repositories: dict[str, Path] = {}
        """The unpacked repositories, by the location that each replaces."""
        self._errors: dict[str, str] = {}
        """Why a stored copy cannot be used, by its location."""

    @contextmanager
    def variables(
        self, sources: Iterable[GitSource], indirect: Sequence[str] = ()
    ) -> Iterator[dict[str, str]]:
        """Yield the variables to add for a command with these git dependencies.

        `indirect` are the projects of records with more, which the command may or may not have.
        """
        self._add_all(sources)
        named = {source.location for source in self._sources}
        hidden = self._indirect_sources(indirect)
        # In the user's own clone of such a repository, `git fetch` would set branches back to the
        # stored commits.
        own = _remotes_of(Path.cwd()) if hidden else set()
        self._add_all([source for source in hidden if source.location not in own])
        if not (self._repositories or self._errors or self._report.is_recording):
            self._report_on(named)
            yield {}
            return
        # URLs may have credentials, so these files are not kept.
        with tempfile.TemporaryDirectory(prefix="dpip-git-") as folder:
            settings = self._write_settings(Path(folder, "config"))
            wrapper = GitWrapper(Path(folder))
            count = {"GIT_CONFIG_COUNT": self._environ.get("GIT_CONFIG_COUNT", "")}
            variables = with_settings(count, settings) | wrapper.install(self._environ, settings)
            if self._repositories:
                variables |= _WITH_SYSTEM_GIT
            yield variables
            calls = wrapper.calls()
        used = self._report.fetched_repositories = fetched_sources(calls or ())
        for clone in sorted(folders_that_fetch(calls or ()))[:MAX_SOURCES]:
            named |= _remotes_of(Path(clone)) if self._repositories.keys() - named else set()
        self._report_on(named | {x.location for x in (self._sources if calls is None else used)})
        # Such as another branch of a repository in a tox.ini.
        stored = {source.project for source in self._sources if self._sources[source]}
        self._report.missing_commits += (x for x in used if x.project not in stored)

    def _write_settings(self, path: Path) -> dict[str, str]:
        """Write git's configuration for the repositories; return the setting that includes it."""
        targets = {
            url: self._repositories[source.location]
            for source in self._sources
            if source.location in self._repositories
            for url in (
                source.plain_url,
                string.Template(source.url).safe_substitute(self._environ),
            )
        }
        path.with_name(_NO_PRUNING).write_text(
            '[fetch]\nprune = false\n[remote "origin"]\nprune = false\n', "utf-8"
        )
        path.write_text(configuration(targets), "utf-8", "surrogateescape")
        return {"include.path": str(path)}

    def repository_for(self, source: GitSource) -> Path | None:
        """Return the repository that replaces the host of one dependency; None to use the host."""
        if source.location:
            self._add([source])
            self._report_on({source.location})
        return self._repositories.get(source.location)

    def _indirect_sources(self, projects: Sequence[str]) -> list[GitSource]:
        sources = []
        for project in projects[:MAX_SOURCES]:
            # The command may have nothing to do with it. If it has, git's own error follows.
            with suppress(DpipError):
                sources.append(self._node.indirect_source(project))
        return sources

    def _add_all(self, sources: Iterable[GitSource]) -> None:
        while new := [each for each in sources if each.location and each not in self._sources]:
            sources = self._add(new[: MAX_SOURCES - len(self._sources)])

    def _add(self, sources: Collection[GitSource]) -> list[GitSource]:
        """Unpack what has to replace a host; return the git dependencies that it has in turn."""
        stored = []
        for source in sources:
            self._sources[source] = None
            with self._noting_errors(source):
                if self._node.find(source.project):
                    stored.append(source)
                else:
                    self._report.missing_commits.append(source)
        absent = stored if self._is_offline else unreachable(stored, self._environ)
        for source in absent:
            # An invalid archive must not spoil the other commits of its repository.
            with self._noting_errors(source):
                self._sources[source] = self._commit_for(source)
        required = []
        for source in absent:
            if (own := self._sources[source]) is None:
                continue
            same = (self._sources[x] for x in self._sources if x.location == source.location)
            with self._noting_errors(source):
                repository = self._node.unpacked(set(filter(None, same)))
                self._repositories[source.location] = repository
                # Without a lock file, only the repository itself names them.
                search = ("grep", "-hIE", "git([+]| ?=)", own.commit, "--", *_WITH_REQUIREMENTS)
                required += sources_in(git(repository, *search))
        return required

    def _commit_for(self, source: GitSource) -> StoredCommit:
        """Return a pinned commit, or the one that was recorded for a branch or a tag."""
        if source.commit:
            return self._node.find_valid(source)
        _, ref = self._node.find_ref(source)
        return self._node.find_valid(source._replace(revision=ref.commit))._replace(ref=ref.name)

    @contextmanager
    def _noting_errors(self, source: GitSource) -> Iterator[None]:
        """Let the command run after an error: it may not need this repository."""
        try:
            yield
        except DpipError as error:
            self._errors[source.location] = error.message

    def _report_on(self, locations: Set[str]) -> None:
        """Note for the user what has become of some repositories."""
        report = self._report
        report.stored_repositories |= self._repositories.keys() & locations
        report.repository_errors |= {
            f"{x}: {self._errors[x]}" for x in self._errors.keys() & locations
        }
        for source, stored in self._sources.items():
            if stored and source.location in report.stored_repositories and not source.commit:
                report.recorded_refs.add(source.describe(stored.commit))


def _remotes_of(folder: Path) -> set[str]:
    """Return the locations of the remotes of the clone that a folder is in, if it is in one."""
    for top in (folder, *folder.parents):
        if os.path.exists(top / ".git"):  # noqa: PTH110 - this raises nothing
            with suppress(RepositoryUnusable):
                lines = git(top / ".git", "config", "--get-regexp", r"^remote\..*\.url$")
                return {GitSource(x.partition(" ")[2], "").location for x in lines.splitlines()}
            break
    return set()


def configuration(targets: Mapping[str, Path]) -> str:
    """Return a configuration file by which git reads each URL from a folder. Pure."""
    rules = []
    for written, repository in targets.items():
        base = written.rstrip("/").removesuffix(".git")
        for url in (base, f"{base}.git"):
            rules += [(repository.as_uri(), "insteadOf", url), (url, "pushInsteadOf", url)]
    # A rule applies to all URLs that begin with its own, and the longest one counts. So `lamp-`,
    # `lamps` and so on are each replaced by themselves, which leaves `lamp-shade` to its host.
    urls = {url for _, _, url in rules}
    longer = {url + character for url in urls for character in _IN_NAMES}
    rules += [(url, "insteadOf", url) for url in sorted(longer - urls)]
    # The value of a variable in a URL could otherwise end the line, and add a setting.
    safe = [rule for rule in rules if not re.search(r'["\\\s]', rule[2])]
    sections = [f'[url "{target}"]\n{key} = "{url}"\n' for target, key, url in safe]
    sections += (
        f'[includeIf "hasconfig:remote.*.url:{url}"]\npath = {_NO_PRUNING}\n'
        for target, _, url in safe
        if target != url
    )
    return "".join(sections)


def unreachable(sources: Collection[GitSource], environ: Mapping[str, str]) -> list[GitSource]:
    """Return the sources whose host does not answer, or no longer has the repository."""

    def answers(url: str) -> bool:
        quiet = as_user(environ) | {"GIT_ASKPASS": "", "SSH_ASKPASS_REQUIRE": "never"}
        quiet = with_settings(quiet, {"credential.helper": ""})
        arguments = ("ls-remote", "--heads", "--", url, "HEAD")
        try:
            git(Path(os.devnull), *arguments, environ=quiet, seconds=ANSWER_SECONDS)
        except RepositoryUnusable as error:
            # The tool may have credentials, or may ask the user for them.
            return bool(_WANTS_CREDENTIALS.search(error.message))
        return True

    urls = list({source.plain_url for source in sources})
    results = in_parallel([partial(answers, url) for url in urls], MAX_REQUESTS)
    has_answered = dict(zip(urls, results, strict=True))
    return [source for source in sources if not has_answered[source.plain_url]]


def missing_lines(report: ProxyReport, advice: str) -> list[str]:
    """Return a line for each git dependency that a failed command could get from nowhere."""
    used = {each.project for each in report.fetched_repositories}
    # A project names a branch, and its lock file the commit. Only the latter matters then, unless
    # git was asked for the branch.
    pinned = {each.location for each in report.missing_commits if each.commit}
    pinned |= report.stored_repositories
    missing = [
        each
        for each in dict.fromkeys(report.missing_commits)
        if each.commit or each.location not in pinned or each.project in used
    ]
    lines = []
    for source in unreachable(missing[:MAX_REQUESTS], os.environ):
        what = "its default branch" if source.ref == "HEAD" else repr(source.ref)
        what = f"its commit {source.commit}" if source.commit else what
        lines.append(
            f"the git repository {source.plain_url} cannot be reached, and {what} is not stored;"
            f" {advice}"
        )
    return list(dict.fromkeys(lines))
