"""An update needs only the file of its base, and can be reviewed without that base."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from tests.features.snapshots.creating import create
from tests.features.snapshots.exporting import export
from tests.lib.fixture_index import FixtureIndex
from tests.lib.machine import Machine
from tests.lib.nodes import Done, dpip, node
from tests.lib.stand_ins import recorded_calls
from tests.lib.wheels import wheel

from dpip.archives.store import LocalArchives
from dpip.features.snapshots import importing
from dpip.features.snapshots.importing import MissingBlocks, roots_of
from dpip.ipfs import car
from dpip.ipfs.unixfs import nodes
from dpip.store.databases import Databases

pytestmark = pytest.mark.process
LAMP, NEW_LAMP = wheel("lamp", "1.0"), wheel("lamp", "2.0")
DESK, OIL = wheel("desk", "1.0", size=200_000), wheel("oil", "1.0")
SECRET, NEW_SECRET = wheel("secret", "1.0"), wheel("secret", "2.0")
RELEASED = Path(__file__).with_name("release-9cbc2c16")
"""That commit's `export` has written these. `shop.car` has desk, lamp 1.0 and secret 1.0, and
`update.car` has desk, lamp 2.0 and secret 2.0."""


def snapshot(home: Path, *argv: str | Path, code: int = 0) -> Done:
    done = dpip("snapshot", *map(str, argv), DPIP_HOME=str(home), DPIP_OFFLINE="1")
    assert done.returncode == code, done.stderr
    return done


def test_show_names_the_base_and_the_changes_on_any_machine(tmp_path: Path) -> None:
    first, second = tmp_path / "a.car", tmp_path / "b.car"
    base = export(first, [DESK, LAMP, OIL], [SECRET])
    made = export(second, [DESK, NEW_LAMP], [NEW_SECRET], since=first)
    assert made.roots == export(tmp_path / "whole.car", [DESK, NEW_LAMP], [NEW_SECRET]).roots
    snapshot(tmp_path / "site", "use", first, "--include-private")

    whole = json.loads(snapshot(tmp_path / "new", "show", tmp_path / "whole.car", "--json").stdout)
    for home in ("maker", "site", "new"):
        shown = snapshot(tmp_path / home, "show", second)
        assert [line.split()[:2] for line in shown.stdout.splitlines()] == [
            *(["added", archive.filename] for archive in (NEW_LAMP, NEW_SECRET)),
            *(["removed", archive.filename] for archive in (LAMP, OIL, SECRET)),
        ]
        assert f"its base is the snapshot {base.root}\n" in shown.stderr
        assert ("its base is not stored here" in shown.stderr) == (home == "new")
        answer = json.loads(snapshot(tmp_path / home, "show", second, "--json").stdout)
        assert answer["base"] == {"root": str(base.root), "private_root": str(base.private_root)}
        assert answer["added"][0]["sha256"] == NEW_LAMP.sha256
        assert {key: answer[key] for key in whole} == whole


def test_each_update_is_written_on_a_new_machine(index: FixtureIndex, tmp_path: Path) -> None:
    index.add("desk", DESK)
    index.add("lamp", LAMP, NEW_LAMP)
    index.add("oil", OIL)
    wanted, site, earlier = tmp_path / "requirements.txt", tmp_path / "site", None
    for number, others in enumerate(("lamp==1.0", "lamp==2.0", "lamp==2.0\noil")):
        wanted.write_text(f"desk\n{others}\n")
        home, file = tmp_path / f"maker{number}", tmp_path / f"{number}.car"
        with node(home, "--index-url", index.url):
            made = create(home, wanted, "-o", file, *(["--since", earlier] if earlier else []))
        assert snapshot(site, "use", file).stdout == f"{made['root']}\n"
        if earlier:
            assert made["written"] < len(DESK.content) / 10
            snapshot(site, "remove", earlier)
            collected = dpip("store", "gc", "--cache", "--grace", "0s", DPIP_HOME=str(site))
            assert collected.returncode == 0, collected.stderr
            assert "not stored here" not in snapshot(site, "show", file).stderr
            earlier.unlink()
        earlier = file


def test_a_public_update_has_no_private_name_of_its_base(tmp_path: Path) -> None:
    export(tmp_path / "a.car", [LAMP], [SECRET])
    export(tmp_path / "b.car", [NEW_LAMP], since=tmp_path / "a.car")
    assert b"secret" not in (tmp_path / "b.car").read_bytes()


def test_a_damaged_update_is_noticed_without_its_base(tmp_path: Path) -> None:
    export(tmp_path / "a.car", [DESK, LAMP])
    export(path := tmp_path / "b.car", [DESK, NEW_LAMP], since=tmp_path / "a.car")
    content = path.read_bytes()
    with path.open("rb") as file:
        sections = [car.section(block) for block in car.read(file)]
    for section in sections:
        end = content.index(section) + len(section)
        path.write_bytes(content[: end - 1] + bytes([content[end - 1] ^ 1]) + content[end:])
        assert "damaged" in snapshot(tmp_path / "new", "show", path, code=1).stderr
    path.write_bytes(content.removesuffix(sections[-1]))
    assert "incomplete" in snapshot(tmp_path / "new", "show", path, code=1).stderr


def test_the_files_of_an_earlier_dpip_install_and_are_a_base(
    machine: Machine, tmp_path: Path
) -> None:
    machine.environ["DPIP_OFFLINE"] = "1"
    first, second = RELEASED / "shop.car", RELEASED / "update.car"
    for file in (first, second):
        machine.dpip("snapshot", "use", "--include-private", file)
    assert "does not name its base" in machine.dpip("snapshot", "show", second).stderr
    machine.dpip("snapshot", "remove", first)
    machine.dpip("store", "gc", "--cache", "--grace", "0s")
    installed = machine.dpip("install", "desk", "lamp", "secret").stdout
    assert "Successfully installed desk-1.0 lamp-2.0 secret-2.0" in installed

    export(tmp_path / "c.car", [OIL], since=first)
    assert machine.json("snapshot", "show", tmp_path / "c.car")["base"]["root"] == str(
        roots_of(first)[0]
    )


def test_an_update_of_an_earlier_dpip_is_said_to_lack_its_base(tmp_path: Path) -> None:
    old = RELEASED / "update.car"
    assert "does not name its base" in snapshot(tmp_path / "new", "show", old, code=1).stderr
    with pytest.raises(MissingBlocks) as refused:
        export(tmp_path / "c.car", [OIL], since=old)
    assert "an update that an earlier dpip has written" in refused.value.hint


def test_no_update_is_written_if_nothing_has_changed(index: FixtureIndex, tmp_path: Path) -> None:
    index.add("lamp", LAMP)
    (wanted := tmp_path / "requirements.txt").write_text("lamp\n")
    home, first, second = tmp_path / "maker", tmp_path / "a.car", tmp_path / "b.car"
    with node(home, "--index-url", index.url):
        create(home, wanted, "-o", first)
        arguments = map(str, (wanted, "-o", second, "--since", first))
        again = dpip("snapshot", "create", *arguments, DPIP_HOME=str(home))
    assert (again.returncode, second.exists()) == (1, False)
    assert "nothing has changed" in again.stderr
    snapshot(tmp_path / "site", "use", first)
    assert "in use already" in snapshot(tmp_path / "site", "use", first).stderr


def test_an_update_that_goes_back_outlives_the_files_before_it(tmp_path: Path) -> None:
    base, forth, back = (tmp_path / f"{name}.car" for name in ("base", "forth", "back"))
    export(base, [DESK, LAMP])
    export(forth, [DESK, NEW_LAMP], since=base)
    export(back, [DESK, LAMP], since=forth)
    site = tmp_path / "site"
    for file in (base, forth, back):
        snapshot(site, "use", file)
    for file in (base, forth):
        snapshot(site, "remove", file)
    assert dpip("store", "gc", "--cache", "--grace", "0s", DPIP_HOME=str(site)).returncode == 0
    assert "not stored here" not in snapshot(site, "show", back).stderr
    snapshot(site, "remove", back)
    assert json.loads(snapshot(site, "list", "--json").stdout) == []


@pytest.mark.parametrize("count", [3, 30])
def test_an_update_costs_only_the_projects_that_it_changes(tmp_path: Path, count: int) -> None:
    others = [wheel(f"desk{number}", "1.0") for number in range(count)]
    base = export(tmp_path / "a.car", [*others, LAMP])
    export(tmp_path / "b.car", [*others, NEW_LAMP], since=tmp_path / "a.car")
    snapshot(tmp_path / "site", "use", tmp_path / "a.car")
    with (
        recorded_calls(importing, "read_metadata") as verified,
        recorded_calls(LocalArchives, "put") as stored,
        recorded_calls(nodes, "read") as decoded,
    ):
        used = snapshot(tmp_path / "site", "use", tmp_path / "b.car", "--json")
    assert [call[1] for call in verified] == [call[3] for call in stored] == [NEW_LAMP.filename]
    assert sum(call[0] == base.root for call in decoded) <= 5
    assert json.loads(used.stdout)["imported"] == sorted(
        archive.filename for archive in (*others, NEW_LAMP)
    )


def test_an_update_records_the_files_of_its_base_in_a_new_catalog(tmp_path: Path) -> None:
    export(tmp_path / "a.car", [DESK, LAMP])
    export(tmp_path / "b.car", [DESK, NEW_LAMP], since=tmp_path / "a.car")
    snapshot(tmp_path / "site", "use", tmp_path / "a.car")
    for path in (tmp_path / "site").glob("cache.db*"):
        path.unlink()
    snapshot(tmp_path / "site", "use", tmp_path / "b.car")
    with Databases(tmp_path / "site") as databases:
        assert databases.catalog.is_stored(DESK.sha256)


@pytest.mark.parametrize("is_gone", [True, False])
def test_an_update_is_refused_if_an_archive_of_its_base_is_gone_or_damaged(
    tmp_path: Path, *, is_gone: bool
) -> None:
    export(tmp_path / "a.car", [DESK, LAMP])
    export(tmp_path / "b.car", [DESK, NEW_LAMP], since=tmp_path / "a.car")
    snapshot(tmp_path / "site", "use", tmp_path / "a.car")
    (stored := next((tmp_path / "site").rglob(DESK.filename))).unlink()
    if not is_gone:
        stored.write_bytes(bytes(len(DESK.content)))
    assert DESK.filename in snapshot(tmp_path / "site", "use", tmp_path / "b.car", code=1).stderr
