"""dpip's own way beside the oldest and the newest pip."""

from __future__ import annotations

import dataclasses
import io
import os
import zipfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.features.install.oracle import TARGETS, try_seeds
from tests.features.install.projects import (
    FILES,
    project_files,
    source_archive,
    with_modes,
)
from tests.features.install.sides import PIPS, Sides
from tests.lib.fixture_index import FixtureIndex
from tests.lib.wheels import wheel, zip_bytes

pytestmark = pytest.mark.process


@pytest.fixture
def index() -> Iterator[FixtureIndex]:
    with FixtureIndex() as fixture:
        fixture.add("lamp", with_modes(wheel("lamp", "1.0", requires=["Bulb"], files=FILES)))
        fixture.add("bulb", wheel("bulb", "1.0"), wheel("bulb", "2.0"))
        yield fixture


@pytest.fixture(params=PIPS)
def sides(request: pytest.FixtureRequest, tmp_path: Path, index: FixtureIndex) -> Iterator[Sides]:
    made = Sides(tmp_path, request.param)
    made.environ["PIP_INDEX_URL"] = index.url
    with made:
        yield made


@pytest.mark.full
@pytest.mark.timeout(600)
@pytest.mark.parametrize("pip", PIPS)
@pytest.mark.parametrize("target", TARGETS)
def test_random_indexes(tmp_path: Path, pip: str, target: str) -> None:
    seeds = range(20 if target == "venv" else 6)
    reasons, differences = try_seeds(tmp_path, pip, target, seeds)
    assert not differences, "\n\n".join(differences)
    assert reasons[""] >= len(seeds) / 2, "too few were done by dpip to show anything"


@pytest.mark.full_except("pip")
def test_files_modes_scripts_and_bytecode(sides: Sides) -> None:
    done = sides.compare("install", "Lamp")
    assert "Successfully installed Bulb-2.0 Lamp-1.0\n" in done.output
    # These take the bytecode from the store.
    assert not sides.compare("install", "lamp").fallback_to_pip
    assert not sides.compare("install", "lamp", SOURCE_DATE_EPOCH="1700000000").fallback_to_pip
    assert not sides.compare("install", "lamp", PIP_NO_COMPILE="off").fallback_to_pip


@pytest.mark.full_except("pip")
@pytest.mark.parametrize("pip", PIPS)
def test_an_unusual_path_and_umask(tmp_path: Path, index: FixtureIndex, pip: str) -> None:
    before = os.umask(0o077)
    try:
        with Sides(tmp_path, pip, "a café") as sides:
            assert not sides.compare("install", "lamp", "-i", index.url).fallback_to_pip
    finally:
        os.umask(before)


@pytest.mark.full_except("pip")
def test_pip_uninstalls_all_that_dpip_has_installed(sides: Sides) -> None:
    assert not sides.by_dpip("install", "lamp").fallback_to_pip
    assert sides.by_pip("check").code == 0
    assert sides.by_pip("freeze").output == "bulb==2.0\nlamp==1.0\n"
    assert sides.by_pip("uninstall", "-y", "lamp", "bulb").code == 0
    assert not [path for path in sides.prefix.glob("lib/*/site-packages/**/*") if path.is_file()]


@pytest.mark.full
def test_a_record_may_be_empty_but_not_missing(sides: Sides, index: FixtureIndex) -> None:
    lamp = index.projects["lamp"][0]
    record = "lamp-1.0.dist-info/RECORD"
    with zipfile.ZipFile(io.BytesIO(lamp.content)) as archive:
        members = {name: archive.read(name) for name in archive.namelist() if name != record}
    index.projects["lamp"][0] = dataclasses.replace(lamp, content=zip_bytes(members))
    assert "it has no RECORD" in sides.compare("install", "lamp").fallback_to_pip
    members[record] = b""
    index.projects["lamp"][0] = dataclasses.replace(lamp, content=zip_bytes(members))
    sides.step("install", "lamp")


@pytest.mark.full
@pytest.mark.parametrize(
    "wanted", ["desk wire==2.0b1", "wire==2.0b1 desk", "desk shelf", "chair desk wire==2.0b1"]
)
def test_a_pinned_pre_release_with_extras(sides: Sides, index: FixtureIndex, wanted: str) -> None:
    for version in ("1.0", "2.0b1", "2.0b2"):
        index.add("wire", wheel("wire", version, extras=["red"], requires=['bulb; extra == "red"']))
    index.add("desk", wheel("desk", "1.0", requires=["wire[red]==2.0b1"]))
    index.add("shelf", wheel("shelf", "1.0", requires=["wire==2.0b1"]))
    index.add("chair", wheel("chair", "1.0", requires=["wire>=1"]))
    sides.step("install", *wanted.split())


@pytest.mark.parametrize("wanted", ["wire>1.0.dev0", "desk"])
def test_a_post_release_above_an_exclusive_bound(
    sides: Sides, index: FixtureIndex, wanted: str
) -> None:
    index.add("wire", wheel("wire", "1.0"), wheel("wire", "1.0.post1"))
    index.add("desk", wheel("desk", "1.0", requires=["wire>1.0rc1"]))
    assert "versions of pip disagree" in sides.compare("install", wanted).fallback_to_pip


def test_hashes(sides: Sides, index: FixtureIndex) -> None:
    lamp, (old, new) = index.projects["lamp"][0], index.projects["bulb"]
    path, first = sides.folder / "r.txt", f"lamp==1.0 \\\n    --hash=sha256:{lamp.sha256}\n"
    path.write_text(f"{first}bulb==1.0 --hash=sha256:{old.sha256}")
    assert not sides.compare("install", "-r", "r.txt").fallback_to_pip
    path.write_text(first)
    assert "bulb is not pinned" in sides.compare("install", "-r", "r.txt").fallback_to_pip
    path.write_text(f"{first}bulb==1.0 --hash=sha256:{new.sha256}")
    index.switches.hashes = False
    assert "none of the required" in sides.compare("install", "-r", "r.txt").fallback_to_pip


def test_a_lock_file_needs_no_page(tmp_path: Path, index: FixtureIndex) -> None:
    lines = ['lock-version = "1.0"', 'created-by = "hand"']
    for name in ("bulb", "lamp"):
        file = index.projects[name][0]
        url, hashes = f"{index.origin}/packages/{file.filename}", f'sha256 = "{file.sha256}"'
        lines += ["[[packages]]", f'name = "{name}"', 'version = "1.0"']
        lines += [f'wheels = [{{url = "{url}", hashes = {{{hashes}}}}}]']
    (tmp_path / "pylock.toml").write_text("\n".join(lines))
    with Sides(tmp_path, "pip") as sides:
        assert not sides.compare("install", "-r", "pylock.toml", "-i", index.url).fallback_to_pip
    assert index.count("/simple/") == 0


@pytest.mark.full_except("pip")
def test_a_wheel_without_a_metadata_file_is_requested_only_once(
    sides: Sides, index: FixtureIndex
) -> None:
    index.switches.metadata = False
    large = wheel("desk", "1.0", files={"desk/wood.bin": os.urandom(2**18)})
    index.add("desk", large)
    assert not sides.by_dpip("install", "desk").fallback_to_pip
    assert index.count(f"/packages/{large.filename}") == 1


def test_download_for_another_platform(sides: Sides, index: FixtureIndex) -> None:
    plain = wheel("bulb", "2.0")
    for tags in ("cp312-cp312-win_amd64", "cp310-abi3-win_amd64", "cp312-cp312-win32"):
        index.add("bulb", dataclasses.replace(plain, filename=f"bulb-2.0-{tags}.whl"))
    argv = ["download", "lamp", "-d", "saved", "--platform=win_amd64", "--python-version", "3.12"]
    assert "--only-binary" in sides.compare(*argv).fallback_to_pip
    done = sides.compare(*argv, "--only-binary", ":all:")
    assert "Saved ./saved/bulb-2.0-cp312-cp312-win_amd64.whl" in done.output


def test_settings_in_files_and_a_folder_of_links(sides: Sides) -> None:
    early = wheel("bulb", "3.0a1")
    (sides.folder / "links").mkdir()
    (sides.folder / "links" / early.filename).write_bytes(early.content)
    path = sides.folder / "pip.conf"
    path.write_text("[global]\npre = no\nfind-links = links\n[install]\npre = yes")
    assert "bulb-3.0a1" in sides.compare("install", "bulb", PIP_CONFIG_FILE=str(path)).output
    path.write_text("[global]\nnew-in-pip = yes")
    assert (
        "new-in-pip" in sides.compare("install", "bulb", PIP_CONFIG_FILE=str(path)).fallback_to_pip
    )


@pytest.mark.full_except("pip---index-url={}")
@pytest.mark.parametrize("option", ["--index-url={}", "--find-links={}bulb/"])
def test_a_page_of_a_type_that_pip_does_not_read_is_left_to_it(
    sides: Sides, index: FixtureIndex, monkeypatch: pytest.MonkeyPatch, option: str
) -> None:
    index.switches.json = False
    _, body = index.page("bulb")
    monkeypatch.setattr(index, "page", lambda _name: ("application/xhtml+xml", body))
    argv = ["install", "bulb", option.format(index.url), *["--no-index"] * ("links" in option)]
    assert "Content-Type" in sides.compare(*argv).fallback_to_pip
    assert sides.by_pip(*argv).code == 1


@pytest.mark.full_except("pip")
def test_pip_builds_a_project_and_a_source_archive(sides: Sides, index: FixtureIndex) -> None:
    index.add("wire", source_archive("wire-1.0", wheel("wire", "1.0", requires=["bulb<2"])))
    room = wheel("room", "1.0", requires=['wire ; extra == "lit"'], extras=["lit"])
    (sides.folder / "room").mkdir()
    for name, data in project_files(room).items():
        (sides.folder / "room" / name).write_bytes(data)
    done = sides.compare("install", "-e", "./room[lit]", "--no-build-isolation")
    assert "Successfully installed bulb-1.0 room-1.0 wire-1.0" in done.output
    assert not sides.compare(
        "download", "wire", "-d", "saved", "--no-build-isolation"
    ).fallback_to_pip


@pytest.mark.full_except("pip")
def test_a_version_that_pip_drops_can_leave_a_trace(sides: Sides, index: FixtureIndex) -> None:
    """Depending on its order, pip keeps bulb 1.0, which only the dropped desk 2.0 has asked for."""
    index.add(
        "desk", wheel("desk", "1.0", requires=["bulb"]), wheel("desk", "2.0", requires=["bulb<2"])
    )
    index.add("room", wheel("room", "1.0", requires=["desk<2"]))
    assert "order of pip's work" in sides.compare("install", "desk", "room").fallback_to_pip
    assert not sides.compare("install", "room").fallback_to_pip


@pytest.mark.parametrize(("pip", "is_certain"), [("pip", True), ("old-pip", False)])
def test_only_newer_pips_apply_a_cap_with_extras_from_the_start(
    tmp_path: Path, index: FixtureIndex, pip: str, *, is_certain: bool
) -> None:
    """An old pip may pin desk 2.0 for `room` at first, and keep the bulb that it has asked for."""
    old = wheel("desk", "1.0", requires=["bulb"], extras=["oak"])
    index.add("desk", old, wheel("desk", "2.0", requires=["bulb<2"], extras=["oak"]))
    index.add("room", wheel("room", "1.0", requires=["desk"]))
    with Sides(tmp_path, pip) as sides:
        done = sides.compare("install", "room", "desk[oak]<2", "-i", index.url)
    assert (not done.fallback_to_pip) == is_certain


def test_a_release_that_requires_what_is_not_there_is_passed_over(
    sides: Sides, index: FixtureIndex
) -> None:
    index.add("desk", wheel("desk", "1.0"), wheel("desk", "2.0", requires=["lamp", "bulb==3.0"]))
    assert "Successfully installed desk-1.0\n" in sides.compare("install", "desk").output


def test_a_conflict_with_an_installed_package_is_reported(sides: Sides) -> None:
    desk = wheel("desk", "1.0", requires=["bulb<2", "wood"])
    sides.installed = [sides.folder / desk.filename]
    sides.installed[0].write_bytes(desk.content)
    assert (
        "desk 1.0 requires bulb<2, but you have bulb 2.0" in sides.compare("install", "bulb").output
    )


def test_an_included_file_behind_a_link(sides: Sides) -> None:
    (sides.folder / "shared/reqs").mkdir(parents=True)
    (sides.folder / "reqs").symlink_to("shared/reqs")
    (sides.folder / "reqs/dev.txt").write_text("-c ../pins.txt\nbulb")
    (sides.folder / "pins.txt").write_text("bulb==1.0")
    (sides.folder / "shared/pins.txt").write_text("bulb==2.0")
    sides.compare("install", "-r", "reqs/dev.txt")
