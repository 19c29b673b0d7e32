"""Lets the git of a command use stored repositories in place of hosts that cannot be reached.

git's setting `url.….insteadOf` does that below the tool, so lock files and the records of installed
packages keep the real URL. But it applies to every request for that URL, and a stored repository
has only pinned commits. So the host is asked first. If it answers, nothing is changed, and
`uv lock --upgrade` or another branch work as without dpip.
"""

from __future__ import annotations

import os
import re
import string
import tempfile
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.base.git import RepositoryUnusable, as_user, git, with_settings
from dpip.base.git_sources import sources_in
from dpip.base.threads import in_parallel
from dpip.client import control
from dpip.client.git.from_node import NodeRepositories, StoredCommit

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Mapping

    from dpip.base.git_sources import GitSource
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
        self._is_offline = offline or control.health(link.node.url).get("offline")
        self._environ = environ
        self._report = report
        self._sources: dict[GitSource, StoredCommit | None] = {}
        self._repositories: dict[str, Path] = {}
        """The unpacked repositories, by the location that each replaces."""

    @contextmanager
    def variables(self, sources: Iterable[GitSource]) -> Iterator[dict[str, str]]:
        """Yield the variables to add for a command with these git dependencies."""
        while new := [each for each in sources if each.location and each not in self._sources]:
            sources = self._add(new[: MAX_SOURCES - len(self._sources)])
        if not self._repositories:
            yield {}
            return
        targets = {
            url: self._repositories[source.location]
            for source in self._sources
            if source.location in self._repositories
            for url in (
                source.plain_url,
                string.Template(source.url).safe_substitute(self._environ),
            )
        }
        # URLs may have credentials, so this file is not kept.
        with tempfile.TemporaryDirectory(prefix="dpip-git-") as folder:
            path = Path(folder, "config")
            path.write_text(configuration(targets), "utf-8", "surrogateescape")
            count = {"GIT_CONFIG_COUNT": self._environ.get("GIT_CONFIG_COUNT", "")}
            # poetry's own git client does not read these variables. Before poetry 2.0, the setting
            # that turns it off was experimental.
            poetry = ("POETRY_SYSTEM_GIT_CLIENT", "POETRY_EXPERIMENTAL_SYSTEM_GIT_CLIENT")
            yield with_settings(count, {"include.path": str(path)}) | dict.fromkeys(poetry, "true")

    def repository_for(self, source: GitSource) -> Path | None:
        """Return the repository that replaces the host of one dependency; None to use the host."""
        if source.location:
            self._add([source])
        return self._repositories.get(source.location)

    def _add(self, sources: Collection[GitSource]) -> list[GitSource]:
        """Unpack what has to replace a host; return the git dependencies that it has in turn."""
        for source in sources:
            self._sources[source] = None
            with self._reporting_errors(source):
                self._sources[source] = self._node.find(source) if source.commit else None
                if self._sources[source] is None:
                    self._report.missing_commits.append(source)
        stored = [source for source in sources if self._sources[source]]
        required = []
        absent = stored if self._is_offline else unreachable(stored, self._environ)
        for source in absent:
            # An invalid archive must not spoil the other commits of its repository.
            self._sources[source] = None
            with self._reporting_errors(source):
                self._sources[source] = self._node.find_valid(source)
        for source in filter(self._sources.get, absent):
            same = (self._sources[x] for x in self._sources if x.location == source.location)
            commits = set(filter(None, same))
            with self._reporting_errors(source):
                repository = self._node.unpacked(commits)
                self._repositories[source.location] = repository
                self._report.stored_repositories.add(source.location)
                self._report.archives.update(each.filename for each in commits)
                # Without a lock file, only the repository itself names them.
                search = ("grep", "-hIE", "git([+]| ?=)", source.commit, "--", *_WITH_REQUIREMENTS)
                required += [each for each in sources_in(git(repository, *search)) if each.commit]
        return required

    @contextmanager
    def _reporting_errors(self, source: GitSource) -> Iterator[None]:
        """Let the command run after an error: it may not need this repository."""
        try:
            yield
        except DpipError as error:
            self._report.repository_errors.add(f"{source.location}: {error.message}")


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
    safe = (rule for rule in rules if not re.search(r'["\\\s]', rule[2]))
    return "".join(f'[url "{target}"]\n{key} = "{url}"\n' for target, key, url in safe)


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


def missing_lines(report: ProxyReport) -> list[str]:
    """Return a line for each git dependency that a failed command could get from nowhere."""
    # A project names a branch, and its lock file the commit. Only the latter matters then.
    pinned = {each.location for each in report.missing_commits if each.commit}
    pinned |= report.stored_repositories
    missing = [
        each for each in report.missing_commits if each.commit or each.location not in pinned
    ]
    lines = []
    for source in unreachable(missing[:MAX_REQUESTS], os.environ):
        reason = f"its commit {source.commit} is not stored;"
        if not source.commit:
            reason = "dpip stores only pinned commits; pin one by its full id, and"
        lines.append(
            f"the git repository {source.plain_url} cannot be reached, and {reason}"
            " run `dpip prefetch` or `dpip snapshot create` on a connected machine"
        )
    return list(dict.fromkeys(lines))
