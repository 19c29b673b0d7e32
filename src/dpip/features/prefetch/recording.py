"""`dpip prefetch -- COMMAND`: run a command, and add what it fetches to the project in this folder.

The command runs as under `dpip run`, but with empty caches, so that each file passes the proxy. The
proxy notes their URLs, and a wrapper around git notes the repositories (`client/git/wrapper.py`).
"""

from __future__ import annotations

import contextlib
import os
import sys
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import quote

from dpip.base.errors import DpipError
from dpip.base.http.urls import location_of, without_credentials
from dpip.base.units import counted
from dpip.cli.output import Progress, print_result
from dpip.cli.text import printable
from dpip.client import control
from dpip.client.proxy.own_proxy import HomeNode
from dpip.client.proxy.report import ProxyReport
from dpip.client.run.tool_run import run_through_node
from dpip.features.prefetch import additions, unread
from dpip.features.prefetch.excluded import package_of
from dpip.features.prefetch.fetch import print_commits
from dpip.features.prefetch.planner import RecordedCommit
from dpip.features.prefetch.stored_packages import OWN, StoredUrls
from dpip.features.prefetch.stored_repositories import StoredRepositories
from dpip.features.team.status import ensure_current
from dpip.home import Home, disk_errors
from dpip.ipc.relay_protocol import plan_headers
from dpip.resolver.search.facts import CandidateFile, DirectReference
from dpip.resolver.stored import archive_at
from dpip.simple.names import project_from_filename
from dpip.store.archives.content_store import opened
from dpip.store.catalog.file_records import BY_URL, UNVERIFIED
from dpip.store.databases import Databases
from dpip.tools import environment_managers_in, may_reuse_tox_environments, only_prints

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Sequence

    from dpip.base.git_sources import GitSource
    from dpip.client.run.tool_additions import ToolAdditions
    from dpip.settings import Settings
    from dpip.store.catalog.catalog import Catalog

MAX_REPOSITORIES = 200
_CACHES = ("PIP_CACHE_DIR", "UV_CACHE_DIR", "PRE_COMMIT_HOME")
"""Not poetry's: it also has the virtual environments, which the user wants to keep."""
_FOR_UV = {
    # The environments outlive the cache, so they must not have symbolic links into it.
    "UV_LINK_MODE": "copy",
    # uv would ask GitHub's API for the commit of a branch, and git would never see that name.
    "UV_NO_GITHUB_FAST_PATH": "1",
}


def record(
    command: Sequence[str],
    settings: Settings,
    features: ToolAdditions,
    *,
    quiet: bool,
    as_json: bool,
) -> int:
    """Run a command and keep what it fetches; return its exit code, or 1 if something is not kept.

    Raises DpipError.
    """
    # Before the command: without a node, it would run for nothing.
    node = HomeNode(settings, ensure_current(settings))
    folder, report = Path.cwd(), ProxyReport(is_recording=True)
    programs = {x for x in environment_managers_in(command) if not only_prints(x, command)}
    # `uvx tox` fetches tox itself, and so seems to have fetched something, even if tox does not.
    reuses = (folder / ".tox").exists() and may_reuse_tox_environments(command)
    with _empty_caches(settings.home) as variables, _output_to_stderr(as_json):
        fallback = "nothing is kept"
        code = run_through_node(command, fallback, features, variables=variables, report=report)
    # The node answers this when the pages that it has relayed are in the catalog.
    control.indexes(settings.home, control.ensure_running(settings).url, plan_headers(()))
    files, problems = _stored_files(settings.home, report.archive_urls)
    of_git, failed = _store_repositories(node, report.fetched_repositories, quiet=quiet)
    files, problems = files | of_git, problems + failed
    # After a failure, the program may have stopped before it had fetched everything.
    is_complete = files and not (code or problems or reuses)
    covered = [
        each
        for each in unread.unread_files([folder])
        if is_complete and each.kind.program in programs
    ]
    additions.add(settings.home, folder, files, covered)

    warnings = [f"not kept: {problem}" for problem in problems]
    if not files:
        warnings.append(
            "the command has fetched no package. If its environments exist already, remove them and"
            " run this again; tox has --recreate for that"
        )
    elif reuses:
        warnings.append("tox may have reused environments in .tox; run this again with --recreate")
    elif code:
        warnings.append(f"the command has failed with exit code {code}, so it may need more")
    sys.stderr.writelines(f"warning: {printable(line)}\n" for line in warnings)
    names = sorted({file.filename for file in files})
    packages = counted(len(set(map(package_of, files))), "package")
    summary = f"Added {packages} to this project; `dpip snapshot create` includes them"
    result = {"files": names, "not_kept": problems, "exit_code": code}
    print_result(result, *([summary] if files else []), as_json=as_json, is_prose=True)
    return code or int(bool(problems))


@contextlib.contextmanager
def _empty_caches(home: Path) -> Iterator[dict[str, str]]:
    """Yield the variables with which tools have new caches, until the end of the block."""
    # In the home, because /tmp may be too small. A later command removes what a killed one leaves.
    with disk_errors(parent := Home(home.absolute()).tools):
        parent.mkdir(0o700, parents=True, exist_ok=True)
        caches = tempfile.TemporaryDirectory(prefix="dpip-", dir=parent, ignore_cleanup_errors=True)
    with caches as name:
        yield {each: str(Path(name, each.lower())) for each in _CACHES} | _FOR_UV


@contextlib.contextmanager
def _output_to_stderr(is_wanted: bool) -> Iterator[None]:
    """Keep standard output free for the JSON."""
    saved = os.dup(1)
    try:
        if is_wanted:
            os.dup2(2, 1)
        yield
    finally:
        os.dup2(saved, 1)
        os.close(saved)


def _stored_files(home: Path, urls: Collection[str]) -> tuple[set[CandidateFile], list[str]]:
    """Return the stored files that the node has sent for some URLs, and name the other ones."""
    names = {url: archive_at(url).filename for url in sorted(urls)}
    files, problems = set(), []
    with Databases(home) as databases, opened(home) as archives:
        catalog = databases.catalog
        by_url = StoredUrls(catalog, archives, None, None)
        for url, filename in names.items():
            if found := _stored_for(url, filename, catalog, by_url):
                files.update(found)
            else:
                problems.append(f"{filename}: the node has not stored it; see `dpip doctor`")
    return files, problems


def _stored_for(
    url: str, filename: str, catalog: Catalog, by_url: StoredUrls
) -> list[CandidateFile]:
    """Return the file at a URL. Two indexes may have different files of one name."""
    known = catalog.files_of_all_indexes(project_from_filename(filename) or "")
    stored = [x for x in known if x.filename == filename and catalog.is_stored(x.sha256 or "")]
    listed = [x for x in stored if x.index_url not in BY_URL]
    # The link is that of the index, or one that the node has made.
    same = [x for x in listed if location_of(x.url) == location_of(url) or f"/{x.key}/" in url]
    if not same and (direct := by_url.record(archive_at(url))):
        read = by_url.direct(url)
        egg = ""
        if isinstance(read, DirectReference):
            egg = f"#egg={read.name}=={quote(read.dependencies.version)}"
        return [_by_hash(direct.filename, direct.key, egg)]
    # If no page has this URL, the node has answered from a mirror in the place of the host.
    return [
        additions.added_file(
            filename, x.sha256 or "", x.index_url.removesuffix(UNVERIFIED) or OWN, _plain(x.url)
        )
        for x in same[:1] or listed
    ] or [_by_hash(filename, x.sha256 or "") for x in stored]


def _by_hash(filename: str, sha256: str, fragment: str = "") -> CandidateFile:
    # Not with its URL: that may have a secret, and other content by now.
    return additions.added_file(filename, sha256, "", f"http://node.invalid/{filename}{fragment}")


def _plain(url: str) -> str:
    return without_credentials(url).partition("?")[0]


def _store_repositories(
    node: HomeNode, sources: Sequence[GitSource], *, quiet: bool
) -> tuple[set[CandidateFile], list[str]]:
    """Store the revisions that git has fetched; return their files, and why some are missing."""
    files, commits = set[CandidateFile](), []
    problems = [f"more than {MAX_REPOSITORIES} repositories"] * (len(sources) > MAX_REPOSITORIES)
    with (
        StoredRepositories(node.settings, node.link) as repositories,
        Progress("storing repositories", quiet=quiet) as progress,
    ):
        for done, source in enumerate(sources[:MAX_REPOSITORIES]):
            progress.show(len(sources), done, source.name)
            try:
                revision = repositories.revision(source)
                files.update(revision.files, [repositories.indirect_record(source)])
            except DpipError as error:
                problems.append(f"the git repository {source.plain_url}: {error.message}")
                continue
            if not source.commit:
                commits.append(RecordedCommit(source, revision.commit, revision.is_earlier))
    print_commits(commits)
    return files, problems
