"""Which uploads and imports may take a name."""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from tests.features.guard.guarded_home import ACME, EXTRA, OLD, YOUNG, GuardedHome
from tests.lib.stand_ins import raising, recorded_calls
from tests.lib.wheels import Archive, wheel
from tests.node.built import built_node

from dpip.base.errors import DpipError
from dpip.cache.configured import ConfiguredIndex
from dpip.cache.pages.cache import PageCache
from dpip.compose import CompleteNode
from dpip.features.private import importing
from dpip.features.private.packages import ImportedFile, PrivatePackages
from dpip.features.private.public_names import has_project
from dpip.features.private.uploads import PrivateUploads, storing
from dpip.features.team.stored_rules import Teams
from dpip.simple.archive_metadata import describe
from dpip.simple.model import File
from dpip.simple.repository import UpstreamInvalid
from dpip.simple.routing import PRIVATE, TEAM, uploads_of
from dpip.simple.upload import FileExists, Upload, UploadForbidden
from dpip.store.archives.owner_files import OwnerFiles, ReaderFiles
from dpip.store.archives.uploads import NewFile
from dpip.store.catalog.records import PageRecord


class Server(GuardedHome):
    def __init__(self, node: CompleteNode) -> None:
        super().__init__(node.settings.home)
        self.catalog, self.uploads, self.table = (
            node.stored.catalog,
            node.stored.uploads,
            node.index.routes,
        )
        self.table.reload()
        self.receiver = PrivateUploads(node.core, PrivatePackages(node.stored.state))

    def write(self, archive: Archive) -> Path:
        path = self.home.root.parent / archive.filename
        path.write_bytes(archive.content)
        return path

    def upload(self, archive: Archive, *, is_named: bool = True) -> None:
        path = self.write(archive)
        made = describe(path, archive.filename, archive.filename.partition("-")[0])
        asyncio.run(
            self.receiver.accept(
                Upload(made, path, len(archive.content), archive.sha256, "me", is_named=is_named)
            )
        )

    def import_files(self, *archives: Archive) -> None:
        files = [
            ImportedFile(str(self.write(each)), each.filename, each.sha256, None, None, None)
            for each in archives
        ]
        asyncio.run(
            self.receiver.accept_project(files[0].filename.partition("-")[0], files, EXTRA, "me")
        )


@pytest.fixture
def server(tmp_path: Path) -> Iterator[Server]:
    with built_node(tmp_path / "home", offline=True) as node, Server(node) as server:
        yield server


@pytest.mark.parametrize("add", [Server.upload, Server.import_files])
def test_a_new_project_is_private_at_once_unless_the_team_has_its_name(
    server: Server, add: Callable[[Server, Archive], None]
) -> None:
    Teams(server.state).keep("key", 1, {"oil": TEAM}, b"{}", 1.0)
    server.table.reload()
    with pytest.raises(UploadForbidden):
        add(server, wheel("oil", "1.0"))
    server.home.no_rules_mark.touch()
    wick = wheel("wick", "1.0")
    add(server, wick)
    assert server.table().source_of("wick") == PRIVATE
    assert wick.sha256 in ReaderFiles(server.home.root)
    assert not server.home.no_rules_mark.exists()


def test_an_upload_takes_no_name_that_is_in_use(server: Server) -> None:
    with pytest.raises(UploadForbidden):
        server.upload(wheel("lamp", "3.0"), is_named=False)
    server.state.set_route("wick", EXTRA)
    with pytest.raises(UploadForbidden):
        server.upload(wheel("wick", "1.0"))


def test_an_import_must_bring_the_files_that_were_served_before(server: Server) -> None:
    for archives in ([OLD], [OLD, wheel("lamp", "2.0", size=9)]):
        with pytest.raises(UploadForbidden, match="would be missing"):
            server.import_files(*archives)
    server.import_files(OLD, YOUNG)


def test_a_refused_upload_takes_nothing_from_a_listed_one(server: Server) -> None:
    server.upload(ACME)
    server.uploads.find(ACME.sha256).path.unlink()  # type: ignore[union-attr]
    path = server.write(ACME)
    again = Upload(describe(path, ACME.filename, "acme"), path, 1, ACME.sha256, "me")
    with pytest.raises(FileExists), storing(server, server.uploads, [again]):
        raise FileExists("refused")
    assert server.uploads.find(ACME.sha256)
    assert server.catalog.is_stored(ACME.sha256)


def test_upstream_is_not_asked_whether_it_has_a_private_name(
    server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    upstream = ConfiguredIndex(server.policy.settings)
    monkeypatch.setattr(upstream, "client", raising(DpipError("down")))
    server.catalog.put_absence(PageRecord("gone", 1.0, absent=True)).result()
    with recorded_calls(upstream, "fetch") as asked:
        answers = [
            asyncio.run(has_project(upstream, server, name)) for name in ("acme", "lamp", "gone")
        ]
    assert answers == [None, True, None]
    assert asked == [("lamp",), ("gone",)]


@pytest.mark.parametrize("algorithm", ["sha256", "sha512", "sha384", "sha224", "sha1", "md5"])
def test_an_import_checks_whichever_hash_the_index_lists(tmp_path: Path, algorithm: str) -> None:
    path = tmp_path / ACME.filename
    file = File(
        ACME.filename, "", {algorithm: hashlib.new(algorithm, ACME.content).hexdigest().upper()}
    )
    path.write_bytes(ACME.content)
    assert importing._verify(path, file) == ACME.sha256
    path.write_bytes(OLD.content)
    with pytest.raises(UpstreamInvalid, match=algorithm):
        importing._verify(path, file)


def test_a_file_that_is_uploaded_again_during_its_deletion_stays(
    server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    server.upload(ACME)
    monkeypatch.setattr(server.state, "listed_upload_hashes", set)  # As it was a moment before.
    server.uploads.release_deleted(server.state)
    assert server.uploads.find(ACME.sha256)
    assert server.uploads.cache.find(ACME.sha256) is None


@pytest.mark.parametrize("was_there", [False, True])
def test_a_failed_upload_removes_only_the_file_that_it_has_brought(
    server: Server, was_there: bool
) -> None:
    files = [NewFile(server.write(ACME), ACME.sha256, ACME.filename)]
    if was_there:
        with server.uploads.adding(server.state, files):
            pass
    with pytest.raises(FileExists), server.uploads.adding(server.state, files):
        raise FileExists("refused")
    assert bool(server.uploads.find(ACME.sha256)) == was_there


@pytest.mark.parametrize("add", [Server.upload, Server.import_files])
def test_readers_get_an_upload_that_only_the_owner_could_download_before(
    server: Server, add: Callable[[Server, Archive], None]
) -> None:
    OwnerFiles(server.home.root).add(ACME.sha256)
    add(server, ACME)
    assert ACME.sha256 not in OwnerFiles(server.home.root)


def test_an_import_neither_tells_upstream_a_name_nor_replaces_its_files(server: Server) -> None:
    with recorded_calls(PageCache, "get") as asked:
        server.import_files(wheel("secret", "1.0"))
    assert not asked
    assert server.catalog.files("secret")

    server.put_page(OLD)
    server.state.set_route(uploads_of("lamp"), PRIVATE)
    server.table.reload()
    server.import_files(OLD, YOUNG)
    assert server.state.listed_upload_hashes() & {OLD.sha256, YOUNG.sha256} == {YOUNG.sha256}
