"""`-c URL` and `-r URL`."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.features.prefetch.reading.first_step import doubts, problems, read
from tests.lib.fixture_index import FixtureIndex
from tests.lib.wheels import Archive

from dpip.features.prefetch.reading import files

FILE = Path("requirements.txt")


@pytest.fixture
def host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[FixtureIndex]:
    monkeypatch.chdir(tmp_path)
    with FixtureIndex() as host:
        FILE.write_text(f"-r {host.origin}/packages/first.txt")
        yield host


def test_a_named_file_includes_them_once_for_all_pythons(host: FixtureIndex) -> None:
    host.add("any", Archive("first.txt", b"lamp\n-c second.txt"), Archive("second.txt", b"lamp<2"))
    _, task = read([FILE, Path()], ["3.9", "3.12"])
    assert task.needs.requirements
    request = task.needs.requirements.everything
    found = [str(each.requirement) for each in (*request.requirements, *request.constraints)]
    assert (found, problems(task.needs), len(host.requests)) == (["lamp", "lamp<2"], [], 2)
    assert "first.txt, which dpip does not keep" in doubts(task.needs)[0]


@pytest.mark.promise(name="cloned-projects")
def test_a_file_that_was_only_found_opens_no_url(host: FixtureIndex) -> None:
    [task] = read([Path()], ["3.12"])
    assert "give requirements.txt as an argument" in problems(task.needs)[0]
    assert host.requests == []


@pytest.mark.promise(name="cloned-projects")
@pytest.mark.parametrize("form", ["{uri}", "{path}", "token", "file:token"])
def test_a_remote_file_cannot_include_a_local_one(host: FixtureIndex, form: str) -> None:
    (token := Path("token").absolute()).write_text("s3cret")
    line = "-r " + form.format(uri=token.as_uri(), path=token.as_posix())
    host.add("any", Archive("first.txt", line.encode()))
    [task] = read([FILE], ["3.12"])
    assert problems(task.needs)
    assert "s3cret" not in str(task.needs)


@pytest.mark.promise(name="cloned-projects")
def test_remote_files_have_a_budget(host: FixtureIndex, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(files, "MAX_REMOTE_FILES", 3)
    monkeypatch.setattr(files, "MAX_SIZE", 1000)
    lines = "".join(f"-r {number}.txt\n" for number in range(9))
    host.add("any", Archive("first.txt", lines.encode()), Archive("0.txt", b"lamp\n" * 201))
    [task] = read([FILE], ["3.12"])
    assert (len(host.requests), len(problems(task.needs))) == (3, 9)
