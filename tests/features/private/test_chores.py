"""An administrator's chores: removing a person, finding unused tokens, deleting old builds."""

from __future__ import annotations

import json
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip, node
from tests.lib.uploading import upload
from tests.lib.wheels import wheel
from tests.store.homes import add_uploads

from dpip.features.private.selection import UploadedFile, named_by, narrowed
from dpip.store.databases import Databases


@pytest.fixture(autouse=True)
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("DPIP_HOME", str(tmp_path / "home"))
    return tmp_path / "home"


def facts(*argv: str) -> Any:
    done = dpip(*argv, "--json")
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


def test_a_person_is_removed_with_all_their_tokens() -> None:
    for name in ("ann", "ann", "Ann/laptop", "ann-marie", "bob"):
        facts("private", "token", "add", name)
    done = dpip("team", "remove", "ann")
    assert done.stdout.count("Revoked") == 3
    assert "ann-marie is still valid" in done.stderr
    assert {token["name"] for token in facts("private", "token", "list")} == {"ann-marie", "bob"}
    assert [entry["action"] for entry in facts("private", "log")] == ["add-token"] * 5 + [
        "revoke"
    ] * 3
    assert dpip("team", "remove", "ann").returncode


def test_the_list_marks_an_expired_token(home: Path) -> None:
    facts("private", "token", "add", "ci", "--expires", "1d")
    assert "(expired)" not in dpip("private", "token", "list").stdout
    with Databases(home) as databases:
        databases.state.write("UPDATE tokens SET expires='2020-01-01T00:00:00Z'")
    assert "(expired)" in dpip("private", "token", "list").stdout


@pytest.mark.process
def test_the_last_use_of_tokens_and_invitations_outlasts_the_node(home: Path) -> None:
    def used() -> set[str]:
        return {each["name"] for each in facts("private", "token", "list") if each["last_used"]}

    with FixtureIndex() as index, node(home, "--index-url", index.url) as server:
        facts("private", "token", "add", "forgotten")
        secret = facts("private", "token", "add", "ci")["secret"]
        invitation = facts("invite", "alice")["invitation"]
        assert used() == set()
        with node(home.parent / "alice", "--index-url", index.url, DPIP_TEAM=invitation) as alice:
            facts("status", "--home", str(alice.home))
        assert used() == {"alice"}
        assert upload(server, secret, wheel("acme", "1.0"))[0] == 200
    assert used() == {"alice", "ci"}


@pytest.mark.parametrize(
    ("arguments", "deleted"),
    [
        ("*.dev*", "acme-1.1.dev1 acme-1.1.dev2"),
        ("Acme --version <=1.0", "acme-1.0"),
        ("acme --version *.dev* --keep 1", "acme-1.1.dev1"),
        ("* --older-than 90d --keep 0", "acme-1.0 bolt-1.0"),
        ("* --older-than 90d --keep 1", ""),
        ("* --keep 1", "acme-1.1.dev1"),
        ("acme --version *.dev* --version <1.1.dev2", "acme-1.1.dev1"),
        ("acme-* --older-than 90d", ""),
        ("bolt --keep 0", "bolt-1.0"),
        ("*.rc* --older-than 1d", ""),
    ],
)
def test_old_builds_are_deleted(home: Path, arguments: str, deleted: str) -> None:
    def listed() -> set[str]:
        return {file["filename"] for file in facts("private", "list")}

    builds = [wheel("acme", version) for version in ("1.0", "1.1.dev1", "1.1.dev2")]
    with Databases(add_uploads(home, *builds, wheel("bolt", "1.0"))) as databases:
        databases.state.write("UPDATE uploads SET uploaded='2020-01-01T00:00Z' WHERE version='1.0'")
    before = listed()
    expected = [f"{release}-py3-none-any.whl" for release in deleted.split()]
    assert facts("private", "delete", *arguments.split(), "--dry-run")["files"] == expected
    assert listed() == before
    facts("private", "delete", *arguments.split())
    assert listed() == before - set(expected)


def test_a_whole_project_is_not_deleted_by_a_slip(home: Path) -> None:
    add_uploads(home, wheel("acme", "1.0"))
    for pattern in ("acme", "*"):
        assert "every release of acme" in dpip("private", "delete", pattern).stderr
    # A variable of a script may be empty.
    assert facts("private", "delete", "acme", "--version", "")["files"] == []


def test_age_alone_does_not_delete_the_release_that_installers_choose(home: Path) -> None:
    builds = [wheel("acme", version) for version in ("1.0", "2.0", "3.0.dev1")]
    with Databases(add_uploads(home, *builds)) as databases:
        databases.state.write("UPDATE uploads SET uploaded='2020-01-01T00:00Z' WHERE version<'3'")
    old = ("private", "delete", "acme", "--older-than", "90d")
    assert "acme==2.0, which installers choose" in dpip(*old).stderr
    assert facts(*old, "--version", "<2")["files"] == [builds[0].filename]
    assert facts(*old, "--keep", "1")["files"] == []
    facts("block", "acme==2.0", "--why", "bad")
    assert "acme==2.0, which installers choose once it is unblocked" in dpip(*old).stderr


@pytest.mark.parametrize(
    "command", ["private yank acme==2.0", "block acme==2.0 --why bad", "block {sha256} --why bad"]
)
def test_the_last_good_release_is_kept_beside_a_withdrawn_one(home: Path, command: str) -> None:
    builds = [wheel("acme", version) for version in ("0.9", "1.0", "2.0")]
    add_uploads(home, *builds)
    facts(*command.format(sha256=builds[-1].sha256).split())
    assert facts("private", "delete", "acme", "--keep", "1")["files"] == [builds[0].filename]


def test_a_block_of_the_whole_project_does_not_expose_its_last_stable_release(home: Path) -> None:
    add_uploads(home, wheel("acme", "1.0"), wheel("acme", "1.1.dev1"))
    facts("block", "acme", "--why", "under investigation")
    assert facts("private", "delete", "acme", "--keep", "1")["files"] == []


def test_a_release_has_no_wildcard(home: Path) -> None:
    add_uploads(home, wheel("acme", "1.0"))
    done = dpip("private", "delete", "acme==1.*", "--older-than", "90d")
    assert "write 'acme' --version '1.*'" in done.stderr


def test_a_release_is_as_old_as_its_last_file() -> None:
    early, limit, late = (datetime(year, 1, 1, tzinfo=UTC) for year in (2020, 2021, 2022))
    files = [UploadedFile(f"{at.year}.whl", "acme", "1.0", at, 1) for at in (early, late)]
    assert narrowed(files, before=limit) == []


def test_two_spellings_of_a_version_are_one_release() -> None:
    early, limit, late = (datetime(year, 1, 1, tzinfo=UTC) for year in (2020, 2021, 2022))
    built = UploadedFile("acme-2.0rc1-py3-none-any.whl", "acme", "2.0rc1", early, 1)
    source = UploadedFile("acme-2.0.0-rc.1.tar.gz", "acme", "2.0.0-rc.1", late, 1)
    assert narrowed([built, source], keep=1) == narrowed([built, source], before=limit) == []


def test_a_pattern_does_not_mean_both_a_project_and_files_of_another(home: Path) -> None:
    add_uploads(home, wheel("acme", "1.0rc1"), wheel("search", "1.0"))
    assert "both the project search" in dpip("private", "delete", "*rc*", "--keep", "0").stderr
    assert len(facts("private", "list")) == 2


def test_months_are_not_taken_for_minutes() -> None:
    assert "ambiguous" in dpip("private", "delete", "*", "--older-than", "6m").stderr


def test_a_pattern_of_files_spares_a_project_with_a_longer_name() -> None:
    now = datetime.now(UTC)
    core = UploadedFile("acme_core-1.0.tar.gz", "acme-core", "1.0", now, 1)
    utils = UploadedFile("acme_core_utils-1.0.tar.gz", "acme-core-utils", "1.0", now, 1)
    assert named_by("acme_core-*", [core, utils]) == [core]


def test_of_releases_with_one_upload_time_the_highest_are_kept() -> None:
    imported = datetime(2020, 1, 1, tzinfo=UTC)
    files = [UploadedFile(f"{each}.whl", "acme", each, imported, 1) for each in ("1", "10", "9")]
    assert [file.version for file in narrowed(files, keep=1)] == ["1", "9"]


def test_the_release_that_installers_choose_is_kept_beside_a_newer_yanked_one() -> None:
    now = datetime.now(UTC)
    files = [UploadedFile(f"{each}.whl", "acme", each, now, 1, each == "2") for each in "012"]
    assert [file.version for file in narrowed(files, keep=1)] == ["0"]
    assert narrowed(files, keep=0) == files


@pytest.mark.parametrize(
    ("old", "new", "is_spared"),
    [
        ("cp312-cp312-win_amd64", "cp312-cp312-manylinux2014_x86_64", True),
        ("cp312-cp312-win_amd64", "cp313-cp313-win_amd64", True),
        ("cp313-cp313t-win_amd64", "cp39-abi3-win_amd64", True),
        ("cp312-cp312-win_amd64", "source", True),
        ("py3-none-any", "cp312-cp312-win_amd64", True),
        ("source", "cp312-cp312-win_amd64", True),
        ("cp312-cp312-win_amd64", "cp312-cp312-win_amd64.win32", False),
        ("cp312-cp312-win_amd64", "cp39-abi3-win_amd64", False),
        ("cp312-cp312-win_amd64", "py3-none-any", False),
        ("source", "py3-none-any", False),
    ],
)
def test_the_last_release_for_a_platform_is_kept(old: str, new: str, is_spared: bool) -> None:
    now = datetime.now(UTC)
    files = [
        UploadedFile(
            f"acme-{version}" + (".tar.gz" if tag == "source" else f"-{tag}.whl"),
            *("acme", version, now, 1),
        )
        for version, tag in (("1", old), ("2", old), ("3", new))
    ]
    assert narrowed(files, keep=1) == files[: 1 if is_spared else 2]


def test_the_last_release_for_a_python_is_kept(home: Path) -> None:
    pythons = {"1": ">=3.9", "2": ">=3.9", "3": ">=3.12.1"}
    add_uploads(home, *(wheel("acme", each, requires_python=pythons[each]) for each in pythons))
    assert dpip("private", "delete", "acme", "--keep", "1").returncode == 0
    assert len(facts("private", "list")) == 2


def test_a_release_is_deleted_whole_however_its_version_is_spelled() -> None:
    now = datetime.now(UTC)
    built = UploadedFile("acme-1.0-py3-none-any.whl", "acme", "1.0", now, 1)
    source = UploadedFile("acme-1.0.0.tar.gz", "acme", "1.0.0", now, 1)
    files = [built, source, UploadedFile("acme-2.0.tar.gz", "acme", "2.0", now, 1)]
    assert narrowed(files, versions=["1.0"]) == named_by("Acme==1.0", files) == [built, source]
