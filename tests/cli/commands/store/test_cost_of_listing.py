"""Work on a whole store lists its files as seldom as it can, and holds few of them at a time."""

from __future__ import annotations

import json
import signal
from pathlib import Path

import pytest
from tests.ipfs.conformance.archive_store import put
from tests.lib.stand_ins import recorded_calls, returning

from dpip.__main__ import main
from dpip.archives import LocalArchives
from dpip.cli.streams import SafeStream
from dpip.ipfs.disk import Archives, store_size
from dpip.node.maintenance import worker
from dpip.store.archives.content_store import opened


@pytest.fixture(params=[3, 6])
def count(request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> int:
    """Fill a home, and return the number of its files."""
    monkeypatch.setenv("DPIP_HOME", str(tmp_path))
    with opened(tmp_path) as archives:
        for name in (f"lamp-{number}.tar.gz" for number in range(request.param)):
            archives.add(put(archives.files, name.encode(), name).sha256, split=False)
    return int(request.param)


def size_of(home: Path) -> int:
    with opened(home) as archives:
        return store_size(archives)


@pytest.mark.parametrize("options", [[], ["--json"]])
def test_pins_are_printed_while_they_are_read(
    count: int, options: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("dpip.cli.commands.store.pin.MAX_TABLE", 1)
    monkeypatch.setattr("dpip.ipfs.disk.pins.AT_ONCE", 2)
    with recorded_calls(Archives, "published_as") as read:
        written: list[tuple[int, str]] = []
        monkeypatch.setattr(SafeStream, "write", lambda _, text: written.append((len(read), text)))
        assert main(["store", "pins", *options]) == 0
    assert [done for done, text in written if "lamp" in text] == [2, *range(2, count + 1)]
    if options:
        assert len({pin["cid"] for pin in json.loads("".join(x for _, x in written))}) == count


def test_pins_come_in_the_order_of_their_names(count: int, tmp_path: Path) -> None:
    with opened(tmp_path) as archives:
        for name in ("mine", "", "archives"):
            for archive in archives.listing():
                archives.pins.add(archive.root, name)
        pins = [(pin.name, pin.cid.raw) for pin in archives.pins]
    assert pins == sorted(set(pins))
    assert len(pins) == 4 * count


def test_gc_measures_again_only_after_it_has_deleted(
    count: int, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    size = size_of(tmp_path)
    with recorded_calls(LocalArchives, "find") as found:
        assert main(["store", "gc", "--json"]) == 0
    assert len(found) == count
    assert json.loads(capsys.readouterr().out)["size"] == size
    assert main(["store", "gc", "--json", "--cache", "--grace", "0"]) == 0
    result = json.loads(capsys.readouterr().out)
    assert (result["size"], result["freed"]) == (size_of(tmp_path), size - size_of(tmp_path))


def test_maintenance_measures_again_only_after_a_change(
    count: int, tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(worker, "lower_priority", returning(None))
    monkeypatch.setattr(signal, "signal", returning(None))
    with recorded_calls(LocalArchives, "find") as found:
        assert worker.main(tmp_path, 0, 0) == 0
    assert len(found) == 2 * count, "once for the size, and once for new files"
    assert json.loads(capsys.readouterr().out)["size"] == size_of(tmp_path)
    with opened(tmp_path) as archives:
        put(archives.files, b"new", "lamp-9.tar.gz")
    assert worker.main(tmp_path, 0, 0) == 0
    assert json.loads(capsys.readouterr().out)["size"] == size_of(tmp_path)
