"""The facts about a home's files that `cache/exits.py` needs, for exits that need no node."""

from __future__ import annotations

from functools import cached_property
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.base.http.public_hosts import PublicHosts
from dpip.base.pip.indexes import public_index
from dpip.base.pip.program import PipMissing
from dpip.cache.exits import Recipient, Restriction, may_leave, refusal
from dpip.cache.files.restricted_files import PrivateFiles
from dpip.cache.sharing import UpstreamSharing
from dpip.features.guard.policy.catalogs import GuardsByIndex
from dpip.features.guard.policy.policy import Guard, GuardPolicy
from dpip.features.guard.rules import NoticeKind, PackageBlocked
from dpip.features.guard.serving.gateway import BlockedContent, GuardedBlockstore
from dpip.features.team.standing import require_membership
from dpip.simple.routing import DEFAULT_SOURCE, project_of
from dpip.store.archives.pin_names import PUBLISHED, UNLISTED
from dpip.store.catalog.file_records import FOUND_ON_DISK, PUBLIC_URLS
from dpip.store.team_config import with_team_settings

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator

    from dpip.base.pip.indexes import PublicIndex
    from dpip.features.guard.rules import Notice
    from dpip.ipfs import CID, Blockstore
    from dpip.ipfs.disk import Archives, Pins
    from dpip.settings import Settings
    from dpip.store.catalog.file_records import FileRecord
    from dpip.store.databases import Databases

SHARE_HINT = "if everybody may have them, for good, run `dpip config set share_upstream on`"


class NotPublic(DpipError):
    """A command would give away packages that are private, or not known to be public."""

    slug = "not-public"


class HomeExits:
    """The files of a home under its present rules. A node passes the `guard` that it has.

    Raises the errors of `require_membership`, because then nothing may leave.
    """

    def __init__(
        self,
        settings: Settings,
        databases: Databases,
        archives: Archives,
        guard: Guard | None = None,
    ) -> None:
        require_membership(settings, databases.state)
        self._settings = with_team_settings(settings, databases.state)
        self._databases = databases
        self._archives = archives
        self._routes = databases.routes()
        self._guard = guard or guard_of(settings, databases)
        self.private = PrivateFiles.of(databases, archives)
        self._blocked = BlockedContent(self._guard, archives, lambda _: False)
        self.sharing = UpstreamSharing(settings)

    @cached_property
    def blocked(self) -> BlockedContent:
        """The blocked files that the home has, and their CIDs."""
        self._blocked.find_hidden()
        return self._blocked

    @cached_property
    def _blocked_hashes(self) -> Collection[str]:
        return self._blocked.find_hashes()

    def refusal(self, recipient: Recipient, sha256: str, project: str = "") -> Restriction | None:
        """Return why a recipient may not have a stored file, which `project` lists."""
        return self._refusal(recipient, sha256, project, is_blocked=sha256 in self._blocked_hashes)

    def refusal_of(self, recipient: Recipient, file: FileRecord) -> Restriction | None:
        """Return the same for a file of any index. A quarantine depends on which one that is."""
        sha256, project = file.sha256 or "", project_of(file.project)
        return self._refusal(recipient, sha256, project, is_blocked=bool(self._block_of(file)))

    def _refusal(
        self, recipient: Recipient, sha256: str, project: str, *, is_blocked: bool
    ) -> Restriction | None:
        # Only the world needs the answer, which takes some queries.
        is_unlisted = recipient is Recipient.WORLD and self.is_unlisted(sha256)
        restrictions = [
            *self.private.restrictions(sha256),
            *self.sharing.restrictions(is_unlisted=is_unlisted),
        ]
        if project and self._routes.source_of(project) != DEFAULT_SOURCE:
            restrictions.append(Restriction.PRIVATE)
        if is_blocked:
            restrictions.append(Restriction.BLOCKED)
        return refusal(recipient, restrictions)

    def require_unblocked(self, files: Iterable[FileRecord]) -> None:
        """Raise PackageBlocked, with the reason, for a file that not even the owner may have."""
        for notice in filter(None, map(self._block_of, files)):
            raise PackageBlocked(notice.message, hint=notice.hint)

    def _block_of(self, file: FileRecord) -> Notice | None:
        guard = GuardsByIndex(self._guard).of(file.index_url)
        notice = guard.about_file(file.key, file.filename)
        return notice if notice and notice.kind is NoticeKind.BLOCKED else None

    def blocks_to_carry(self) -> Blockstore:
        """Return the store without private and blocked files, whatever links to them."""
        return GuardedBlockstore(self.private.blocks_for_indexes(self._archives), self.blocked)

    def require_unblocked_below(self, store: Blockstore, root: CID, name: str = "") -> None:
        """Raise PackageBlocked for a package at or below a root, also one that the home lacks."""
        if reason := self.blocked.reason(root) or self.blocked.reason_below(store, root, name):
            is_own = any(pin.startswith(PUBLISHED) for pin in self._archives.pins.names_of(root))
            raise PackageBlocked(
                reason,
                hint="run `dpip index publish`, which leaves it out"
                if is_own
                else "`dpip rules` lists the blocks, and `dpip block --undo` lifts one",
            )

    def is_unlisted(self, sha256: str) -> bool:
        """Return whether a file may be upstream's, and no host in `public_hosts` has sent it.

        Each file is judged by where it came from, because a home may have had another upstream.
        """
        catalog = self._databases.catalog
        if catalog.for_index(PUBLIC_URLS).files_with_hash(sha256):
            return False
        files = catalog.files_with_hash(sha256)
        if not files:
            # After the loss of a catalog, nothing says where a file came from.
            return bool(catalog.for_index(FOUND_ON_DISK).files_with_hash(sha256))
        return not any(self._hosts.covers(url, self._pypi) for url in self._sources_of(files))

    def _sources_of(self, files: Iterable[FileRecord]) -> Iterator[str]:
        catalog = self._databases.catalog
        for file in files:
            yield file.url
            # A page keeps upstream's origin when a snapshot or a followed index adds a file.
            is_upstreams = not file.is_from_ipfs and catalog.lists(file.project, file.key)
            if is_upstreams and (page := catalog.page_record(file.project)):
                yield page.origin

    @cached_property
    def _hosts(self) -> PublicHosts:
        of_team = self._databases.state.team_hosts() if self._settings.team else []
        return PublicHosts([*self._settings.public_hosts, *of_team])

    @cached_property
    def _pypi(self) -> PublicIndex | None:
        try:
            return public_index()
        except PipMissing:
            return None

    def rules_state(self) -> str:
        """Return a text that changes if rules change what a publication of the same pages has."""
        listed = self._databases.catalog.projects_of(self.private.hashes())
        # Not all private files, or each upload would make a mirror examine all of its projects.
        private = [
            sha256
            for sha256, projects in listed.items()
            if DEFAULT_SOURCE in map(self._routes.source_of, projects)
            and self.private.is_private(sha256)
        ]
        routes = sorted(self._routes.patterns().items())
        return repr((routes, sorted(private), sorted(self._blocked_hashes), self._hosts.entries))


def guard_of(settings: Settings, databases: Databases) -> Guard:
    """Return the guard of a home's own index, for a command."""
    policy = GuardPolicy(settings, databases.state)
    return Guard(policy, databases.catalog, databases.routes().source_of)


def publication_restrictions(name: str, pins: Pins, sharing: UpstreamSharing) -> list[Restriction]:
    """Return the restrictions of the index that a home publishes under an IPNS name."""
    return sharing.restrictions(is_unlisted=bool(pins.named(PUBLISHED + name + UNLISTED)))


def withheld_names(names: Iterable[str], pins: Pins, sharing: UpstreamSharing) -> list[str]:
    """Return those of a home's publications that strangers may not follow."""
    return [
        name
        for name in names
        if not may_leave(Recipient.WORLD, publication_restrictions(name, pins, sharing))
    ]
