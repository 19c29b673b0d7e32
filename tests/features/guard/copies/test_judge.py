"""Which copies in a tool's cache or in an environment break the rules."""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from tests.features.guard.guarded_home import (
    ACME,
    EXTRA,
    OLD,
    YOUNG,
    GuardedHome,
    entry,
    project_with,
    url_of,
)
from tests.lib.stand_ins import async_returning, raising, recorded_calls, returning
from tests.lib.wheels import Archive, sdist, wheel
from tests.node.built import built_node

from dpip.base.errors import DpipError
from dpip.base.pip.indexes import public_index
from dpip.cache.pages.cache import PageCache
from dpip.client.command.command_files import ToolCommand
from dpip.client.node.link import NodeLink
from dpip.client.proxy.report import ProxyReport
from dpip.client.run.tool_additions import ToolRun
from dpip.compose import CompleteNode
from dpip.features.guard.copies import checked_run, pip_cache, uv_cache
from dpip.features.guard.copies.built_copies import was_built_by_pip
from dpip.features.guard.copies.copies import Copy, Fault
from dpip.features.guard.copies.installs import copies_in
from dpip.features.guard.copies.judge import RulesJudge
from dpip.features.guard.copies.uv_cache import UvCache
from dpip.features.guard.rules import DAY
from dpip.ipc.admin import Admin
from dpip.ipc.process import RunningNode
from dpip.node.core import NodeCore
from dpip.simple.names import project_from_filename
from dpip.simple.page import Freshness, Page, PageRequest, Validators
from dpip.simple.routing import PRIVATE
from dpip.store.catalog.page_values import DecodedPage
from dpip.store.catalog.records import ArchiveRecord
from dpip.store.catalog.url_contents import UrlContent, note_content, record_at

UNKNOWN = "0" * 64
RUNNING = RunningNode(0, "", "", variables={})  # It is never asked: the tests call its judge.


class JudgedHome(GuardedHome):
    core: NodeCore


def page_with(*archives: Archive) -> Page:
    return Page("acme", DecodedPage(project_with(*archives), version=0))


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[CompleteNode]:
    with built_node(tmp_path_factory.mktemp("node"), {"acme": PRIVATE}) as node:
        yield node


@pytest.fixture
def guarded(
    node: CompleteNode, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[JudgedHome]:
    """Yield a home with a node whose every page is that of acme."""
    monkeypatch.setattr(PageCache, "get", async_returning(page_with(ACME)))
    monkeypatch.setattr(
        node.core.defaults, "is_at_public_index", lambda at: at.startswith("public.example/")
    )
    with JudgedHome(tmp_path) as home:
        home.core = node.core
        yield home


def ask(home: JudgedHome, question: Callable[[RulesJudge], Any]) -> Any:
    async def run() -> Any:
        return await asyncio.to_thread(question, RulesJudge(home.guards, home.core))

    return asyncio.run(run())


def faults(home: JudgedHome, release: str, are_new: bool = True, **fields: Any) -> list[Fault]:
    name, version = release.split()
    copies = [Copy(name, version, "", **fields)]
    return [
        each.fault for each in ask(home, lambda judge: judge.examine(copies, {}, are_new=are_new))
    ]


def test_a_block_of_a_release_holds_for_each_copy(guarded: JudgedHome) -> None:
    guarded.policy.add(entry("lamp==1.0"))
    assert faults(guarded, "lamp 1.0", may_be_own_build=True) == [Fault.BLOCKED]
    assert faults(guarded, "lamp 2.0") == []


def test_a_blocked_hash_holds_for_each_copy_that_may_be_of_that_file(guarded: JudgedHome) -> None:
    source = sdist("lamp", "1.0")
    guarded.put_page(OLD, YOUNG, source)
    guarded.policy.add(entry(OLD.sha256))
    assert faults(guarded, "lamp 1.0", tags=["py3-none-any"]) == [Fault.BLOCKED]
    assert faults(guarded, "lamp 1.0", tags=["cp39-none-any"]) == [Fault.BLOCKED]
    assert faults(guarded, "lamp 1.0", url=url_of(OLD)) == [Fault.BLOCKED]
    assert faults(guarded, "renamed 9", hashes=[OLD.sha256]) == [Fault.BLOCKED]
    assert faults(guarded, "lamp 1.0") == []
    assert faults(guarded, "lamp 1.0", url=url_of(source)) == []
    assert faults(guarded, "lamp 1.0", url=url_of(OLD), hashes=[UNKNOWN]) == []
    assert faults(guarded, "lamp 2.0", tags=["py3-none-any"]) == []


def test_a_copy_without_a_known_hash_is_reported_as_unchecked(guarded: JudgedHome) -> None:
    assert faults(guarded, "wick 1.0") == []
    guarded.policy.add(entry(UNKNOWN))
    assert faults(guarded, "wick 1.0") == [Fault.UNCHECKED]
    assert faults(guarded, "wick 1.0", hashes=[OLD.sha256]) == []
    assert faults(guarded, "lamp 1.0") == faults(guarded, "acme 1.0") == []


def test_each_kind_of_block_makes_a_project_suspect(guarded: JudgedHome) -> None:
    for subject in (OLD.sha256, UNKNOWN, "wick==1"):
        guarded.policy.add(entry(subject))
    guarded.quarantine(wheel("oil", "1"), index=EXTRA)
    suspects = ask(guarded, lambda judge: judge.suspects(["lamp", "wick", "oil", "other"]))
    assert (suspects.names, suspects.hashes) == (["lamp", "wick", "oil"], [UNKNOWN])


def test_a_copy_with_a_private_name_must_be_on_its_page(guarded: JudgedHome) -> None:
    elsewhere = url_of(ACME, EXTRA)
    assert faults(guarded, "acme 99") == [Fault.FOREIGN]
    assert faults(guarded, "acme 1.0", url=elsewhere) == [Fault.FOREIGN]
    assert faults(guarded, "acme 1.0", url=elsewhere, hashes=[UNKNOWN]) == [Fault.FOREIGN]
    assert faults(guarded, "acme 1.0", url=elsewhere, hashes=[ACME.sha256]) == []
    assert faults(guarded, "acme 1.0", url=url_of(ACME)) == []
    assert faults(guarded, "acme 99", may_be_own_build=True) == []


@pytest.mark.parametrize("readable", [Freshness.STORED, Freshness.RECENT, None])
def test_a_private_copy_passes_only_with_a_page_that_can_be_read(
    guarded: JudgedHome, monkeypatch: pytest.MonkeyPatch, readable: Freshness | None
) -> None:
    class Damaged(DecodedPage):
        project = property(raising(DpipError("it is damaged")))

    async def get(_cache: PageCache, asked: PageRequest) -> Page:
        if asked.freshness is readable:
            return page_with(ACME, wheel("acme", "2.0"))
        return Page("acme", Damaged(project_with(ACME), version=0))

    monkeypatch.setattr(PageCache, "get", get)
    found = ask(guarded, lambda judge: judge.forbidden([Copy("acme", "1.0", "")]))
    assert bool(found) == (readable is None)


def test_a_source_that_cannot_be_reached_is_not_said_to_lack_a_file(
    guarded: JudgedHome, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(PageCache, "get", raising(DpipError("no route to the host")))
    [found] = ask(guarded, lambda judge: judge.forbidden([Copy("acme", "1.0", "")]))
    assert found.message.endswith("or cannot be reached")


def test_only_a_name_that_is_known_to_be_public_is_looked_up(guarded: JudgedHome) -> None:
    guarded.join_team(cooldown=DAY)
    urls = {
        "of-upstream": url_of(OLD),
        "of-pypi": "https://public.example/a.whl",
        "seen": "",
        "requests": "",
        "secret": "",
        "of-extra-index": url_of(OLD, EXTRA),
        "in-folder": "file:///wheels/a.whl",
    }
    copies = [Copy(name, "1", "", url=url) for name, url in urls.items()]
    copies.append(Copy("six", "1", "", may_be_own_build=True))
    with recorded_calls(PageCache, "get") as calls:
        ask(guarded, lambda judge: judge.examine(copies, {"seen": url_of(OLD)}, are_new=True))
    assert {asked.name for _, asked in calls} == {"of-upstream", "of-pypi", "seen", "requests"}


@pytest.mark.parametrize("has_hash", [True, False])
def test_a_missing_page_is_fetched_to_learn_whose_a_blocked_hash_is(
    guarded: JudgedHome, monkeypatch: pytest.MonkeyPatch, has_hash: bool
) -> None:
    bad = wheel("wick", "1.0")
    guarded.policy.add(entry(bad.sha256))
    monkeypatch.setattr(PageCache, "get", lambda *_: asyncio.to_thread(guarded.put_page, bad))
    copies = [Copy("wick", "1.0", "", url=url_of(bad))]
    if has_hash:
        copies.append(Copy("wick", "1.0", "", url=url_of(bad), hashes=[bad.sha256]))
        found = ask(guarded, lambda judge: judge.forbidden(copies))
    else:
        found = ask(guarded, lambda judge: judge.examine(copies, {}, are_new=False))
    assert [each.fault for each in found] == [Fault.BLOCKED] * len(copies)


def test_a_snapshot_stands_in_only_for_a_url_that_has_sent_nothing_else(
    guarded: JudgedHome, monkeypatch: pytest.MonkeyPatch
) -> None:
    url = url_of(ACME, EXTRA)
    monkeypatch.setattr(guarded.core.index, "has_snapshots", lambda: True)

    def is_foreign(url: str, *hashes: str) -> bool:
        copy = Copy("acme", "1.0", "", url=url, hashes=list(hashes))
        return bool(ask(guarded, lambda judge: judge.forbidden([copy])))

    assert not is_foreign(url)
    assert is_foreign(url, UNKNOWN)
    assert is_foreign(url_of(sdist("acme", "1.0"), EXTRA))
    assert is_foreign(f"https://public.example/packages/00/00/{'0' * 60}/{ACME.filename}")
    for sent in (ACME, OLD):
        guarded.note_download(sent)
        record = record_at(url, "acme", ACME.filename, "")
        note_content(guarded.catalog, record, UrlContent(sent.sha256, Validators())).result()
        assert is_foreign(url) == (sent is OLD)


def test_the_cooldown_holds_for_new_copies(guarded: JudgedHome) -> None:
    guarded.join_team(cooldown=3 * DAY)
    assert faults(guarded, "lamp 2.0") == [Fault.COOLDOWN]
    assert faults(guarded, "lamp 3.0") == [Fault.UNCHECKED]
    assert faults(guarded, "lamp 1.0") == faults(guarded, "acme 1.0") == []
    assert faults(guarded, "lamp 2.0", are_new=False) == []
    assert faults(guarded, "lamp 2.0", may_be_own_build=True) == []


def test_a_copy_of_unknown_age_does_not_pass_the_cooldown_silently(guarded: JudgedHome) -> None:
    guarded.join_team(cooldown=3 * DAY)
    guarded.put_page(replace(wheel("wick", "1.0"), upload_time=""))
    assert faults(guarded, "wick 1.0") == [Fault.COOLDOWN]


def test_a_quarantine_holds_unless_the_copy_is_known_to_be_of_another_index(
    guarded: JudgedHome,
) -> None:
    namesake = wheel("lamp", "1.0", size=9)
    guarded.put_page(namesake, index=EXTRA)
    guarded.quarantine(OLD)
    assert faults(guarded, "lamp 1.0") == [Fault.BLOCKED]
    assert faults(guarded, "lamp 1.0", url=url_of(OLD)) == [Fault.BLOCKED]
    assert faults(guarded, "lamp 1.0", url=url_of(OLD, EXTRA), hashes=[UNKNOWN, OLD.sha256]) == [
        Fault.BLOCKED
    ]
    assert faults(guarded, "lamp 1.0", url=url_of(OLD, EXTRA)) == []
    guarded.note_download(namesake, EXTRA)
    assert (faults(guarded, "lamp 1.0"), faults(guarded, "lamp 2.0")) == ([], [Fault.BLOCKED])
    guarded.note_download(OLD)
    assert faults(guarded, "lamp 1.0") == [Fault.BLOCKED]


def test_after_a_quarantine_the_deleted_releases_stay_blocked(guarded: JudgedHome) -> None:
    guarded.quarantine(OLD, wheel("lamp", "3.0"), ended_at=2)
    assert faults(guarded, "lamp 3.0") == [Fault.BLOCKED]
    assert faults(guarded, "lamp 1.0") == faults(guarded, "lamp 4.0") == []


@pytest.mark.parametrize(
    ("blocked", "fragment", "is_emptied"),
    [
        ("lamp==1.0", "", True),
        ("lamp==2.0", "", False),
        (UNKNOWN, "", True),
        (UNKNOWN, f"#sha256={UNKNOWN}", True),
        (UNKNOWN, f"#sha256={OLD.sha256}", False),
    ],
    ids=range(5),
)
def test_pip_gets_an_empty_cache_if_a_url_may_be_blocked(
    guarded: JudgedHome,
    monkeypatch: pytest.MonkeyPatch,
    blocked: str,
    fragment: str,
    is_emptied: bool,
) -> None:
    guarded.policy.add(entry(blocked))
    urls = [url_of(OLD) + fragment, f"{url_of(ACME)}#sha256={ACME.sha256}"]
    command, settings = (
        ToolCommand(["pip", "install", *urls], guarded.home.root, {}),
        guarded.policy.settings,
    )
    run = ToolRun(command, settings, NodeLink(settings, RUNNING, bool), True, (), {}, ProxyReport())

    def start(judge: RulesJudge) -> bool:
        monkeypatch.setattr(pip_cache, "NodeJudge", lambda _: judge)
        with pip_cache.empty_cache_if_blocked(run, Admin(settings.home, RUNNING)):
            return "PIP_CACHE_DIR" in run.variables

    assert ask(guarded, start) == is_emptied


@pytest.mark.parametrize("subject", ["lamp==1.0", OLD.sha256], ids=["release", "hash"])
def test_uvs_cache_loses_what_the_rules_forbid_and_nothing_else(
    guarded: JudgedHome, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, subject: str
) -> None:
    monkeypatch.setattr(
        uv_cache, "public_index", returning(public_index()._replace(files="public.example"))
    )
    allowed = {
        "CACHEDIR.TAG": "Signature",
        "archive-v0/new/lamp-2.0.dist-info/METADATA": "",
        "simple-v1/pypi/lamp.rkyv": "public.example",
    }
    forbidden = {
        "archive-v0/old/lamp-1.0.dist-info/METADATA": "",
        "wheels-v1/pypi/lamp/1.0.http": f"{url_of(OLD)} {OLD.sha256}",
        # A stranger's package with a private name. Only the note says where it is from.
        "archive-v0/other/acme-9.dist-info/METADATA": "",
        "wheels-v1/pypi/acme/9.http": f"https://public.example/acme-9-py3-none-any.whl {UNKNOWN}",
        "simple-v1/pypi/acme.rkyv": "public.example",
    }
    folder = tmp_path / "uv"
    guarded.policy.add(entry(subject))
    cache = cache_with(folder, allowed | forbidden)
    cache.remove(ask(guarded, cache.forbidden))
    assert [name for name in allowed | forbidden if (folder / name).exists()] == list(allowed)


@pytest.mark.parametrize(
    ("version", "is_new", "is_named", "fails"),
    [
        ("1.0", True, True, True),
        ("1.0", False, True, False),
        ("2.0", True, True, False),
        ("2.0", False, False, False),
    ],
    ids=["new and blocked", "old and blocked", "new and young", "old and young"],
)
def test_a_command_fails_only_for_a_blocked_release_that_it_has_installed(
    guarded: JudgedHome,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    *,
    version: str,
    is_new: bool,
    is_named: bool,
    fails: bool,
) -> None:
    guarded.join_team(cooldown=3 * DAY)
    guarded.policy.add(entry("lamp==1.0"))
    monkeypatch.chdir(tmp_path)
    admin = Admin(tmp_path, RUNNING)
    info = tmp_path / "target" / f"lamp-{version}.dist-info"
    if not is_new:
        info.mkdir(parents=True)
    command = ToolCommand(["pip", "install", "--target", str(info.parent)], tmp_path, {})
    run = checked_run.CheckedRun(command, [])
    run.prepare(admin)
    info.mkdir(parents=True, exist_ok=True)

    def judge_result(judge: RulesJudge) -> DpipError | None:
        monkeypatch.setattr(checked_run, "NodeJudge", lambda _: judge)
        return run.judge_result(admin, tmp_path, [info.parent], (), ())

    assert (ask(guarded, judge_result) is not None) == fails
    assert ("warning: installed in" in capsys.readouterr().err) == is_named


def cache_with(folder: Path, files: dict[str, str]) -> UvCache:
    for name, text in {"CACHEDIR.TAG": "Signature", **files}.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(text.encode())
    return UvCache(folder)


@pytest.mark.parametrize(
    ("folder", "metadata"),
    [
        ("lampx-7", "Name: lamp\nVersion: 1.0\n\nName: other\nVersion: 7\n"),
        ("lamp-1.0", "Name: =?utf-8?q?lamp?=\nVersion: 1.0\n"),
        ("lamp-1.0", "Name: other\nVersion: 7\n"),
    ],
)
def test_a_wheel_in_uvs_cache_is_judged_by_its_folder_and_by_its_metadata(
    guarded: JudgedHome, tmp_path: Path, folder: str, metadata: str
) -> None:
    cache = cache_with(tmp_path / "uv", {f"archive-v0/odd/{folder}.dist-info/METADATA": metadata})
    guarded.policy.add(entry("lamp==1.0"))
    cache.remove(ask(guarded, cache.forbidden))
    assert not (cache.folder / "archive-v0/odd").exists()


@pytest.mark.parametrize("url", ['"file://["', "[]", '"https://["', r'"\ud800"', '"file:///%00"'])
def test_a_wheel_cannot_stop_the_check_with_its_own_direct_url(
    guarded: JudgedHome, tmp_path: Path, url: str
) -> None:
    files = {
        "environments-v2/job/pyvenv.cfg": "",
        "environments-v2/job/lamp-1.0.dist-info/direct_url.json": f'{{"url": {url}}}',
    }
    cache = cache_with(tmp_path / "uv", files)
    guarded.policy.add(entry("lamp==1.0"))
    cache.remove(ask(guarded, cache.forbidden))
    assert not (cache.folder / "environments-v2/job").exists()


@pytest.mark.parametrize(
    ("folder", "filename", "is_built", "block"),
    [
        ("pypi/lamp/1.0", "lamp-1.0.tar.gz", False, "name"),
        ("url/0123", "lamp-1.0.tar.gz", False, "name"),
        ("url/0123", "lamp-1.0.tar.gz", True, "name"),
        ("url/0123", "v1.0.tar.gz", True, "name"),
        ("url/0123", "lamp-main.tar.gz", True, "hash"),
        ("url/0123", "python-lamp-main.tar.gz", True, "hash"),
        ("url/0123", "release-3.tar.gz", True, "hash"),
    ],
)
def test_uv_keeps_nothing_from_which_it_could_build_a_blocked_source_archive(
    guarded: JudgedHome, tmp_path: Path, *, folder: str, filename: str, is_built: bool, block: str
) -> None:
    """The archive has no PKG-INFO, as one from `git archive`, and uv has recorded no hash."""
    source, url = sdist("lamp", "1.0"), f"https://git.example/{filename}"
    files = {f"sdists-v9/{folder}/revision.http": f"{url} "}
    if is_built:
        files[f"sdists-v9/{folder}/abc/lamp-1.0-py3-none-any.whl"] = ""
        files["environments-v2/job/pyvenv.cfg"] = ""
        files["environments-v2/job/lamp-1.0.dist-info/METADATA"] = ""
    cache = cache_with(tmp_path / "uv", files)
    record = record_at(url, project_from_filename(filename) or "", filename, source.sha256)
    stored = ArchiveRecord(source.sha256, filename, 1, None, "upstream", 1.0)
    guarded.catalog.put_archive(stored, record).result()
    guarded.policy.add(entry("lamp==1.0" if block == "name" else source.sha256))
    cache.remove(ask(guarded, cache.forbidden))
    assert [name for name in files if (cache.folder / name).exists()] == []
    if block == "hash":
        fork = Copy("lamp", "1.0", "", url=f"https://fork.example/{filename}")
        assert ask(guarded, lambda judge: judge.forbidden([fork])) == []


@pytest.mark.parametrize(("folder", "is_foreign"), [("pypi/acme/9", True), ("url/0123", False)])
def test_a_source_archive_that_the_user_has_named_may_have_a_private_name(
    guarded: JudgedHome, tmp_path: Path, folder: str, *, is_foreign: bool
) -> None:
    record = {f"sdists-v9/{folder}/revision.http": "https://git.example/acme-9.tar.gz "}
    assert bool(ask(guarded, cache_with(tmp_path / "uv", record).forbidden)) == is_foreign


def test_a_wheel_without_a_version_in_its_folder_or_tags_is_still_judged(
    guarded: JudgedHome, tmp_path: Path
) -> None:
    guarded.put_page(OLD, sdist("lamp", "1.0"))
    guarded.policy.add(entry(OLD.sha256))
    for name in ("lamp.dist-info", "source.egg-info"):
        (tmp_path / "site" / name).mkdir(parents=True)
    (tmp_path / "site/lamp.dist-info/METADATA").write_text("Name: lamp\nVersion: 1.0\n")
    copies = copies_in([tmp_path / "site"])
    assert [each.copy for each in ask(guarded, lambda judge: judge.forbidden(copies))] == copies
    assert len(copies) == 1


@pytest.mark.parametrize(
    ("added", "is_the_build"),
    [("lamp-1.0.dist-info/INSTALLER", True), ("../../../bin/lamp", True), ("evil.pth", False)],
)
def test_a_copy_with_one_more_file_is_not_the_wheel_that_pip_has_built(
    tmp_path: Path, added: str, is_the_build: bool
) -> None:
    built = tmp_path / "cache/wheels/aa/bb/cc/dd" / OLD.filename
    built.parent.mkdir(parents=True)
    built.write_bytes(OLD.content)
    shutil.unpack_archive(built, tmp_path / "site", "zip")
    with (tmp_path / "site/lamp-1.0.dist-info/RECORD").open("a") as record:
        record.write(f"{added},sha256=abc,1\n")
    command = ToolCommand(["pip", "install"], tmp_path, {"PIP_CACHE_DIR": str(tmp_path / "cache")})
    assert (
        was_built_by_pip(Copy("lamp", "1.0", str(tmp_path / "site")), command, None) == is_the_build
    )
