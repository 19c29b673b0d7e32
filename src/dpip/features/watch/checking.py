"""Sends releases to the node for a check, and helps it with the logins that only a command has.

The node may answer that pages are *due*: the command has to request them, with its logins. Or that
an index has *denied* a name without a login: the command has to judge whether the project is absent
or only hidden. Then the node is asked again. `check_round.py` is the node's side of this.
"""

from __future__ import annotations

__lazy_modules__ = [
    "dpip.client.proxy.own_commands",
    "dpip.features.watch.logins",
    "dpip.features.watch.other_indexes",
    "dpip.store.catalog.file_records",
]

import time
from functools import cached_property
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.client.node.link import NodeLink
from dpip.client.proxy.own_commands import HomeNode
from dpip.features.watch.answers import CHECK_LOCKED
from dpip.features.watch.findings import release_finding
from dpip.features.watch.logins import doubts_about
from dpip.features.watch.other_indexes import request_pages
from dpip.store.catalog.file_records import UNVERIFIED

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from dpip.features.watch.answers import LockedRelease, LockFinding
    from dpip.ipc.admin import Admin
    from dpip.settings import Settings

BATCH = 32
"""Releases in one request to the node, which must answer within a minute."""


class ReleaseCheck:
    """One check of some releases.

    `logins` has the URLs with credentials, by the roots of indexes. With `confirms`, the indexes
    are asked even for pages that are fresh.
    """

    def __init__(
        self, admin: Admin, logins: Mapping[str, str], config: Settings, *, confirms: bool
    ) -> None:
        self._admin = admin
        self._logins = logins
        self._config = config
        self._confirms = confirms
        self._started_at = time.time()
        self._requested: dict[str, str] = {}
        """By the URL of each page that was requested: what to report if the node lacks it."""
        self._doubts: dict[str, str] = {}
        """By the root of an index: why its denials are not believed; "" if they are."""
        self._denied: dict[str, list[str]] = {}
        """By the root of an index that is not yet judged: the names it denies without a login."""
        self._open_pages: dict[str, str] = {}
        """By the root of an index: a project whose page it has shown without a login."""

    def findings_of(
        self, releases: Sequence[LockedRelease]
    ) -> dict[LockedRelease, list[LockFinding]]:
        """Return the findings of each release. Raises DpipError if the node answers for none."""
        findings: dict[LockedRelease, list[LockFinding]] = {}
        waiting = releases
        try:
            while waiting:
                for start in range(0, len(waiting), BATCH):
                    batch = waiting[start : start + BATCH]
                    findings.update(zip(batch, self._check_batch(batch), strict=True))
                # Indexes are judged after all batches, because the page of any release may prove
                # that its index needs no login. The denied releases are then checked again.
                denied_names = self._judge_denying_indexes()
                waiting = [release for release in releases if release.name in denied_names]
        except DpipError as error:
            if not findings:
                raise
            # Keep the findings of the earlier batches, and report the rest as unchecked.
            for release in releases:
                findings.setdefault(release, [release_finding("unchecked", release, error.message)])
        return findings

    @cached_property
    def _node(self) -> HomeNode:
        return HomeNode(self._config, NodeLink(self._config, self._admin.node))

    def _check_batch(self, releases: Sequence[LockedRelease]) -> list[list[LockFinding]]:
        """Return the findings of each release, and request the pages that the node needs."""
        while True:
            answer = self._admin.post(
                CHECK_LOCKED,
                releases=releases,
                requested=self._requested,
                since=self._started_at,
                doubts=self._doubts,
                confirms=self._confirms,
            )
            self._open_pages |= answer["open_pages"]
            for root, denied in answer["denied"].items():
                self._denied.setdefault(root, []).extend(denied)
            if not answer["due"]:
                return answer["findings"]
            self._request_due_pages(answer["due"])

    def _request_due_pages(self, due: Sequence[Sequence[str]]) -> None:
        """Request pages through the node. Each is given as the key of an index and a name."""
        names_by_index: dict[str, set[str]] = {}
        for index_key, name in due:
            names_by_index.setdefault(index_key, set()).add(name)
        for index_key, names in names_by_index.items():
            url_with_login = self._logins.get(index_key.removesuffix(UNVERIFIED))
            self._requested |= request_pages(self._node, index_key, names, url_with_login)

    def _judge_denying_indexes(self) -> set[str]:
        """Judge the indexes that have denied names without a login, and return those names."""
        denied, self._denied = self._denied, {}
        if denied:
            self._doubts |= doubts_about(denied, self._open_pages, self._logins, self._node)
        return {name for names in denied.values() for name in names}
