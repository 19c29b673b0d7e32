"""Collects notes while a command runs through dpip, and turns them into lines for the user.

A command must give the same result as without dpip, or dpip has to say why not. So the proxy notes
each difference in a `ProxyReport`, and `run/tool_run.py` prints its `lines` at the end, such as:

    dpip: warning: index.example not reached, so dpip used what it had stored; newer releases may…
    dpip: not cached: responses from files.example

The terms used here:

- A *page* is the list of a project's files on an index.
- *Rules* are the user's restrictions on packages, such as blocked releases. A *route* is a rule
  that ties a project name to one source.
- A *followed index* is one that somebody else has published with dpip (`dpip index use`). A
  *snapshot* is a set of packages for use without a network. The node does not know the original
  URLs of their files, so it makes up URLs that work only through dpip.
"""

from __future__ import annotations

import json
import re
import time
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from dpip.base.git.sources import GitSource

MAX_NAMED = 5
"""The most hosts or releases that one line names."""
LONG_WAIT = 0.9
"""Seconds after which a request counts as unanswered. Tools' time-outs are usually far longer."""
OWN_NODE = "the node"
"""Takes the place of a host name if a tool has asked the node's own URL, as after `dpip setup`."""


class ProxyReport:
    """The notes about one command. Hosts are names, without a port.

    `is_recording` means that `dpip prefetch` runs the command to keep what it downloads
    (`features/prefetch/running/`).
    """

    def __init__(self, *, is_recording: bool = False) -> None:  # noqa: PLR0915 - only fields
        self.is_recording = is_recording

        # What was answered from the cache, and what has bypassed it.
        self.stale_hosts: set[str] = set()
        """Unreachable hosts, or `OWN_NODE`, for which the node has sent stored pages instead."""
        self.older_pages: set[str] = set()
        """Projects of which the index has sent an older page than the node has."""
        self.skipped_indexes: set[str] = set()
        """Followed indexes that could not be read, so that pages were made without them."""
        self.hosts_declined_by_node: set[str] = set()
        """Hosts that have answered a request themselves, because the node has declined it."""
        self.hosts_bypassing_node: set[str] = set()
        """Hosts that were reached without the node, and so without its rules."""

        # Git dependencies.
        self.git_hosts: set[str] = set()
        """Hosts that git has reached. Only `dpip prefetch` and snapshots store repositories."""
        self.stored_repositories: set[str] = set()
        """Unreachable repositories for which git got the node's copy, as "git.example/lamp"."""
        self.recorded_refs: set[str] = set()
        """The branches and tags used from those copies, with commits (`GitSource.describe`)."""
        self.fetched_repositories: list[GitSource] = []
        """What git was asked to fetch, as far as that is known (`client/git/wrapper.py`)."""
        self.repository_errors: set[str] = set()
        """Why stored repositories could not be used."""
        self.missing_commits: list[GitSource] = []
        """The git dependencies of the command that the node does not have."""

        # Files and releases.
        self.archives: set[str] = set()
        """Names of the wheels and source archives that the node has sent."""
        self.archive_urls: set[str] = set()
        """The URLs of those archives. They may have secrets, and are noted only if recording."""
        self.projects_read_by_pip: set[str] = set()
        """Projects whose current page pip has read. Their files may have come from its cache."""
        self.older_releases: set[str] = set()
        """Stored releases that were offered during an outage although the index has a newer one.

        For example "lamp 1.0 (the index has 2.0)".
        """
        self.storage_errors: set[str] = set()
        """What the node has failed to store, and why, as in "storing a page failed: …"."""
        self.withheld_releases: set[str] = set()
        """Releases that rules have removed from pages, such as "flask 3.1 (cooldown)"."""
        self.followed_projects: set[str] = set()
        """Projects with files that only a followed index has, and which a tool may have locked."""
        self.has_made_up_urls = False
        """Whether the command's uv.lock already had a URL that the node has made up."""
        self.rerouted_projects: set[str] = set()
        """Projects that a tool has requested from another index than the one of their route."""

        # Failures.
        self.refused_hosts: set[str] = set()
        """Hosts for which TLS interception has failed, and for which a tunnel is not allowed."""
        self.hosts_with_rejected_certificate: set[str] = set()
        """Hosts for which a tool has not accepted the certificate of the proxy."""
        self.node_errors: set[str] = set()
        """Why the node could not be reached."""
        self.failed_urls: set[str] = set()
        """URLs, without their query, whose request has failed."""
        self.awaited_urls: dict[str, float] = {}
        """For each URL whose response has not begun yet, the `time.monotonic` of its request."""
        self.offline_message = ""
        """A line that says what a failed command could not get offline, and how to prefetch it."""

        # Facts that decide how the notes are worded.
        self.is_verbose = False
        self.has_rules = False
        self.has_snapshots = False
        """Whether the node uses snapshots, whose purpose is to install without a network."""
        self.is_locked = False
        """Whether the command has installed from a lock file, and has left that unchanged."""

    def unanswered_urls(self) -> set[str]:
        """Return the URLs whose request has failed, or has been waiting for a long time."""
        # A tool that fails for another reason leaves requests behind that it has only just sent.
        sent_before = time.monotonic() - LONG_WAIT
        overdue = {url for url, sent in self.awaited_urls.copy().items() if sent < sent_before}
        return self.failed_urls | overdue

    def encode(self) -> bytes:
        """Return the notes that are sets as JSON, for the proxy's process to send to dpip's."""
        self.failed_urls.update(self.unanswered_urls())
        sets = {name: value for name, value in vars(self).items() if isinstance(value, set)}
        # Other threads may still add notes, so each set is copied first, which is atomic.
        return json.dumps({name: list(notes.copy()) for name, notes in sets.items()}).encode()

    def add_encoded(self, notes: bytes) -> None:
        """Merge in the notes that `encode` has returned in the proxy's process."""
        for key, values in json.loads(notes).items():
            getattr(self, key).update(values)

    def lines(self, failure: str = "") -> list[str]:
        """Return a line for each kind of note. `failure` is why the command failed, if known."""
        lines = [f"{label}: {text}" for label, text in self._about_stored_pages()]
        if self.older_releases and not self.is_locked:
            lines.append(f"warning: {self._about_older_releases()}")
        if self.older_pages:
            lines.append(f"warning: {self._about_older_pages()}; `--no-node` takes the index's")
        lines += (f"warning: {text}" for text in self._about_skipped_indexes())
        if hosts := self.hosts_declined_by_node | self.hosts_bypassing_node:
            lines.append(f"not cached: responses from {_join(hosts)}")
            if self.has_rules and self.hosts_bypassing_node:
                lines[-1] += f"; your rules do not apply to {_join(self.hosts_bypassing_node)}"
        lines += (f"not cached: {_join({failure})}" for failure in sorted(self.storage_errors))
        lines += self._about_repositories()
        if self.followed_projects and self.has_snapshots:
            lines.append(
                f"warning: files of {_join(self.followed_projects)} come from a snapshot or a"
                " followed index, so dpip does not know their real index and URLs. A lock file that"
                " was written now may not work on other machines: before you share it, undo the"
                " change, and repeat it on a connected machine that uses no snapshot"
            )
        elif self.followed_projects:
            lines.append(
                f"warning: files of {_join(self.followed_projects)} come from a followed index; a"
                " lock file with them works only after `dpip index use`, and through `dpip run`"
            )
        elif self.has_made_up_urls:
            lines.append(
                "warning: uv.lock was written with files of a snapshot or a followed index, and"
                " their URLs lead nowhere on other machines: restore it, or delete it and lock"
                " again on a connected machine"
            )
        if self.refused_hosts:
            lines.append(
                f"refused: {_join(self.refused_hosts)}, because your rules or settings need a TLS"
                " connection that both the tool and dpip can verify; `--no-node` bypasses the node,"
                " and with it your rules and settings"
            )
        if hosts := self.hosts_with_rejected_certificate:
            lines.append(
                f"a tool did not accept dpip's certificate for {_join(hosts)}; after"
                " `dpip setup`, plain pip and uv use the node without one"
            )
        if self.node_errors:
            # Without a node, one such error explains the failure, and the notes below add nothing.
            return [*lines, _join({min(self.node_errors)})]
        if self.offline_message:
            lines.append(self.offline_message)
        if failure:
            # The general notes about rules are left out. If a rule is the cause, `failure` says so.
            return [*lines, failure]
        return lines + self._about_rules()

    def warnings_of_own_command(self, *, offline: bool) -> list[str]:
        """Return how the node's pages have differed from the indexes', for `dpip resolve`.

        Such a command adds the label "warning" itself, and has no option --no-node.
        """
        # A user who asks for stored pages needs no warning of them.
        warnings = [] if offline else [text for _, text in self._about_stored_pages()]
        if self.older_pages:
            warnings.append(self._about_older_pages())
        warnings += self._about_skipped_indexes()
        if self.withheld_releases:
            warnings.append(self._about_withheld_releases())
        return warnings

    def _about_stored_pages(self) -> list[tuple[str, str]]:
        """Return the label and the text of each line about pages that may be out of date."""
        hosts = self.stale_hosts - {OWN_NODE}
        if self.has_snapshots and self.stale_hosts:
            unreached = _join(hosts) or "the index"
            # Snapshots are meant for use without a network, so this is no cause for a warning.
            text = f"{unreached} not reached, so dpip used its snapshots and stored packages"
            return [("note", text)]
        label, effect = "warning", "newer releases may exist"
        if self.is_locked:
            label, effect = "note", "the lock file is unchanged"
        texts = []
        if hosts:
            texts.append(f"{_join(hosts)} not reached, so dpip used what it had stored; {effect}")
        if OWN_NODE in self.stale_hosts:
            # The node itself was reached. Its source is down or, like a team server, refuses it.
            texts.append(
                "the node could not ask its index or its team for updates, so it used"
                f" what it had stored; {effect}. `dpip status` says why"
            )
        return [(label, text) for text in texts]

    def _about_older_releases(self) -> str:
        releases = self.older_releases
        text = "only stored releases were offered, and the newest were"
        if self.is_verbose or len(releases) <= MAX_NAMED:
            return f"{text} {_join(releases, len(releases))}"
        return f"{text} {_join(releases)}; `-v` names all"

    def _about_older_pages(self) -> str:
        return (
            f"the index has sent an older page of {_join(self.older_pages.copy())} than before,"
            " so the yanks of the stored one were kept"
        )

    def _about_skipped_indexes(self) -> list[str]:
        return [
            f"the followed index {_join({index})} could not be read and was skipped, so its"
            " releases may be missing; `dpip status` says why"
            for index in sorted(self.skipped_indexes.copy())
        ]

    def _about_withheld_releases(self) -> str:
        releases = _join(self.withheld_releases.copy())
        return f"hidden from the resolver: {releases}; see `dpip rules explain NAME`"

    def _about_repositories(self) -> list[str]:
        lines = []
        will_be_stored = self.is_recording and self.fetched_repositories
        if self.git_hosts and not will_be_stored:
            lines.append(f"not cached: git repositories at {_join(self.git_hosts)}")
        if self.stored_repositories:
            lines.append(
                f"note: {_join(self.stored_repositories)} not reached, so git was given dpip's"
                " stored copy, which has only what was prefetched"
            )
        lines += [f"note: {text}" for text in self.about_recorded_refs()]
        if self.repository_errors:
            lines.append(f"warning: cannot use a stored copy of {_join(self.repository_errors)}")
        return lines

    def about_recorded_refs(self) -> list[str]:
        """Return a sentence for each branch or tag that got the commit of the last prefetch."""
        return [f"as last prefetched, {_join({ref})}" for ref in sorted(self.recorded_refs)]

    def _about_rules(self) -> list[str]:
        lines = []
        if self.rerouted_projects:
            lines.append(
                f"routed to another source than the tool's index: {_join(self.rerouted_projects)};"
                " see `dpip rules route list`"
            )
        if self.withheld_releases:
            lines.append(self._about_withheld_releases())
        return lines


def _join(names: set[str], limit: int = MAX_NAMED) -> str:
    """Return a list such as "a, b and 3 more", with "?" for all that is not printable ASCII.

    A single text from outside is passed as a set of one, only to make it safe to print.
    """
    shown = ", ".join(re.sub("[^ -~]", "?", name) for name in sorted(names)[:limit])
    return f"{shown} and {len(names) - limit} more" if len(names) > limit else shown
