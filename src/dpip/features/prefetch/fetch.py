"""Fetches what projects need to be installed offline; `readiness.py` says if that is enough.

`planner.py` chooses the files, and `node_client.py` has the node download them.
"""

from __future__ import annotations

import sys
import time
from contextlib import closing
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from dpip.base.http.pip_config import connection_settings
from dpip.base.http.urls import index_root, split_credentials
from dpip.cli.text import printable
from dpip.client import control
from dpip.client.proxy.own_proxy import HomeNode, own_proxy
from dpip.features.prefetch.node_client import PrefetchClient
from dpip.features.prefetch.planner import Planner, by_filename
from dpip.features.prefetch.repositories import plan_with_repositories
from dpip.features.prefetch.stored_packages import (
    extra_indexes_of,
    stored_packages,
)
from dpip.features.prefetch.stored_repositories import StoredRepositories
from dpip.features.team.status import ensure_current
from dpip.resolver.search.facts import (
    CandidateFile,
)

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from dpip.features.prefetch.planner import Plan, RecordedCommit
    from dpip.features.prefetch.projects import InstallTask
    from dpip.settings import Settings
    from dpip.store.catalog.file_records import FileRecord

_NOT_STORED = "the node could not store it"


@dataclass(slots=True)
class PrefetchResult:
    """What `prefetch` did."""

    files: list[CandidateFile] = field(default_factory=list)
    """Those that were downloaded."""
    needed: list[FileRecord] = field(default_factory=list)
    """All files that the projects need, except those that could not be downloaded."""
    records: dict[CandidateFile, FileRecord] = field(default_factory=dict)
    """The same, by the files of the plans."""
    plans: list[Plan] = field(default_factory=list)
    """One for each task. Its problems include the files that could not be downloaded."""
    not_stored: list[str] = field(default_factory=list)
    """What the node has failed to store meanwhile, and why. The plans have these problems too."""

    def git_refs(self) -> list[dict[str, str]]:
        """Return for `--json` which commit each branch and tag of a git dependency has."""
        found = (each for plan in self.plans for each in plan.commits)
        rows = sorted({(x.source.location, x.source.ref, x.commit) for x in found})
        return [dict(zip(("repository", "ref", "commit"), row, strict=True)) for row in rows]


def print_commits(commits: Iterable[RecordedCommit]) -> None:
    """Say on standard error which commits were taken for branches and tags."""
    lines = (
        f"warning: the host was not reached; as last prefetched, {source.describe(commit)}"
        if is_earlier
        else f"note: {source.describe(commit)}"
        for source, commit, is_earlier in commits
    )
    sys.stderr.writelines(f"{printable(line)}\n" for line in dict.fromkeys(lines))


def prefetch(
    tasks: Sequence[InstallTask],
    settings: Settings,
    *,
    quiet: bool,
    keep: Callable[[Sequence[Plan]], None] = lambda _: None,
    with_wheels: bool = True,
) -> PrefetchResult:
    """Fetch the missing files of projects. What fails is reported, and does not stop the rest.

    Without `cache_extra_indexes`, everything is looked up on upstream. `keep` gets the plan of each
    task before its files are downloaded. `quiet` hides the progress. Unless it is `with_wheels`,
    the wheels of indexes are only planned, and not downloaded.
    """
    node = HomeNode(settings, ensure_current(settings))
    upstream, known = index_root(node.upstream_url), node.answers_for()

    def is_relayed(url: str) -> bool:
        # For the others that it knows, such as the public index, the node's own index stands in.
        return url == upstream or (settings.cache_extra_indexes and url not in known)

    relayed = extra_indexes_of(tasks, is_relayed)
    credentials = {url: pair for task in tasks for url, pair in task.needs.credentials.items()}
    if upstream and (of_upstream := split_credentials(node.upstream_url)[1]):
        credentials.setdefault(upstream, of_upstream)
    result, failed = PrefetchResult(), dict[CandidateFile, str]()
    with (
        own_proxy(node, connection_settings(), relayed) as proxy,
        closing(PrefetchClient(node, proxy, credentials, quiet=quiet)) as client,
        stored_packages(settings.home, relayed, upstream) as stored,
        StoredRepositories(settings, node.link) as repositories,
    ):
        planner, began = Planner(stored, client), time.time()
        # What a build needs is known only when its source archive is here.
        while True:
            plans = [plan_with_repositories(planner, repositories, task) for task in tasks]
            # A file that has failed is not tried again, or this loop would never end.
            files = {file.url: file for plan in plans for file in plan.files if file not in failed}
            # Before the download, so that the size limit does not remove the first files to make
            # room for the last.
            keep(plans)
            missing = stored.missing(by_filename(files.values()))
            if not with_wheels:
                # No page says whether an archive at a URL can be had.
                missing = [x for x in missing if x.kind != "wheel" or stored.urls.is_place_of(x)]
            if not missing:
                break
            errors = client.download(missing)
            # The node also sends files that it cannot keep, as on a full disk. So the store is
            # asked again; an error of the download is the better reason, if there is one.
            failed |= dict.fromkeys(stored.missing(missing), _NOT_STORED) | errors
            result.files += [file for file in missing if file not in failed]
        proxy.wait_for_pages()
        records = {file: stored.for_file(file).record(file) for file in files.values()}
        result.needed = list(filter(None, records.values()))
        # Two plans may describe the file at one URL differently, as with and without its hash.
        planned = ((x, records.get(files.get(x.url, x))) for plan in plans for x in plan.files)
        result.records = {file: record for file, record in planned if record}
        if with_wheels:
            # A file can be stored without its page. A snapshot would then silently lack it.
            failed |= {file: _NOT_STORED for file, record in records.items() if record is None}
        # An archive at a URL may have been downloaded by the planner, for its dependencies.
        arrived = stored.urls.stored_since(files.values(), began)
        result.files = list({file.url: file for file in (*arrived, *result.files)}.values())
        # `uv add` and `poetry add` resolve for all environments.
        if with_wheels:
            client.store_metadata({file for task in tasks for file in planner.other_wheels(task)})
    result.plans = plans
    result.not_stored = control.admin(settings.home).post("end_command", since=began)
    for plan in plans:
        # First, because a long list of problems is cut off, and this is their reason.
        plan.problems[:0] = result.not_stored
        lacking = by_filename(plan.files & failed.keys())
        plan.problems += (f"{file.filename}: {failed[file]}" for file in lacking)
    print_commits(each for plan in plans for each in plan.commits)
    return result
