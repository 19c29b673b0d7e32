"""A round of maintenance costs as much as the new files need, and the size stays right."""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import Iterator
from contextlib import ExitStack, redirect_stdout
from io import StringIO
from pathlib import Path
from typing import Any

import pytest
from tests.cli.commands.store.stored_files import store
from tests.lib.stand_ins import raising, recorded_calls, returning
from tests.lib.timeouts import patient
from tests.lib.wheels import Archive, wheel

from dpip.__main__ import main
from dpip.archives import LocalArchives
from dpip.ipfs import disk
from dpip.node.maintenance import schedule, worker
from dpip.settings import Settings
from dpip.store.archives.content_store import hot_size_of, opened, splits_archives
from dpip.store.catalog import new_archives
from dpip.store.databases import Databases

SIZE = 10_000


class Maintained(ExitStack[None]):
    """The maintenance of a node, with its worker inside this process."""

    def __init__(self, home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        super().__init__()
        self.home, self._monkeypatch, self._stored = home, monkeypatch, 0
        self.catalog = self.enter_context(Databases(home)).catalog
        self.archives = self.enter_context(opened(home))
        self.rounds: list[str] = []

    def start(self, **settings: Any) -> None:
        """Start as a node does, and run the first round."""
        self.settings = Settings(home=self.home, timeouts=patient(quiet_store=0), **settings)
        self.node = schedule.StoreMaintenance(
            self.settings,
            self.catalog,
            lambda: disk.packs_size(self.archives.store) + self.archives.rebuilt_size,
        )
        self._monkeypatch.setattr(self.node, "_round", self._round)
        self.run()

    async def _round(self, limit: int, *flags: str) -> Any:
        self.rounds.append("new" if flags else "full")
        options = {"split": splits_archives(self.settings), "only_new": bool(flags)}
        with redirect_stdout(StringIO()) as output:
            assert worker.main(self.home, hot_size_of(self.settings), limit, **options) == 0
        return json.loads(output.getvalue())

    def run(self) -> None:
        asyncio.run(self.node.run_if_due())

    def download(self, count: int = 1) -> Archive:
        for self._stored in range(self._stored + 1, self._stored + count + 1):  # noqa: B020
            archive = wheel("lamp", f"1.{self._stored}", size=SIZE)
            store(self.home, archive, "upstream")
        return archive

    def age(self) -> None:
        with self.archives.store.index.write() as index:
            index.execute("UPDATE archives SET used = 1")

    def knows_its_size(self) -> bool:
        return self.node.use()["size"] == disk.store_size(self.archives)


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Maintained]:
    monkeypatch.setattr(worker, "lower_priority", returning(None))
    monkeypatch.setattr("signal.signal", returning(None))
    with Maintained(tmp_path, monkeypatch) as maintained:
        yield maintained


def test_a_download_looks_for_as_many_files_in_a_larger_store(home: Maintained) -> None:
    counts = []
    for more in (2, 8):
        home.download(more)
        home.start()
        new = home.download()
        with recorded_calls(LocalArchives, "find") as looked_for:
            home.run()
        assert home.archives.find(new.sha256)
        assert {sha256 for _, sha256, *_ in looked_for} == {new.sha256}
        assert home.knows_its_size()
        counts.append(len(looked_for))
    assert counts[0] == counts[1]
    assert new_archives.hashes(home.catalog) == []


def test_a_download_at_the_end_of_a_full_round_counts(
    home: Maintained, monkeypatch: pytest.MonkeyPatch
) -> None:
    measure = home._round

    async def with_late_download(limit: int, *flags: str) -> Any:
        result = await measure(limit, *flags)
        home.download()
        return result

    monkeypatch.setattr(home, "_round", with_late_download)
    home.download()
    home.start()
    assert home.knows_its_size()


def test_chunks_and_rebuilt_files_count_without_a_full_round(home: Maintained) -> None:
    cold = home.download()
    home.start(deduplicate="on")
    home.age()
    disk.trim(home.archives, 0)
    home.start(deduplicate="on")
    home.archives.open(cold.sha256)
    home.download()
    home.run()
    assert home.rounds == ["full", "full", "new"]
    assert home.knows_its_size()


def test_the_download_that_exceeds_the_limit_leads_to_a_full_round(home: Maintained) -> None:
    limit = 3 * SIZE
    home.start(store_size=limit)
    for _ in range(3):
        home.age()
        home.download()
        home.run()
    assert home.rounds == ["full", "new", "new", "full"]
    assert disk.store_size(home.archives) <= limit
    assert home.knows_its_size()


def test_complete_files_are_trimmed_as_the_store_grows(home: Maintained) -> None:
    old = home.download()
    home.start(deduplicate="15kB")
    home.age()
    home.download()
    home.run()
    assert home.archives.files.find(old.sha256) is None
    assert home.knows_its_size()


@pytest.mark.parametrize("found_by", ["the next start", "the next day", "gc"])
def test_a_file_counts_whose_download_was_killed_before_its_record(
    home: Maintained,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    found_by: str,
) -> None:
    home.start()
    unrecorded = wheel("bulb", "1.0", size=SIZE)
    (part := home.archives.files.scratch / "part").write_bytes(unrecorded.content)
    home.archives.files.put(part, unrecorded.sha256, unrecorded.filename)
    if found_by == "gc":
        assert main(["store", "gc", "--json", "--home", str(home.home)]) == 0
        assert json.loads(capsys.readouterr().out)["size"] == len(unrecorded.content)
        return
    if found_by == "the next day":
        monkeypatch.setattr(time, "time", returning(time.time() + schedule.FULL_ROUND_AGE))
        home.download()
        home.run()
    else:
        home.start()
    assert home.archives.find(unrecorded.sha256)
    assert home.knows_its_size()


def test_a_killed_round_is_followed_by_a_full_one(home: Maintained) -> None:
    home.start()
    new = home.download()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(disk.Archives, "add", raising(SystemExit(9)))
        with pytest.raises(SystemExit):
            home.run()
    home.run()
    assert home.rounds == ["full", "new", "full"]
    assert home.archives.find(new.sha256)
    assert home.knows_its_size()


def test_what_another_process_has_removed_is_measured(home: Maintained) -> None:
    cold = home.download()
    home.start(deduplicate="on")
    home.age()
    disk.trim(home.archives, 0)
    home.start(deduplicate="on")
    home.archives.remove(cold.sha256)
    home.catalog.drop_archive(cold.sha256).result()
    home.download()
    home.run()
    assert home.knows_its_size()
