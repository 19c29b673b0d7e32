"""Makes the git that pip or uv runs use stored repositories in place of unreachable hosts.

`dpip prefetch` stores the commits of git dependencies on the node. Before a later command,
`Redirects` unpacks them (`stored_sources.py`) and writes a configuration for git:

    [url "file:///…/unpacked-repository"]
    insteadOf = "https://git.example/lamp"

The tool does not notice that, so lock files and `direct_url.json` keep the real URL. But the rule
applies to every request for that URL, and a stored repository has only the commits that were
prefetched. So the host is asked first. If it answers, nothing is redirected, and a branch has its
newest commit, as without dpip. If not, each branch or tag that the command names leads to the
commit that was recorded for it, and all other branches are missing.

A *source* here is a repository's URL with a revision (`GitSource`). Its *location* is the host and
path alone, such as `git.example/lamp`, so all revisions of a repository have the same location. The
node stores each revision like a package, under a made-up name that is called its *project*.

`Redirects.variables` takes these steps around a command:

1. Find the sources that the node has stored and whose host does not answer, and unpack them.
2. Do the same for the git dependencies that the unpacked commits have in turn.
3. Write the configuration, and put a script on PATH that logs the calls of git (`wrapper.py`).
4. After the command, note for the user which repositories were replaced, and which were missing.
"""

from __future__ import annotations

import os
import re
import string
import tempfile
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from dpip.base.errors import DpipError
from dpip.base.files.upwards import upwards
from dpip.base.git.program import RepositoryUnusable, as_user, git, with_settings
from dpip.base.git.sources import GitSource
from dpip.client.git.from_node import NodeRepositories
from dpip.client.git.stored_sources import MAX_REQUESTS, MAX_SOURCES, StoredSources, unreachable
from dpip.client.git.wrapper import GitWrapper, fetched_sources, folders_that_fetch
from dpip.client.node import queries

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence, Set

    from dpip.client.git.wrapper import GitCall
    from dpip.client.node.link import NodeLink
    from dpip.client.proxy.report import ProxyReport

_NAME_CHARACTERS = string.ascii_letters + string.digits + "._-~%+"
_NO_PRUNING = "no-pruning"
"""The name of a configuration file that turns `fetch.prune` off for redirected remotes. A stored
repository lacks most branches, so pruning would delete them from a user's clone."""
_POETRY_SYSTEM_GIT = {
    "POETRY_SYSTEM_GIT_CLIENT": "true",
    "POETRY_EXPERIMENTAL_SYSTEM_GIT_CLIENT": "true",
}
"""poetry's own git client would not be redirected. Before poetry 2.0, this was experimental."""


class _UrlRule(NamedTuple):
    """The setting `url.<target>.<key> = <url>`, by which git uses `target` in place of `url`."""

    target: str
    key: str
    url: str


class Redirects:
    """The stored repositories for one command.

    `environ` are the command's variables without dpip's proxy. `report` collects what the user is
    told after the command. If the command or the node is `offline`, no host is asked.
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
        self._environ = environ
        self._report = report
        is_offline = offline or link.ask(lambda node: queries.is_offline(node.url))
        self._stored = StoredSources(self._node, environ, is_offline=is_offline)

    @contextmanager
    def variables(
        self, sources: Iterable[GitSource], indirect: Sequence[str] = ()
    ) -> Iterator[dict[str, str]]:
        """Yield the environment variables to add while a command with these git dependencies runs.

        `indirect` are the projects of the node's *indirect* records (`records.py`). Each gives a
        git dependency that dpip cannot see in advance, such as one in a tox.ini. This command may
        or may not need it.
        """
        self._stored.add_with_dependencies(sources)
        # The user is told only about the repositories that the command names or really uses.
        named_locations = self._stored.locations
        indirect_sources = self._indirect_sources(indirect)
        # The repository that the user works in is not redirected as an indirect dependency:
        # `git fetch` would set its branches back to the stored commits.
        own_remotes = _remotes_of(Path.cwd()) if indirect_sources else set()
        self._stored.add_with_dependencies(
            [source for source in indirect_sources if source.location not in own_remotes]
        )
        # The wrapper's log is also needed without redirects. A broken stored copy is reported only
        # if the command has used that repository, and `dpip prefetch` stores what git has fetched.
        needs_wrapper = (
            self._stored.repositories or self._stored.errors or self._report.is_recording
        )
        if not needs_wrapper:
            self._add_to_report(named_locations)
            yield {}
            return
        # URLs may have credentials, so these files are not kept.
        with tempfile.TemporaryDirectory(prefix="dpip-git-") as folder:
            settings = self._write_settings(Path(folder, "config"))
            wrapper = GitWrapper(Path(folder))
            # The new settings are numbered after those that the user passes in GIT_CONFIG_KEY_n.
            count = {"GIT_CONFIG_COUNT": self._environ.get("GIT_CONFIG_COUNT", "")}
            variables = with_settings(count, settings) | wrapper.install(self._environ, settings)
            if self._stored.repositories:
                variables |= _POETRY_SYSTEM_GIT
            yield variables
            calls = wrapper.calls()
        self._report_use(calls, named_locations)

    def _report_use(self, calls: Sequence[GitCall] | None, named_locations: Set[str]) -> None:
        """Report on the repositories that the command names, and on those that its git has used.

        `calls` is None if the calls of git could not be logged.
        """
        if calls is None:
            # Without a log, any source may have been used.
            self._report.fetched_repositories = []
            self._add_to_report(self._stored.locations)
            return

        fetched = fetched_sources(calls)
        self._report.fetched_repositories = fetched
        locations = set(named_locations)
        # A call such as `git fetch origin` shows no URL, so the clone is asked for its remotes.
        for clone in sorted(folders_that_fetch(calls))[:MAX_SOURCES]:
            if locations.issuperset(self._stored.repositories):
                break  # All redirected repositories are known to be used, so git need not be asked.
            locations |= _remotes_of(Path(clone))
        locations |= {source.location for source in fetched}
        self._add_to_report(locations)

        # git may have asked for a revision that was not stored, such as a branch in a tox.ini.
        stored_projects = {source.project for source in self._stored.replaced}
        self._report.missing_commits += [
            source for source in fetched if source.project not in stored_projects
        ]

    def _write_settings(self, path: Path) -> dict[str, str]:
        """Write git's configuration for the repositories; return the setting that includes it."""
        targets: dict[str, Path] = {}
        for source in self._stored.seen:
            if source.location not in self._stored.repositories:
                continue
            # git may get the URL without its credentials, or with variables such as ${TOKEN}
            # replaced by their values.
            expanded_url = string.Template(source.url).safe_substitute(self._environ)
            for url in (source.plain_url, expanded_url):
                targets[url] = self._stored.repositories[source.location]
        path.with_name(_NO_PRUNING).write_text(
            '[fetch]\nprune = false\n[remote "origin"]\nprune = false\n', "utf-8"
        )
        path.write_text(configuration(targets, self._environ), "utf-8", "surrogateescape")
        return {"include.path": str(path)}

    def repository_for(self, source: GitSource) -> Path | None:
        """Return the repository that replaces the host of one dependency; None to use the host."""
        self._stored.add([source])
        self._add_to_report({source.location})
        return self._stored.repositories.get(source.location)

    def _indirect_sources(self, projects: Sequence[str]) -> list[GitSource]:
        sources = []
        for project in projects[:MAX_SOURCES]:
            # An unusable record is skipped, because the command may not need its repository. If the
            # command does need it, git reports its own error.
            with suppress(DpipError):
                sources.append(self._node.indirect_source(project))
        return sources

    def _add_to_report(self, locations: Set[str]) -> None:
        """Record for the user which of these repositories were replaced, or could not be."""
        report, errors = self._report, self._stored.errors
        report.missing_commits += self._stored.missing
        report.stored_repositories |= self._stored.repositories.keys() & locations
        report.repository_errors |= {
            f"{location}: {errors[location]}" for location in errors.keys() & locations
        }
        for source, stored in self._stored.replaced.items():
            if source.commit:
                continue  # A pinned commit is the same with and without its host.
            if source.location in report.stored_repositories:
                report.recorded_refs.add(source.describe(stored.commit))


def _remotes_of(folder: Path) -> set[str]:
    """Return the locations of the remotes of the clone that a folder is in, if it is in one."""
    if repository := next(upwards(folder, ".git"), None):
        with suppress(RepositoryUnusable):
            output = git(repository, "config", "--get-regexp", r"^remote\..*\.url$")
            return {GitSource(line.partition(" ")[2], "").location for line in output.splitlines()}
    return set()


def configuration(targets: Mapping[str, Path], environ: Mapping[str, str]) -> str:
    """Return the text of a git configuration that redirects each URL to its local repository."""
    rules = []
    usual: dict[str, str] = {}
    for written_url, repository in targets.items():
        base = written_url.rstrip("/").removesuffix(".git")
        usual[base] = _as_rewritten(base, environ)
        usual[f"{base}.git"] = f"{usual[base]}.git"
        for url in (base, f"{base}.git"):
            rules.append(_UrlRule(repository.as_uri(), "insteadOf", url))
            # A push still goes to the host.
            rules.append(_UrlRule(usual[url], "pushInsteadOf", url))
    # `insteadOf` matches by prefix, so the rule for `…/lamp` would also catch `…/lamp-shade`. But
    # git uses the longest match. So for each character that can follow, add a rule that does what
    # git would do without ours, such as `…/lamp-` to `…/lamp-`.
    longer = {url + each: usual[url] + each for url in usual for each in _NAME_CHARACTERS}
    rules += [_UrlRule(longer[url], "insteadOf", url) for url in sorted(longer.keys() - usual)]
    # Drop URLs with quotes, backslashes or white space. An expanded variable could use them to
    # inject a setting into the file.
    safe = [rule for rule in rules if not re.search(r'["\\\s]', rule.url + rule.target)]
    sections = [f'[url "{target}"]\n{key} = "{url}"\n' for target, key, url in safe]
    # Pruning is turned off only in the clones that have a redirected remote.
    redirected_urls = [rule.url for rule in safe if rule.url in usual and rule.key == "insteadOf"]
    sections += (
        f'[includeIf "hasconfig:remote.*.url:{url}"]\npath = {_NO_PRUNING}\n'
        for url in redirected_urls
    )
    return "".join(sections)


def _as_rewritten(url: str, environ: Mapping[str, str]) -> str:
    """Return what the user's own `insteadOf` makes of a URL, such as that of a mirror."""
    with suppress(RepositoryUnusable):
        arguments = ("ls-remote", "--get-url", "--", url)
        return git(Path(os.devnull), *arguments, environ=as_user(environ)).strip()
    return url


def missing_dependency_messages(report: ProxyReport, advice: str) -> list[str]:
    """Return a message for each git dependency that is neither reachable nor stored."""
    fetched_projects = {source.project for source in report.fetched_repositories}
    # The repositories whose commit is known: the command pins it, or a stored one was used.
    locations_with_commit = {source.location for source in report.missing_commits if source.commit}
    locations_with_commit |= report.stored_repositories
    missing = []
    for source in dict.fromkeys(report.missing_commits):
        # A pyproject.toml may name a branch, and its lock file the commit. Only the commit matters
        # then, so the branch is reported only if git was asked for it.
        is_superseded_branch = not source.commit and source.location in locations_with_commit
        if is_superseded_branch and source.project not in fetched_projects:
            continue
        missing.append(source)
    lines = []
    for source in unreachable(missing[:MAX_REQUESTS], os.environ):
        if source.commit:
            revision = f"its commit {source.commit}"
        elif source.ref == "HEAD":
            revision = "its default branch"
        else:
            revision = repr(source.ref)
        lines.append(
            f"the git repository {source.plain_url} cannot be reached, and {revision} is not"
            f" stored; {advice}"
        )
    return list(dict.fromkeys(lines))
