"""Lets the node, dpip's local server, download the files of plans.

A task is one project on one Python and platform, and its plan has the files that it needs. A file
that fails does not stop the rest. It becomes a concern of its plan: a reason why the install may
fail offline. A snapshot is a bundle of such files for another machine, which has no network.
"""

from __future__ import annotations

import sys
import time
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from dpip.base import debug_log
from dpip.base.errors import DpipError
from dpip.base.files.cache_directory import default_directory
from dpip.base.http.credentials import Login
from dpip.base.http.urls import index_root, split_credentials
from dpip.base.system.claims import FileClaim
from dpip.cli.text import printable
from dpip.client.command.login_guard import login_guard
from dpip.client.proxy.own_commands import HomeNode, OwnRelay
from dpip.features.prefetch.concerns import missing
from dpip.features.prefetch.fetching.check import check_files
from dpip.features.prefetch.fetching.cooldown import exempting_locked_files, has_exemption
from dpip.features.prefetch.fetching.node_client import PrefetchClient
from dpip.features.prefetch.fetching.node_view import NodeView
from dpip.features.prefetch.fetching.protection import protect_files
from dpip.features.prefetch.planning.locked import files_with_other_metadata, wheels_beside_sources
from dpip.features.prefetch.planning.plan import Plan
from dpip.features.prefetch.planning.planner import Planner
from dpip.features.prefetch.reading.connections import by_connection
from dpip.features.prefetch.stored.packages import relayed_indexes, stored_packages
from dpip.features.prefetch.stored.repositories import StoredRepositories
from dpip.features.team.status import ensure_current
from dpip.home import Home
from dpip.ipc.admin import END_COMMAND
from dpip.resolver.stored import static_metadata

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence

    from dpip.base.http.connection_settings import ConnectionSettings
    from dpip.features.prefetch.planning.plan import RecordedCommit
    from dpip.features.prefetch.reading.needs import InstallTask
    from dpip.resolver.search.facts import CandidateFile
    from dpip.settings import Settings
    from dpip.store.catalog.file_records import FileRecord


@dataclass(frozen=True, slots=True)
class FetchedPlans:
    """The result of `fetch`: the plans, and what was downloaded for them."""

    plans: tuple[Plan, ...] = ()
    """The plan of each task. Its concerns include the files that could not be fetched."""
    catalog_entries: Mapping[CandidateFile, FileRecord] = field(default_factory=dict)
    """The catalog's record of each planned file that is stored."""
    downloaded: tuple[CandidateFile, ...] = ()
    not_stored: tuple[str, ...] = ()
    """What the node has failed to store meanwhile, and why. The plans have these concerns too."""
    limits_of_locking: tuple[str, ...] = ()
    """Why a tool may fail to change its lock file offline. Installs are not affected."""
    mirror_hint: str | None = None
    """What to do if the plans have problems because PyPI is out of reach."""

    @property
    def commits(self) -> list[RecordedCommit]:
        """The commit that each branch and tag of a git dependency has."""
        return [commit for plan in self.plans for commit in plan.commits]

    def git_refs(self) -> list[dict[str, str]]:
        """Return the `commits` for `--json`."""
        rows = {(source.location, source.ref, commit) for source, commit, _ in self.commits}
        return [
            {"repository": repository, "ref": ref, "commit": commit}
            for repository, ref, commit in sorted(rows)
        ]


def print_commits(commits: Iterable[RecordedCommit]) -> None:
    """Say on standard error which commits were taken for branches and tags."""
    lines = []
    for source, commit, is_earlier in commits:
        label = "note:"
        if is_earlier:
            label = "warning: the host was not reached; as last prefetched,"
        lines.append(printable(f"{label} {source.describe(commit)}"))
    sys.stderr.writelines(f"{line}\n" for line in dict.fromkeys(lines))


def print_not_offered(plans: Iterable[Plan]) -> None:
    """Say on standard error what build backends may ask for in vain."""
    if names := ", ".join(sorted({name for plan in plans for name in plan.not_offered})):
        sys.stderr.write(f"note: a build may ask for {names}, which your index does not offer\n")


def fetch(
    tasks: Sequence[InstallTask],
    settings: Settings,
    claim: FileClaim,
    *,
    quiet: bool,
    for_this_home: bool = False,
) -> FetchedPlans:
    """Plan tasks, and store their files. No cleanup removes these while the caller holds `claim`.

    `for_this_home`: the projects are to work offline here, and not from a snapshot. The size limit
    then leaves their files alone, and what their tools need to lock again is stored too.
    """
    plans: dict[int, Plan] = {}
    parts = []
    for connection, group in _groups(tasks, settings):
        part = _fetch_group(
            list(group.values()),
            settings,
            connection,
            claim,
            quiet=quiet,
            for_this_home=for_this_home,
        )
        parts.append(part)
        plans.update(zip(group, part.plans, strict=True))
    mirror_hints = [part.mirror_hint for part in parts if part.mirror_hint]
    return FetchedPlans(
        plans=tuple(plans[position] for position in sorted(plans)),
        catalog_entries={
            file: record for part in parts for file, record in part.catalog_entries.items()
        },
        downloaded=tuple(file for part in parts for file in part.downloaded),
        not_stored=tuple(line for part in parts for line in part.not_stored),
        limits_of_locking=tuple(line for part in parts for line in part.limits_of_locking),
        mirror_hint=max(mirror_hints, default=None),
    )


class _GroupKey(NamedTuple):
    """What tasks must have in common in order to share their requests."""

    is_guess: bool
    connection: ConnectionSettings
    indexes_lacking_login: frozenset[str]
    has_exemption: bool


def _groups(
    tasks: Sequence[InstallTask], settings: Settings
) -> Iterator[tuple[ConnectionSettings, dict[int, InstallTask]]]:
    """Yield the tasks that can share their requests, each under its position.

    Tasks that lack different logins are kept apart: an index that one project must not ask without
    its login may be open to another. So are tasks whose locked files are exempt from a cooldown:
    another task would choose releases that need those files. Tasks whose Python is only a guess
    come last, so that if their files fill the disk, no other task fails.
    """
    groups: dict[_GroupKey, dict[int, InstallTask]] = {}
    for connection, connecting_alike in by_connection(tasks).items():
        for position, task in connecting_alike.items():
            lacking_login = task.needs.known_logins.keys() - task.needs.credentials.keys()
            is_exempt = has_exemption(task, settings)
            key = _GroupKey(task.machines.is_guess, connection, frozenset(lacking_login), is_exempt)
            groups.setdefault(key, {})[position] = task
        if not connecting_alike:  # There are no tasks at all.
            yield connection, {}
    for key in sorted(groups, key=lambda key: key.is_guess):
        yield key.connection, groups[key]


def _fetch_group(
    tasks: Sequence[InstallTask],
    settings: Settings,
    connection: ConnectionSettings,
    claim: FileClaim,
    *,
    quiet: bool,
    for_this_home: bool,
) -> FetchedPlans:
    """Plan and download in turns, until the plans name no file that has not been tried."""
    began = time.time()
    with (
        _connected(tasks, settings, connection, claim, quiet=quiet) as downloads,
        # Locked files may pass a cooldown, but not into a snapshot: on the machine that uses it,
        # any project could then take them.
        exempting_locked_files(downloads.node, tasks if for_this_home else ()),
    ):
        while True:
            plans = downloads.plan(tasks)
            if for_this_home:
                # Before the download, so that the size limit does not remove the first files to
                # make room for the last.
                protect_files(settings.home, tasks, plans, is_final=False)
            if not downloads.download_missing(Plan.sum(plans).files):
                break
        for_locking = downloads.store_metadata_for_locking(tasks, plans) if for_this_home else []
        records = downloads.records_of(Plan.sum(plans).files)
        plans = [downloads.check_files(plan, records) for plan in plans]
        downloaded = downloads.downloaded_since(records, began)
        if debug_log.is_on():
            for file in records:
                debug_log.cache_lookup("node", file.filename, is_hit=file not in downloaded)
        notes = downloads.limits_of_locking(Plan.sum(for_locking).files)
        hint = downloads.mirror_hint() if any(plan.has_problems for plan in plans) else None
        not_stored = downloads.storage_errors(since=began)
    # Storage errors come first: they cause the other problems, and a long list is cut off.
    plans = [Plan(concerns=tuple(map(missing, not_stored))) + plan for plan in plans]
    if for_this_home:
        protected = [plan + more for plan, more in zip(plans, for_locking, strict=True)]
        protect_files(settings.home, tasks, protected, is_final=True)
    return FetchedPlans(tuple(plans), records, downloaded, not_stored, notes, hint)


def plan_without_wheels(task: InstallTask, settings: Settings, *, quiet: bool) -> Plan:
    """Plan a task through the node, but leave the wheels of indexes where they are."""
    [connection] = by_connection([task])
    with (
        FileClaim(Home(settings.home).claims) as claim,
        _connected([task], settings, connection, claim, quiet=quiet) as downloads,
        exempting_locked_files(downloads.node, [task]),
    ):
        # A wheel at a URL is downloaded too, because no index page says whether it can be had.
        is_at_url = downloads.stored.urls.is_responsible_for
        while True:
            [plan] = downloads.plan([task])
            wanted = [file for file in plan.files if file.kind != "wheel" or is_at_url(file)]
            if not downloads.download_missing(wanted):
                return plan


class _Downloads:
    """The downloads of one command. Each URL is tried once."""

    def __init__(
        self,
        client: PrefetchClient,
        view: NodeView,
        new_planner: Callable[[], Planner],
        claim: FileClaim,
    ) -> None:
        self._claim = claim
        self.node = client.node
        self.stored = view.stored
        self._client = client
        self._view = view
        self._new_planner = new_planner
        self._planner = new_planner()
        self._tried: dict[str, CandidateFile] = {}
        """The files whose download has been tried, by URL."""
        self._errors: dict[str, str] = {}
        """Why a download has failed, by URL."""

    def plan(self, tasks: Sequence[InstallTask]) -> list[Plan]:
        """Plan tasks. The build of a source archive is included only once that is stored."""
        plans = [self._planner.plan(task) for task in tasks]
        if self._client.login_guard.take_late_proofs():
            # A later project has shown that an index at which an earlier one stopped needs no
            # login. Start over with a new planner, because the old one remembers that failure.
            self._planner = self._new_planner()
            return self.plan(tasks)
        self._view.wait_for_pages()
        return plans

    def download_missing(self, files: Iterable[CandidateFile]) -> bool:
        """Download the files that are neither stored nor tried; return whether there were any."""
        files = list(files)
        # Claim first, so that no cleanup removes a file after it was found to be stored.
        self._claim.add(file.filename for file in files)
        # By URL, because two plans may describe one file differently, as with and without its hash.
        wanted = {
            file.url: file for file in self.stored.missing(files) if file.url not in self._tried
        }
        if not wanted:
            return False
        self._tried |= wanted
        for file, reason in self._client.download(list(wanted.values())).items():
            self._errors[file.url] = reason
        return True

    def store_metadata_for_locking(
        self, tasks: Sequence[InstallTask], installs: Sequence[Plan]
    ) -> list[Plan]:
        """Store what `uv add` and `poetry add` read, because they resolve for all environments.

        `installs` has the plan of each task. Returns a plan for each with the files that are read.
        uv reads a source archive itself, even if the index has a metadata file for it.
        """
        plans = []
        for task, install in zip(tasks, installs, strict=True):
            self._planner.store_answers_for_locking(task)
            files = list(files_with_other_metadata(self._view, task))
            files += wheels_beside_sources(self._view, task, install)
            wheels = tuple(file for file in files if file.kind == "wheel")
            sources = tuple(file for file in files if file.kind == "sdist")
            plans.append(Plan(other_files=sources, for_metadata=wheels))
        self._client.store_metadata(Plan.sum(plans).for_metadata)
        self.download_missing(Plan.sum(plans).files)
        return plans

    def limits_of_locking(self, sources: Sequence[CandidateFile]) -> tuple[str, ...]:
        """Return a reason for each source archive whose dependencies a tool cannot just read."""
        lacking = set(self.stored.missing(sources))
        reasons = []
        for file in sources:
            if file in lacking:
                reasons.append(self._why_not_stored(file))
                continue
            try:
                with self.stored.for_file(file).opened(file) as path:
                    if static_metadata(path, file.filename) is None:
                        reasons.append(f"{file.filename} shows its dependencies only in a build")
            except DpipError as error:
                reasons.append(error.message)
        return tuple(reasons)

    def storage_errors(self, since: float) -> tuple[str, ...]:
        """Wait until the node has stored what it has sent; return what it has failed to store."""
        return tuple(self.node.link.admin.post(END_COMMAND, since=since))

    def mirror_hint(self) -> str | None:
        """Return the advice for requests that could not reach PyPI, if there were any."""
        return self._client.relay.mirror_hint() or None

    def records_of(self, files: Iterable[CandidateFile]) -> dict[CandidateFile, FileRecord]:
        """Return the catalog's record of each file that is stored together with its page."""
        records = {}
        for file in files:
            # The node also sends files that it cannot keep, as on a full disk.
            index = self.stored.for_file(file)
            if index.has(file) and (record := index.record(file)):
                records[file] = record
        return records

    def check_files(self, plan: Plan, records: Mapping[CandidateFile, FileRecord]) -> Plan:
        """Add a concern for each file that has not arrived, or is blocked."""
        lacking = [file for file in plan.files if file not in records]
        plan = plan.with_concerns(missing(self._why_not_stored(file)) for file in lacking)
        return check_files(plan, self.stored, lacking)

    def _why_not_stored(self, file: CandidateFile) -> str:
        reason = self._errors.get(file.url, "the node could not store it")
        return f"{file.filename}: {reason}"

    def downloaded_since(
        self, files: Iterable[CandidateFile], since: float
    ) -> tuple[CandidateFile, ...]:
        """Return the downloaded files, with those that the planner has fetched for metadata."""
        failed = set(self.stored.missing(self._tried.values()))
        arrived = [file for file in self._tried.values() if file not in failed]
        for file in files:
            with_size = self.stored.for_file(file).stored_since(file, since)
            if with_size is not None:
                arrived.append(with_size)
        # A lock file and an index page may name one file by different URLs.
        by_key = {self.stored.for_file(file).key_of(file): file for file in arrived}
        return tuple(by_key.values())


@contextmanager
def _connected(
    tasks: Sequence[InstallTask],
    settings: Settings,
    connection: ConnectionSettings,
    claim: FileClaim,
    *,
    quiet: bool,
) -> Iterator[_Downloads]:
    """Connect to the node. Raises UsageError if it would not keep one of the indexes."""
    claim.add([Home(settings.home).repositories.name])
    node = HomeNode(settings, ensure_current(settings))
    upstream = index_root(node.upstream_url)
    # The node's own index stands in for these, such as for the public index behind a mirror.
    replaced = node.served_index_urls() - {upstream}
    relayed = relayed_indexes(tasks, settings, {upstream}, lambda url: url in replaced)
    credentials: dict[str, Login] = {}
    for task in tasks:
        credentials.update(task.needs.credentials)
    if upstream and (upstream_login := split_credentials(node.upstream_url)[1]):
        credentials.setdefault(upstream, Login(*upstream_login))
    guard = login_guard(
        settings,
        cache_directory=Path(default_directory()),
        node_url=node.url,
        upstream_url=node.upstream_url,
        known_logins={
            url: known for task in tasks for url, known in task.needs.known_logins.items()
        },
    )
    with (
        node.link.announcing_waits(),
        stored_packages(settings, relayed, upstream, connection) as stored,
        closing(
            PrefetchClient(
                node, OwnRelay(node, connection, relayed), credentials, guard, stored, quiet=quiet
            )
        ) as client,
        StoredRepositories(settings, node.link) as repositories,
    ):
        view = NodeView(stored, client)
        yield _Downloads(client, view, partial(Planner, view, repositories), claim)
