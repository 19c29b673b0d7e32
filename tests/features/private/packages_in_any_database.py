"""Tests of `PrivatePackages`, for a module that imports them all and has the fixture `private`."""

from __future__ import annotations

import hashlib
from pathlib import Path

import pytest
from tests.features.private.uploads import NOW, upload

from dpip.base.errors import HomeNotWritable
from dpip.features.private.packages import NoSuchFile, NoSuchToken, PrivatePackages
from dpip.simple.upload import FileExists, token_digest
from dpip.store.databases import Databases


def test_token_permissions(private: PrivatePackages) -> None:
    everything, secret = private.add_token("ci", None, NOW)
    limited, other = private.add_token("tool", ["Tool_One"], NOW)
    whole, part = (
        private.permissions(token_digest(secret)),
        private.permissions(token_digest(other)),
    )
    assert whole is not None
    assert part is not None
    assert whole.covers("anything")
    assert (part.covers("tool-one"), part.covers("flask")) == (True, False)
    assert private.permissions(token_digest("dpip-guess")) is None
    assert {token.id for token in private.tokens()} == {everything.id, limited.id}
    private.drop_token(everything.id)
    assert private.permissions(token_digest(secret)) is None
    with pytest.raises(NoSuchToken):
        private.drop_token(everything.id)


def test_token_expires(private: PrivatePackages) -> None:
    ended, old = private.add_token("ci", None, NOW, "2020-01-01T00:00:00Z")
    lasting, new = private.add_token("ci", None, NOW, "9999-01-01T00:00:00Z")
    assert private.permissions(token_digest(old)) is None
    assert private.permissions(token_digest(new)) is not None
    assert {(token.id, token.expires) for token in private.tokens()} == {
        (ended.id, ended.expires),
        (lasting.id, lasting.expires),
    }


def test_secrets_are_not_stored(private: PrivatePackages, tmp_path: Path) -> None:
    _, secret = private.add_token("ci", None, NOW)
    for path in filter(Path.is_file, tmp_path.rglob("*")):
        assert secret.encode() not in path.read_bytes()


def test_upload_is_listed_after_reopening(private: PrivatePackages, tmp_path: Path) -> None:
    assert private.project("tool") is None
    assert private.add_file(upload(), NOW)
    assert not private.add_file(upload(), NOW), "the same upload again is accepted, but not new"
    with Databases(tmp_path) as again:
        page = PrivatePackages(again.state).project("tool")
    assert page is not None
    (file,) = page.files
    assert (file.filename, file.requires_python, file.upload_time) == (
        "tool-1-py3-none-any.whl", ">=3.9", NOW,
    )  # fmt: skip
    assert file.core_metadata == {"sha256": hashlib.sha256(b"Name: tool\n").hexdigest()}
    assert page.versions == ("1",)
    assert private.attestations(file.filename) == "[]"
    assert file.provenance is None, "PEP 740 allows only a complete HTTPS URL"
    assert private.projects() == ["tool"]


def test_file_name_cannot_be_reused(private: PrivatePackages) -> None:
    private.add_file(upload(), NOW)
    with pytest.raises(FileExists):
        private.add_file(upload(content=b"2"), NOW)
    private.delete(["tool-1-py3-none-any.whl"], "me")
    with pytest.raises(FileExists):
        private.add_file(upload(content=b"2"), NOW)
    assert private.has_project("tool"), "a name stays private after its last file was deleted"
    page = private.project("tool")
    assert page is not None
    assert page.files == ()
    assert private.add_file(upload(), NOW), "a deleted file can be uploaded again"


WHEEL = "acme_lib-1.0-py3-none-any.whl"


@pytest.mark.promise(name="uploads")
@pytest.mark.parametrize("deleted", [False, True])
@pytest.mark.parametrize(
    ("first", "again"),
    [
        (WHEEL, "ACME_lib-1.0-py3-none-any.whl"),
        (WHEEL, "acme_lib-1.0.0-py3-none-any.whl"),
        (WHEEL, "acme_lib-1-py3-none-any.whl"),
        ("acme_lib-1.0-py2.py3-none-any.whl", "acme_lib-1-py3.py2-none-any.whl"),
        ("acme_lib-1.0-1-py3-none-any.whl", "acme_lib-1.0-01-py3-none-any.whl"),
        ("acme_lib-1.0.tar.gz", "acme-lib-1.0.tar.gz"),
        ("acme_lib-1.0.tar.gz", "acme.lib-1.0.0.tar.gz"),
        ("acme_lib-1.0.tar.gz", "acme_lib-1.0.zip"),
    ],
)
def test_other_spelling_is_the_same_file(
    private: PrivatePackages, first: str, again: str, deleted: bool
) -> None:
    assert private.add_file(upload(first), NOW)
    if deleted:
        private.delete([first], "me")
    with pytest.raises(FileExists, match=f"{first} already exists"):
        private.add_file(upload(again, b"2"), NOW)
    assert private.add_file(upload(again), NOW) is deleted, "the same content is accepted"
    page = private.project("tool")
    assert page is not None
    assert [file.filename for file in page.files] == [first]


def test_other_versions_builds_and_tags_are_other_files(private: PrivatePackages) -> None:
    names = [
        WHEEL,
        "acme_lib-1.0-1-py3-none-any.whl",
        "acme_lib-1.0-2-py3-none-any.whl",
        "acme_lib-1.0-py2.py3-none-any.whl",
        "acme_lib-1.0-cp312-cp312-linux_x86_64.whl",
        "acme_lib-1.0.1-py3-none-any.whl",
        "acme_lib-1.0+local-py3-none-any.whl",
        "acme_lib-1.0rc1-py3-none-any.whl",
        "acme_lib-1.0.tar.gz",
        "acme_lib-1.1.tar.gz",
    ]
    for number, name in enumerate(names):
        assert private.add_file(upload(name, b"%d" % number), NOW), name


def test_files_accepted_by_an_earlier_version(private: PrivatePackages) -> None:
    for name, content in ((WHEEL, b"1"), ("ACME_lib-1.0-py3-none-any.whl", b"2")):
        row = (name, "tool", "1", hashlib.sha256(content).hexdigest(), 1, None, b"", 1, NOW, "me")
        private._state.write("INSERT INTO uploads VALUES (?,?,?,?,?,?,?,?,?,?,NULL,NULL,0,0)", *row)
    assert not private.add_file(upload(WHEEL), NOW)
    assert not private.add_file(upload(WHEEL, b"2"), NOW)
    with pytest.raises(FileExists):
        private.add_file(upload(WHEEL, b"3"), NOW)


def test_yank_and_undo(private: PrivatePackages) -> None:
    private.add_file(upload(), NOW)
    for reason in ("broken", None):
        assert private.yank(["tool-1-py3-none-any.whl"], reason, "me") == [
            "tool-1-py3-none-any.whl"
        ]
        page = private.project("tool")
        assert page is not None
        assert page.files[0].yanked == reason
    with pytest.raises(NoSuchFile):
        private.yank(["never-1.tar.gz"], "x", "me")
    with pytest.raises(NoSuchFile):
        private.delete([upload().distribution.filename, "never-1.tar.gz"], "me")
    assert private.files(), "a deletion is all or nothing"


def test_read_only_home(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    with pytest.raises(HomeNotWritable):
        Databases(tmp_path / "file")
