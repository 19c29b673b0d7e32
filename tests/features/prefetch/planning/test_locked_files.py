"""Which files of a lock are planned, and what is said of those that the node does not offer."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from pathlib import Path

import pytest

from dpip.features.prefetch.concerns import ConcernKind
from dpip.features.prefetch.planning.index_view import IndexView
from dpip.features.prefetch.planning.locked import plan_lock
from dpip.features.prefetch.planning.plan import Plan
from dpip.features.prefetch.planning.repositories import GitDependencies
from dpip.features.prefetch.reading.tasks import PrefetchRequest, read_projects
from dpip.features.prefetch.stored.offered_packages import IndexOrder
from dpip.features.prefetch.stored.packages import stored_packages
from dpip.features.prefetch.stored.repositories import StoredRepositories
from dpip.resolver.search.facts import ProjectPage, UnavailableFact
from dpip.resolver.stored import linked_project
from dpip.settings import Settings
from dpip.simple.model import File


def for_glibc(minor: int, sha256: str) -> File:
    filename = f"rug-1.0-py3-none-manylinux_2_{minor}_x86_64.whl"
    return File(filename, f"https://index.invalid/{filename}", {"sha256": sha256})


OLD, NEW = for_glibc(17, "a" * 64), for_glibc(34, "b" * 64)


class View(IndexView):
    """Lists `files` on every page."""

    is_offline = False
    files: Sequence[File] = (OLD, NEW)

    def page(
        self, name: str, _version: str, order: IndexOrder, _pinned: object = ()
    ) -> ProjectPage | UnavailableFact:
        return linked_project(name, self.files) or UnavailableFact("refused", "no such page")


@pytest.fixture
def view(tmp_path: Path) -> Iterator[View]:
    with stored_packages(Settings(home=tmp_path / "home"), (), None) as stored:
        yield View(stored)


def plan(folder: Path, view: View, *, all_versions: bool = True, glibc: int = 17) -> Plan:
    wheels = [f"{{url = '{x.url}', hash = 'sha256:{x.hashes['sha256']}'}}" for x in (OLD, NEW)]
    (folder / "uv.lock").write_text(f"""
        version = 1
        manifest.requirements = [{{name = 'rug'}}]
        [[package]]
        name = 'rug'
        version = '1.0'
        source.registry = 'https://index.invalid/simple'
        wheels = [{", ".join(wheels)}]
    """)
    request = PrefetchRequest([folder], ["3.12"], [f"manylinux_2_{glibc}_x86_64"], all_versions)
    [task] = read_projects(request, {}).tasks
    with StoredRepositories(Settings(home=folder / "home")) as repositories:
        return plan_lock(view, GitDependencies(repositories, task), task)


@pytest.mark.parametrize(("all_versions", "files"), [(True, [OLD, NEW]), (False, [OLD])])
def test_newer_systems_get_their_wheel_if_asked(
    tmp_path: Path, view: View, all_versions: bool, files: list[File]
) -> None:
    planned = plan(tmp_path, view, all_versions=all_versions)
    assert {file.url for file in planned.files} == {file.url for file in files}
    assert not planned.concerns


def test_wheels_for_newer_systems_do_not_make_up_for_the_named_one(
    tmp_path: Path, view: View
) -> None:
    [concern] = plan(tmp_path, view, glibc=12).concerns
    assert concern.kind is ConcernKind.MISSING


@pytest.mark.parametrize(
    ("offered", "kind"),
    [
        ([NEW], ConcernKind.MISSING),
        ([for_glibc(17, "c" * 64), NEW], ConcernKind.MISSING),
        ([OLD], ConcernKind.OTHER_MACHINES),
    ],
    ids=["deleted", "replaced", "deleted for newer systems"],
)
def test_a_locked_file_that_is_not_offered_is_named(
    tmp_path: Path, view: View, offered: list[File], kind: ConcernKind
) -> None:
    view.files = offered
    planned = plan(tmp_path, view)
    assert [concern.kind for concern in planned.concerns] == [kind]
    assert [file.url for file in planned.files] == [offered[-1].url]


def test_offline_no_file_is_excused_as_deleted(tmp_path: Path, view: View) -> None:
    view.files = [OLD]
    view.is_offline = True
    [concern] = plan(tmp_path, view).concerns
    assert concern.is_problem


def test_without_its_page_a_file_must_be_in_a_snapshot(
    tmp_path: Path, view: View, monkeypatch: pytest.MonkeyPatch
) -> None:
    view.files = []
    assert [each.reason for each in plan(tmp_path, view).concerns] == ["rug 1.0: no such page"]
    monkeypatch.setattr(view.stored.own, "in_snapshots", lambda _: [OLD])
    assert not plan(tmp_path, view).concerns
