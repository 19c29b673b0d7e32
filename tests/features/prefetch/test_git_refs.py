"""Branches and tags of git dependencies: their names, their records, and who has fetched them."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest

from dpip.base.git.program import RepositoryUnusable
from dpip.base.git.sources import GitSource, sources_in
from dpip.client.git.records import RecordedRef, read_indirect, read_ref, write_indirect, write_ref
from dpip.client.git.wrapper import GitCall, GitWrapper, fetched_sources

URL, COMMIT = "https://git.example/lamp", "a" * 40


@pytest.mark.parametrize(
    "revision",
    ["-x", "a..b", "a b", "*", "a:b", "a%0Ab", f"refs/replace/{COMMIT}", f"refs/tags/{COMMIT}"],
)
def test_git_is_given_only_plain_names_of_refs(revision: str) -> None:
    assert GitSource(URL, revision).ref_names == ()


@pytest.mark.parametrize(
    ("revision", "forged"),
    [
        ("main", RecordedRef("refs/heads/other", COMMIT)),
        ("main", RecordedRef("HEAD", COMMIT)),
        ("main", RecordedRef("", COMMIT)),
        ("main", RecordedRef("refs/heads/main", "--all")),
        ("", RecordedRef("refs/heads/main", COMMIT)),
        ("bbbbbbb", RecordedRef("", COMMIT)),
    ],
)
def test_a_record_speaks_only_for_its_own_ref(
    tmp_path: Path, revision: str, forged: RecordedRef
) -> None:
    write_ref(path := tmp_path / "record.zip", source := GitSource(URL, revision), forged)
    with path.open("rb") as file, pytest.raises(RepositoryUnusable, match="another branch"):
        read_ref(file, source)


def test_the_record_of_an_indirect_dependency_has_no_secret_and_no_other_url(
    tmp_path: Path,
) -> None:
    source = GitSource(URL.replace("://", "://me:sesame@"), "main")
    write_indirect(path := tmp_path / "record.zip", source)
    with path.open("rb") as file:
        assert read_indirect(file, source.indirect_project) == GitSource(URL, "main")
        with pytest.raises(RepositoryUnusable, match="another repository"):
            read_indirect(file, GitSource(f"{URL}s", "main").indirect_project)


@pytest.mark.parametrize("key", ["rev", "tag", "branch", "ref"])
def test_a_command_finds_the_revision_in_a_table(key: str) -> None:
    text = f"lamp = {{ git = '{URL}', {key} = 'fix/v1.0' }}"
    assert sources_in(text) == [GitSource(URL, "fix/v1.0")]


@pytest.mark.parametrize(
    ("calls", "revisions"),
    [
        ([f"/: clone --filter=blob:none --quiet {URL} /a", "/a: rev-parse HEAD"], [""]),
        (
            [f"/: clone {URL} a", "/b: show-ref v2", "/a: show-ref v1", "/a: checkout -q 1f2e"],
            ["v1"],
        ),
        ([f"/: clone --depth 1 -b stable {URL}"], ["stable"]),
        ([f"/: clone {URL}.git", "/: -C lamp checkout v1"], ["v1"]),
        ([f"/a: fetch --force {URL} +refs/heads/a/b:refs/remotes/origin/a/b"], ["a/b"]),
        ([f"/a: fetch {URL} +{COMMIT}:refs/commit/{COMMIT}"], [COMMIT]),
        ([f"/a: fetch {URL} +refs/heads/*:refs/a/* +HEAD:a", "/a: rev-parse 1f2e^0"], ["1f2e"]),
        ([f"/a: remote add origin {URL}", "/a: -c a.b=2 fetch origin v1 --depth=1"], ["v1"]),
        ([f"/a: remote add origin {URL}", "/a: fetch origin --tags", "/a: checkout v1"], ["v1"]),
        ([f"/a: remote add origin {URL}", "/a: checkout v1"], []),
        ([f"/: clone --shallow-since 2020 {URL} a", "/a: switch dev"], ["dev"]),
        ([f"/: clone {URL} a", "/a: checkout -- setup.py", "/a: reset --hard v1"], ["v1"]),
        ([f"/: clone {URL} a", "/a: checkout -b work origin/dev"], ["dev"]),
        ([f"/: clone {URL} a", "/a: switch -C work origin/dev"], ["dev"]),
        (["/: clone --local /cache/lamp /a", "/: status", "/:", "/a: fetch origin main"], []),
    ],
)
def test_the_calls_of_git_show_what_was_fetched(calls: list[str], revisions: list[str]) -> None:
    pairs = (each.split(":", 1) for each in calls)
    sources = fetched_sources(GitCall(folder, arguments.split()) for folder, arguments in pairs)
    assert [source.revision for source in sources] == revisions


@pytest.mark.skipif(os.name == "nt", reason="Windows has no wrapper")
def test_the_wrapper_works_before_the_shim_of_a_version_manager(tmp_path: Path) -> None:
    (shims := tmp_path / "shims").mkdir()
    (shims / "git").write_text(
        f"""#!/bin/sh\nPATH=$(echo "$PATH" | sed 's|{shims}:||')\nexec git "$@"\n"""
    )
    (shims / "git").chmod(0o700)
    (folder := tmp_path / "my [files]").mkdir()
    wrapper = GitWrapper(folder)
    variables = wrapper.install({"PATH": f"{shims}:{os.environ['PATH']}"}, {})
    subprocess.run(["git", "--version"], env=variables, check=True, timeout=20)
    assert [call.arguments for call in wrapper.calls() or ()] == [["--version"]]
