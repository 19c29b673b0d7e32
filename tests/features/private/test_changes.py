"""What each change to a private project does to its name, and that it leaves others alone."""

from __future__ import annotations

import contextlib
import hashlib
from collections.abc import Iterator
from pathlib import Path

import pytest

from dpip.base.errors import DpipError, UsageError
from dpip.features.private import changes, yanks
from dpip.features.private.packages import ImportedFile, NoSuchFile, PrivatePackages, YankRefused
from dpip.features.private.public_names import check_route
from dpip.features.team.stored_rules import Teams
from dpip.simple.archive_metadata import Distribution
from dpip.simple.model import File
from dpip.simple.routing import DEFAULT_SOURCE, PRIVATE, TEAM, uploads_of
from dpip.simple.upload import FileExists, TokenPermissions, Upload, UploadForbidden, token_digest
from dpip.store.databases import Databases
from dpip.store.route_changes import remove_route, set_route
from dpip.store.state.owner_log import Step

NOW, INDEX = "2026-01-01T00:00:00Z", "https://index.example/simple/"
ACME = "acme-1.tar.gz"


def hash_of(content: str) -> str:
    return hashlib.sha256(content.encode()).hexdigest()


def upload(name: str, content: str = "") -> Upload:
    return Upload(
        Distribution(f"{name}-1.tar.gz", name, "1", False, b"", None),
        Path(),
        1,
        hash_of(content or name),
        "me",
    )


class Server(Databases):
    @property
    def packages(self) -> PrivatePackages:
        return PrivatePackages(self.state)

    def source(self, name: str = "acme") -> str:
        return self.routes().source_of(name)

    def yanks(self, page: str = "acme") -> list[str | None]:
        project = self.packages.project(page)
        return [file.yanked for file in project.files] if project else []


@pytest.fixture
def server(tmp_path: Path) -> Iterator[Server]:
    """Has an upload of acme. Afterwards, checks that two bystanders are unchanged."""
    with Server(tmp_path) as server:
        changes.extend_project(server, "patched", "me")
        for name in ("other", "patched", "acme"):
            server.packages.add_file(upload(name), NOW)
        server.packages.yank(["other-1.tar.gz"], "old", "me")
        yield server
        assert (server.source("other"), server.yanks("other")) == (PRIVATE, ["old"])
        assert server.routes().extends("patched")
        assert server.yanks(uploads_of("patched")) == [None]


def test_a_name_and_its_file_stay_private_after_the_last_deletion(server: Server) -> None:
    changes.delete_files(server, [ACME], "me")
    assert server.source() == PRIVATE
    assert server.packages.has_project("acme")
    assert hash_of("acme") in server.state.uploaded_hashes() - server.state.listed_upload_hashes()
    assert not (server.yanks())
    assert not (server.packages.files("acme"))
    assert not (server.state.listed_uploads("acme"))
    with pytest.raises(FileExists):
        server.packages.add_file(upload("acme", "other bytes"), NOW)
    with pytest.raises(NoSuchFile):
        server.packages.delete([ACME], "me")
    with pytest.raises(NoSuchFile):
        server.packages.yank([ACME], "why", "me")


@pytest.mark.parametrize(("by_token", "yanked"), [(False, "bad"), (True, None)])
def test_an_uploader_cannot_undo_a_yank_of_the_owner(
    server: Server, by_token: bool, yanked: str | None
) -> None:
    server.packages.yank([ACME], "bad", "me", by_token=by_token)
    server.packages.yank([ACME], "mine now", "ci", by_token=True)
    server.packages.delete([ACME], "me")
    server.packages.add_file(upload("acme"), NOW)
    assert server.yanks() == [yanked]
    with contextlib.suppress(YankRefused):
        server.packages.yank([ACME], None, "ci", by_token=True)
    assert server.yanks() == [yanked]
    server.packages.yank([ACME], None, "me")
    assert server.yanks() == [None]


def test_an_import_or_a_recovery_neither_replaces_nor_revives_a_file(server: Server) -> None:
    def add(name: str, content: str) -> None:
        file = ImportedFile("", f"{name}-1.tar.gz", hash_of(content), None, None, None)
        server.packages.add_project([(file, upload(name, content))], INDEX, NOW)

    server.packages.delete([ACME], "me")
    add("acme", "acme")
    with pytest.raises(FileExists):
        add("acme", "other bytes")
    server.packages.relist("acme", File(ACME, ""), "me")
    assert server.yanks() == []
    add("imported", "1")
    server.packages.relist("found", File("found-1.tar.gz", ""), "me")
    assert server.source("imported") == server.source("found") == PRIVATE


def test_a_name_is_given_back_only_without_its_files(server: Server) -> None:
    set_route(server, "acme-*", PRIVATE)
    with pytest.raises(UsageError, match="still has uploaded files"):
        changes.give_back_project(server, "acme", "me", delete=False)
    assert server.source() == PRIVATE
    changes.give_back_project(server, "ACME", "me", delete=True)
    assert (server.source(), server.packages.files("acme")) == (DEFAULT_SOURCE, [])
    assert [each.subject for each in server.state.logged(Step.GIVE_BACK)] == ["acme"]


def test_undoing_an_extension_brings_back_what_the_name_was(server: Server) -> None:
    for name, source in (("acme", PRIVATE), ("lamp", DEFAULT_SOURCE)):
        changes.extend_project(server, name, "me")
        assert server.routes().extends(name)
        changes.undo_extension(server, name, "me")
        assert (server.source(name), server.routes().extends(name)) == (source, False)
    assert server.yanks() == [None]
    set_route(server, "lamp-*", PRIVATE)
    assert server.source("lamp") == PRIVATE
    for name in ("wick", "patched"):
        with pytest.raises(UsageError):
            changes.undo_extension(server, name, "me")


def test_names_of_others_cannot_be_opened_to_upstream(server: Server) -> None:
    set_route(server, "routed", INDEX)
    Teams(server.state).keep("key", 1, {"team-*": TEAM}, b"{}", 1.0)
    for name, reason in (
        ("Routed", "is routed"),
        ("team-tool", "from the team"),
        ("acme-*", "not the name"),
    ):
        with pytest.raises(UsageError, match=reason):
            changes.extend_project(server, name, "me")
    with pytest.raises(UsageError, match="undone"):
        changes.extend_project(server, "acme", "me", is_checked=False)
    for name in ("team-tool", "ACME", "patched", "patched+"):
        with pytest.raises(UsageError):
            set_route(server, name, INDEX)
        with pytest.raises(UsageError):
            remove_route(server, name)


@pytest.mark.parametrize(
    ("source", "steps"),
    [(PRIVATE, [Step.ROUTE, Step.UNROUTE]), (DEFAULT_SOURCE, [Step.UNROUTE, Step.ROUTE])],
)
def test_the_log_says_when_a_name_became_public(
    server: Server, source: str, steps: list[Step]
) -> None:
    assert set_route(server, "Lamp_*", source)
    assert not set_route(server, "lamp-*", source)
    assert server.state.routes()["lamp-*"] == source
    remove_route(server, "lamp-*")
    assert "lamp-*" not in server.state.routes()
    assert [each.step for each in server.state.logged(*steps)] == steps


def test_a_prefix_that_is_routed_elsewhere_takes_no_new_projects(server: Server) -> None:
    set_route(server, "acme-*", INDEX)
    check_route(server.state, "acme")
    with pytest.raises(UploadForbidden) as refusal:
        check_route(server.state, "acme-new")
    assert "dpip private import" in str(refusal.value.hint)


def test_tokens_are_revoked_one_by_one_and_on_the_record(server: Server) -> None:
    first = changes.add_token(server, "first", None, NOW, None)
    changes.add_token(server, "expired", None, NOW, NOW)
    changes.add_token(server, "limited", ["Acme_*"], NOW, "9999")
    assert not server.state.admits_members()
    reader = changes.add_token(server, "reader", [], NOW, None)
    assert server.state.admits_members()
    assert server.packages.permissions(token_digest(reader["secret"])) == TokenPermissions(
        "reader", frozenset()
    )
    changes.remove_token(server, first["id"])
    assert [token.name for token in server.state.valid_tokens()] == ["limited", "reader"]
    assert [each.subject for each in server.state.logged(Step.REVOKE)] == [first["id"]]


@pytest.mark.parametrize("subject", ["ACME==1", ACME])
def test_a_token_yanks_only_what_it_may_upload(server: Server, subject: str) -> None:
    request = yanks.YankRequest(subject, "bad")
    for projects in ([], ["other"]):
        with pytest.raises(YankRefused):
            yanks.yank(server.packages, request, "ci", TokenPermissions("ci", frozenset(projects)))
    assert yanks.yank(
        server.packages, request, "ci", TokenPermissions("ci", frozenset(["acme"]))
    ).changed == [ACME]


def test_a_loss_is_reported_for_its_own_file_until_that_is_mended_or_deleted(
    server: Server,
) -> None:
    acme, other, patched = map(hash_of, ("acme", "other", "patched"))
    for sha256 in (acme, other, patched):
        server.state.record_loss(sha256, "missing")
    server.state.forget_loss(patched)
    server.packages.delete([ACME], "me")
    assert [loss.sha256 for loss in server.state.lost_uploads()] == [other]
    assert {each.sha256 for each in server.state.listed_uploads()} == {other, patched}


def test_a_name_that_was_given_back_takes_no_uploads(server: Server) -> None:
    changes.give_back_project(server, "acme", "me", delete=True)
    assert server.state.uploaded_names() == ["other"]
    with pytest.raises(UploadForbidden):
        check_route(server.state, "acme")
    with pytest.raises(FileExists):
        server.packages.check_file("acme", ACME, "other bytes")


def test_a_yank_of_one_file_leaves_the_rest_of_its_release(server: Server) -> None:
    made = Distribution("acme-1-py3-none-any.whl", "acme", "1", True, b"", None)
    server.packages.add_file(Upload(made, Path(), 1, hash_of("wheel"), "me"), NOW)
    result = yanks.yank(server.packages, yanks.YankRequest(ACME), "me")
    assert (result.changed, result.not_yanked) == ([ACME], [made.filename])
    with pytest.raises(YankRefused):
        yanks.yank(server.packages, yanks.YankRequest(ACME, None), "ci", TokenPermissions("ci"))


def test_a_damaged_table_of_the_state_is_noticed(tmp_path: Path) -> None:
    with Server(tmp_path) as server:
        assert not server.state.has_decisions()
        server.state.set_route("acme", PRIVATE)
        assert server.state.has_decisions()
        server.state.write("DROP TABLE routes")
        with pytest.raises(DpipError):
            server.state.check()


def test_a_member_can_set_a_route_that_so_far_only_follows_from_others(tmp_path: Path) -> None:
    with Databases(tmp_path) as databases:
        Teams(databases.state).keep("key", 1, {"foo-bar": DEFAULT_SOURCE}, b"{}", 0.0)
        set_route(databases, "foo-*", PRIVATE)
        assert set_route(databases, "foo-bar", PRIVATE)
        remove_route(databases, "foo-*")
        assert databases.routes().source_of("foo-bar") == PRIVATE
