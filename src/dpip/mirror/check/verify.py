"""Verify the stored archives against the catalog.

Three depths: *quick* checks names and sizes; *sampled* also hashes a random sample; *full* hashes
all archives, and rebuilds those that are stored as recipes. A full run saves its progress, and
continues there after an interruption.
"""

from __future__ import annotations

import enum
import hashlib
import json
import random
from dataclasses import asdict, dataclass, field
from typing import TYPE_CHECKING

from dpip.ipfs.archive.rebuild import rebuild
from dpip.ipfs.errors import IpfsError
from dpip.mirror.sync.due import SyncItem
from dpip.mirror.sync.queue import SyncQueue

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from dpip.ipfs.cid import CID
    from dpip.ipfs.disk.archives import Archives as Contents
    from dpip.mirror.catalog.catalog import ArchiveRecord, Catalog

MARK = "verify"
SAVE_EVERY = 50
"""Archives between two writes of the progress of a full run."""


class Depth(enum.StrEnum):
    """How much is read."""

    QUICK = "quick"
    SAMPLED = "sampled"
    FULL = "full"


@dataclass(frozen=True, slots=True)
class DamagedArchive:
    """An archive that differs from the catalog. `found` is its actual SHA-256, if it has one."""

    kind: str
    filename: str
    sha256: str
    found: str | None = None
    detail: str = ""


@dataclass(slots=True)
class VerifyReport:
    """Progress and result of a run: `size` is the number of bytes read or rebuilt."""

    depth: Depth
    last: str = ""
    checked: int = 0
    rebuilt: int = 0
    size: int = 0
    seconds: float = 0.0
    resumed: bool = False
    wrong: list[DamagedArchive] = field(default_factory=list)

    @property
    def speed(self) -> float:
        """Megabytes per second."""
        return self.size / 1e6 / self.seconds if self.seconds else 0.0


class Verifier:
    """Verifies the archives of a home; `clock` is monotonic, in seconds.

    `contents` has the archives, complete or as recipes.
    """

    def __init__(self, catalog: Catalog, contents: Contents, clock: Callable[[], float]) -> None:
        self._catalog = catalog
        self._contents = contents
        self._clock = clock
        self._queue = SyncQueue(catalog)

    def run(
        self,
        depth: Depth,
        *,
        share: float = 0.01,
        seed: int = 0,
        restart: bool = False,
        progress: Callable[[VerifyReport], object] = lambda _: None,
    ) -> VerifyReport:
        """Verify the archives; `share` is the fraction that a sampled run hashes."""
        state = VerifyReport(depth)
        if depth is Depth.FULL and not restart:
            state = self._load_progress() or state
        chance, before, began = random.Random(seed), state.seconds, self._clock()
        for record in self._catalog.archives(after=state.last):
            is_hashed = depth is Depth.FULL or (depth is Depth.SAMPLED and chance.random() < share)
            state.wrong += self._check(record, state, deep=is_hashed)
            state.checked += 1
            state.last, state.seconds = record.sha256, before + self._clock() - began
            if depth is Depth.FULL and state.checked % SAVE_EVERY == 0:
                self._save_progress(state)
            progress(state)
        if depth is Depth.FULL:
            self._queue.set_mark(MARK, "").result()
        return state

    def discard(self, wrong: Iterable[DamagedArchive], now: float) -> int:
        """Delete damaged archives, and queue their projects for the next sync; return how many."""
        projects: set[str] = set()
        for one in wrong:
            self._contents.files.delete(one.sha256)
            self._contents.remove(one.sha256)
            self._catalog.drop_archive(one.sha256).result()
            projects |= {file.project for file in self._catalog.files_with_key(one.sha256)}
        self._queue.add([SyncItem(name) for name in sorted(projects)], now).result()
        return len(projects)

    def _check(
        self, record: ArchiveRecord, state: VerifyReport, *, deep: bool
    ) -> Iterator[DamagedArchive]:
        whole = self._contents.files.find(record.sha256, record.filename)
        contents = self._contents.find(record.sha256)
        if whole is None and (contents is None or contents.recipe is None):
            yield DamagedArchive("missing", record.filename, record.sha256)
        if whole is not None and whole.size != record.size:
            detail = f"{whole.size} bytes instead of {record.size}"
            yield DamagedArchive("different", record.filename, record.sha256, detail=detail)
        elif whole is not None and deep:
            found = whole.hash_if_present()
            state.size += whole.size
            if found is None:
                yield DamagedArchive("missing", record.filename, record.sha256)
            elif found != record.sha256:
                yield DamagedArchive("different", record.filename, record.sha256, found)
        if deep and contents is not None and contents.recipe is not None:
            yield from self._rebuild(record, contents.recipe, state)

    def _rebuild(
        self, record: ArchiveRecord, recipe: CID, state: VerifyReport
    ) -> Iterator[DamagedArchive]:
        try:
            found = hash_rebuilt(self._contents, recipe)
        except IpfsError as error:
            yield DamagedArchive("unmakeable", record.filename, record.sha256, detail=str(error))
            return
        state.rebuilt += 1
        state.size += record.size
        if found != record.sha256:
            yield DamagedArchive("different", record.filename, record.sha256, found, "rebuilt")

    def _load_progress(self) -> VerifyReport | None:
        noted = self._queue.get_mark(MARK)
        if not noted:
            return None
        table = json.loads(noted)
        wrong = [DamagedArchive(**one) for one in table.pop("wrong")]
        return VerifyReport(**{**table, "depth": Depth.FULL, "resumed": True, "wrong": wrong})

    def _save_progress(self, state: VerifyReport) -> None:
        self._queue.set_mark(MARK, json.dumps(asdict(state))).result()


def hash_rebuilt(contents: Contents, recipe: CID) -> str:
    """Return the SHA-256 of a rebuilt archive, without storing it. Raises IpfsError."""
    digest = hashlib.sha256()
    rebuild(contents.store.get, recipe, digest.update)
    return digest.hexdigest()
