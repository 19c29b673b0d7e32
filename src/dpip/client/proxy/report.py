"""What dpip tells the user after a command: where it differed, or could not help."""

from __future__ import annotations

import json
import re
import time
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from dpip.base.git_sources import GitSource

MAX_NAMED = 5
"""Hosts or releases in one line."""
MAX_OLDER = 20
"""Older releases in their line. Most are pinned anyway, and must not hide the one that is not."""
LONG_WAIT = 0.9
"""Seconds after which a request counts as unanswered. A tool may have a time-out of one second."""
OWN_NODE = "the node"
"""Stands for the host of a tool that has asked the node's own index, as after `dpip setup`."""


class ProxyReport:
    """What the proxy of a command has noted. Hosts are names, without a port.

    With `is_recording`, the caller keeps what the command fetches (`prefetch/running/`).
    """

    def __init__(self, *, is_recording: bool = False) -> None:  # noqa: PLR0915 - only fields
        self.is_recording = is_recording
        self.stale: set[str] = set()
        """Hosts in whose place the node has sent stored pages, or `OWN_NODE`."""
        self.older_pages: set[str] = set()
        """Projects of which the index has sent an older page than the node has."""
        self.passed_through: set[str] = set()
        """Hosts of indexes that have sent something that the node does not keep."""
        self.unseen: set[str] = set()
        """Hosts that were reached without the node, and so without its rules."""
        self.repositories: set[str] = set()
        """Hosts that git has reached. Only `dpip prefetch` and snapshots store repositories."""
        self.stored_repositories: set[str] = set()
        """Repositories that a stored copy has replaced, such as "git.example/lamp"."""
        self.recorded_refs: set[str] = set()
        """The commits that branches and tags have in these copies, as `GitSource.describe` says."""
        self.fetched_repositories: list[GitSource] = []
        """What git was asked to fetch, as far as that is known (`client/git/wrapper.py`)."""
        self.repository_errors: set[str] = set()
        """Why stored repositories could not be used."""
        self.missing_commits: list[GitSource] = []
        """The git dependencies of the command that the node does not have."""
        self.archives: set[str] = set()
        """Names of the wheels and source archives that the node has sent."""
        self.archive_urls: set[str] = set()
        """Their URLs, which may have secrets. They are noted only if it `is_recording`."""
        self.read_by_pip: set[str] = set()
        """Projects of which pip has got the current page, and may have had a file in its cache."""
        self.older_releases: set[str] = set()
        """Such as "lamp 1.0 (the index has 2.0)": the newest on a page during an outage."""
        self.not_stored: set[str] = set()
        """What the node has failed to store meanwhile and why, as in "storing a page failed: …"."""
        self.withheld: set[str] = set()
        """Releases that rules have removed from pages, such as "flask 3.1 (cooldown)"."""
        self.followed: set[str] = set()
        """Projects with files that only a followed index has, and which a tool may have locked."""
        self.has_made_up_urls = False
        """Whether the uv.lock of the command already had the URL of such a file."""
        self.routed: set[str] = set()
        """Projects that a tool has requested from another index than the one of their route."""
        self.refused: set[str] = set()
        """Hosts that tools could have reached only without the node, and so without its rules."""
        self.rejected: set[str] = set()
        """Hosts for which a tool has not accepted the certificate of the proxy."""
        self.node_errors: set[str] = set()
        """Why the node could not be reached."""
        self.failed_urls: set[str] = set()
        """URLs, without their query, whose request has failed."""
        self.awaited_urls: dict[str, float] = {}
        """For each URL whose response has not begun yet, the `time.monotonic` of its request."""
        self.missing = ""
        """What a failed command has lacked without a network, and how to get it."""
        self.has_rules = False
        self.has_snapshots = False
        """Whether the node uses snapshots, whose purpose is to install without a network."""
        self.is_locked = False
        """Whether the command has installed the versions of a lock file, and has chosen none."""

    def unanswered_urls(self) -> set[str]:
        """Return the URLs whose request has failed, or has been waiting for a long time."""
        # A tool that fails for another reason leaves requests behind that it has only just sent.
        sent_before = time.monotonic() - LONG_WAIT
        overdue = {url for url, sent in self.awaited_urls.copy().items() if sent < sent_before}
        return self.failed_urls | overdue

    def encode(self) -> bytes:
        """Return the notes, for another process."""
        self.failed_urls.update(self.unanswered_urls())
        # `copy` is atomic, and other threads may add notes.
        notes = {key: each for key, each in vars(self).items() if isinstance(each, set)}
        return json.dumps({key: list(each.copy()) for key, each in notes.items()}).encode()

    def add_encoded(self, notes: bytes) -> None:
        """Add the result of `encode`."""
        for key, values in json.loads(notes).items():
            getattr(self, key).update(values)

    def lines(self, failure: str = "") -> list[str]:
        """Return a line for each kind of note. `failure` is why the command failed, if known."""
        lines = [f"{label}: {text}" for label, text in self._about_stored_pages()]
        if self.older_releases and not self.is_locked:
            lines.append(
                "warning: only stored releases were offered, and the newest were"
                f" {_named(self.older_releases, MAX_OLDER)}"
            )
        if self.older_pages:
            lines.append(f"warning: {self._about_older_pages()}; `--no-node` takes the index's")
        if hosts := self.passed_through | self.unseen:
            lines.append(f"not cached: responses from {_named(hosts)}")
            if self.has_rules and self.unseen:
                lines[-1] += f"; your rules do not apply to {_named(self.unseen)}"
        lines += (f"not cached: {_named({failure})}" for failure in sorted(self.not_stored))
        lines += self._about_repositories()
        if self.followed and self.has_snapshots:
            lines.append(
                f"warning: files of {_named(self.followed)} come from a snapshot or a followed"
                " index, so dpip does not know their real index and URLs. A lock file that was"
                " written now may not work on other machines: before you share it, undo the"
                " change, and repeat it on a connected machine that uses no snapshot"
            )
        elif self.followed:
            lines.append(
                f"warning: files of {_named(self.followed)} come from a followed index; a lock file"
                " with them works only after `dpip index use`, and through `dpip run`"
            )
        elif self.has_made_up_urls:
            lines.append(
                "warning: uv.lock was written with files of a snapshot or a followed index, and"
                " their URLs lead nowhere on other machines: restore it, or delete it and lock"
                " again on a connected machine"
            )
        if self.refused:
            lines.append(
                f"refused: {_named(self.refused)}, because your rules or settings need a TLS"
                " connection that both the tool and dpip can verify; `--no-node` bypasses the node,"
                " and with it your rules and settings"
            )
        if self.rejected:
            lines.append(
                f"a tool did not accept dpip's certificate for {_named(self.rejected)}; after"
                " `dpip setup`, plain pip and uv use the node without one"
            )
        if self.node_errors:
            return [*lines, _named({min(self.node_errors)})]
        if self.missing:
            lines.append(self.missing)
        # If a rule is the reason, the failure says more about that.
        return [*lines, failure] if failure else lines + self._about_rules()

    def warnings_of_own_command(self, *, offline: bool) -> list[str]:
        """Return how the node's pages have differed from the indexes', for `dpip resolve`.

        Such a command adds the label "warning" itself, and has no option --no-node.
        """
        # A user who asks for stored pages needs no warning of them.
        warnings = [] if offline else [text for _, text in self._about_stored_pages()]
        if self.older_pages:
            warnings.append(self._about_older_pages())
        if self.withheld:
            warnings.append(self._about_withheld_releases())
        return warnings

    def _about_stored_pages(self) -> list[tuple[str, str]]:
        """Return the label and the text of each line about pages that may be out of date."""
        hosts = self.stale - {OWN_NODE}
        if self.has_snapshots and self.stale:
            absent = _named(hosts) or "the index"
            return [
                ("note", f"{absent} not reached, so dpip used its snapshots and stored packages")
            ]
        label, effect = "warning", "newer releases may exist"
        if self.is_locked:
            label, effect = "note", "the locked versions are not affected"
        texts = []
        if hosts:
            texts.append(f"{_named(hosts)} not reached, so dpip used what it had stored; {effect}")
        if OWN_NODE in self.stale:
            # The node itself was reached. Its source is down or, like a team server, refuses it.
            texts.append(
                "the node could not ask its index or its team for updates, so it used"
                f" what it had stored; {effect}. `dpip status` says why"
            )
        return [(label, text) for text in texts]

    def _about_older_pages(self) -> str:
        return (
            f"the index has sent an older page of {_named(self.older_pages.copy())} than before,"
            " so the stored one was used"
        )

    def _about_withheld_releases(self) -> str:
        releases = _named(self.withheld.copy())
        return f"hidden from the resolver: {releases}; see `dpip rules explain NAME`"

    def _about_repositories(self) -> list[str]:
        lines = []
        if self.repositories and not (self.is_recording and self.fetched_repositories):
            lines.append(f"not cached: git repositories at {_named(self.repositories)}")
        if self.stored_repositories:
            lines.append(
                f"note: {_named(self.stored_repositories)} not reached, so git was given dpip's"
                " stored copy, which has only what was prefetched"
            )
        lines += [f"note: {text}" for text in self.about_recorded_refs()]
        if self.repository_errors:
            lines.append(f"warning: cannot use a stored copy of {_named(self.repository_errors)}")
        return lines

    def about_recorded_refs(self) -> list[str]:
        """Return a sentence for each branch or tag that had its commit from a record."""
        return [f"as last prefetched, {_named({ref})}" for ref in sorted(self.recorded_refs)]

    def _about_rules(self) -> list[str]:
        lines = []
        if self.routed:
            lines.append(
                f"routed to another source than the tool's index: {_named(self.routed)};"
                " see `dpip rules route list`"
            )
        if self.withheld:
            lines.append(self._about_withheld_releases())
        return lines


def _named(names: set[str], limit: int = MAX_NAMED) -> str:
    shown = ", ".join(re.sub("[^ -~]", "?", name) for name in sorted(names)[:limit])
    return f"{shown} and {len(names) - limit} more" if len(names) > limit else shown
