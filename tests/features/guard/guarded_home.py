"""A home with rules and stored pages, for tests that need no node."""

from __future__ import annotations

import asyncio
import time
from pathlib import Path
from typing import Any

from tests.features.guard.records import aged
from tests.lib.timeouts import patient
from tests.lib.wheels import Archive, wheel

from dpip.features.guard.policy.catalogs import GuardsByIndex
from dpip.features.guard.policy.policy import Guard, GuardPolicy
from dpip.features.guard.rules import Action, PackageBlocked, RuleEntry, Subject
from dpip.features.guard.team_rules import TeamRules, encode_rules
from dpip.features.team.stored_rules import Teams
from dpip.settings import Settings
from dpip.simple.model import File, Project, versions_of
from dpip.simple.routing import DEFAULT_SOURCE, PRIVATE
from dpip.store.catalog.file_records import to_records
from dpip.store.catalog.quarantine_keys import quarantined_file
from dpip.store.catalog.records import ArchiveRecord, PageRecord
from dpip.store.databases import Databases
from dpip.store.quarantine import Quarantine

UPSTREAM, EXTRA = "https://index.example/simple/", "https://extra.example/simple/"
OLD, YOUNG, ACME = (
    aged(wheel("lamp", "1.0"), 30),
    aged(wheel("lamp", "2.0"), 1),
    aged(wheel("acme", "1.0"), 1),
)


def entry(
    subject: str, action: Action = Action.BLOCK, *, at: float = 1.0, **fields: Any
) -> RuleEntry:
    return RuleEntry(action, Subject.parse(subject), "it steals", "owner", at, **fields)


def url_of(archive: Archive, index: str = UPSTREAM) -> str:
    return f"{index.removesuffix('simple/')}files/{archive.filename}"


def project_with(*archives: Archive, index: str = UPSTREAM) -> Project:
    files = [
        File(
            each.filename,
            url_of(each, index),
            {"sha256": each.sha256},
            upload_time=each.upload_time or None,
        )
        for each in archives
    ]
    return Project(archives[0].filename.partition("-")[0], tuple(files), versions_of(files))


class GuardedHome(Databases):
    """Has the page of the public project lamp, and the private name acme."""

    def __init__(self, home: Path, **settings: Any) -> None:
        super().__init__(home)
        self.state.set_route("acme", PRIVATE)
        self.policy = GuardPolicy(
            Settings(home=home, timeouts=patient(), **settings), self.state, self.quarantines
        )
        self.guard = Guard(
            self.policy, self.catalog, lambda name: self.routes().source_of(name), lambda: UPSTREAM
        )
        self.guards = GuardsByIndex(self.guard)
        self.put_page(OLD, YOUNG)

    def put_page(self, *archives: Archive, index: str = "") -> None:
        project = project_with(*archives, index=index or UPSTREAM)
        record = PageRecord(
            project.name,
            time.time(),
            source=self.routes().source_of(project.name),
            origin=index or UPSTREAM,
        )
        self.catalog.for_index(index).put_page(record, project).result()

    def note_download(self, archive: Archive, index: str = "") -> None:
        (file,) = to_records(project_with(archive, index=index or UPSTREAM), index_url=index)
        record = ArchiveRecord(archive.sha256, archive.filename, 1, None, "upstream", 1.0)
        self.catalog.put_archive(record, file).result()

    def quarantine(
        self, *archives: Archive, index: str = "", ended_at: float | None = None
    ) -> None:
        project = project_with(*archives, index=index or UPSTREAM)
        files = tuple(map(quarantined_file, to_records(project)))
        quarantine = Quarantine(
            index or DEFAULT_SOURCE,
            project.name,
            "malware",
            1.0,
            ended_at,
            index or UPSTREAM,
            files=files,
        )
        self.quarantines.update({(quarantine.source, project.name): lambda _: quarantine})

    def join_team(self, **rules: Any) -> None:
        Teams(self.state).keep(
            "key", self.policy.team_serial + 1, {}, encode_rules(TeamRules(**rules)), 1.0
        )
        self.policy.reload()

    def refuses(self, archive: Archive, index: str = "") -> bool:
        try:
            asyncio.run(self.guards.of(index).check(archive.sha256, archive.filename))
        except PackageBlocked:
            return True
        return False
