"""Later installs take a prepared wheel from the cache, and each wheel is begun when it arrives."""

from __future__ import annotations

import contextlib
import json
import os
import shutil
import subprocess
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest
from tests.features.install.installs import Installs
from tests.features.install.oracle import TARGETS
from tests.features.install.projects import FILES, with_modes
from tests.features.install.sides import Sides, Twins, mounted
from tests.lib import programs
from tests.lib.fixture_index import FixtureIndex, IndexHandler
from tests.lib.nodes import dpip, node
from tests.lib.stand_ins import raising, recorded_calls
from tests.lib.waiting import PATIENCE, until
from tests.lib.wheels import noise, wheel

from dpip import settings
from dpip.base.errors import UsageError
from dpip.client.environments.target_environment import STAGING_FOLDER
from dpip.features.install.bytecode.bytecode import Compiler
from dpip.features.install.bytecode.workers import Workers
from dpip.features.install.choosing.wheels import UnsafeWheel
from dpip.features.install.preparing import reuse
from dpip.installer.wheel_install import ZippedWheel
from dpip.resolver.errors import CannotWrite
from dpip.store.archives.install_cache import InstallCache
from dpip.store.archives.prepared_wheel import EntryWriter, PreparedWheel

pytestmark = pytest.mark.process

LAMP = with_modes(wheel("lamp", "1.0", requires=["bulb"], files={**FILES, "lamp/empty/": b""}))
BULB = wheel("bulb", "1.0", files={"bulb/wire.py": b"WATTS = 40\n"})


@pytest.fixture
def index() -> Iterator[FixtureIndex]:
    with FixtureIndex() as fixture:
        fixture.switches.etag_is_hash = True
        fixture.add("lamp", LAMP)
        fixture.add("bulb", BULB)
        yield fixture


def environment(folder: Path, index: FixtureIndex, link_mode: str, name: str = "venv") -> Sides:
    """Return an environment. Those in one folder have one home."""
    sides = Sides(folder, "pip", name)
    sides.use_cache()
    sides.environ |= {"PIP_INDEX_URL": index.url, "DPIP_LINK_MODE": link_mode}
    return sides


def install(sides: Sides, *argv: str, **variables: str) -> int:
    """Install into the emptied environment; return how many wheels came prepared."""
    sides.reset()
    before = sides.reused
    assert not sides.by_dpip("install", *argv, **variables).fallback_to_pip
    return sides.reused - before


def entries(sides: Sides) -> list[Path]:
    """Return the folders of the prepared wheels of bulb."""
    return list(sides.cache.prepared_folder.glob(f"{BULB.sha256}-*"))


def kept(sides: Sides, name: str = "bulb/wire.py") -> list[Path]:
    """Return the places of one file of bulb in the cache, for clones and hard links."""
    return [
        folder
        / str([file.name for file in PreparedWheel(str(folder)).manifest.plan.files].index(name))
        for folder in entries(sides)
    ]


def watts(sides: Sides) -> int:
    """Return the constant of bulb, as its bytecode has it."""
    argv = [str(sides.python), "-Ic", "import bulb.wire; print(bulb.wire.WATTS)"]
    return int(subprocess.check_output(argv))


def compiles_again(sides: Sides, module: str) -> bool:
    """Return whether Python finds no valid bytecode for a module."""
    argv = [str(sides.python), "-BIvc", f"import {module}"]
    log = subprocess.run(argv, capture_output=True, text=True, check=True).stderr
    return f"matches {sides.site}/{module.replace('.', '/')}.py" not in log


@pytest.mark.parametrize("link_mode", ["copy", "hardlink"])
def test_the_first_install_unzips_once_and_the_second_needs_no_archive_and_no_worker(
    tmp_path: Path, index: FixtureIndex, link_mode: str
) -> None:
    """lamp has a script in Python, whose first line differs between the environments."""
    first, second = (environment(tmp_path, index, link_mode, name) for name in ("a", "b"))
    with recorded_calls(ZippedWheel, "pieces") as reads:
        assert (install(first, "lamp"), len(entries(first))) == (0, 1)
        names = [call[1] for call in reads]
        assert names.count("bulb/wire.py") == 1
        assert (install(second, "lamp"), len(reads)) == (2, len(names))
    assert (first.compilations, second.compilations) == (2, 0)
    assert list(second.prefix.glob("bin/__pycache__/shipped.*.pyc"))
    assert len(list(first.cache.prepared_folder.iterdir())) == 2
    assert first.cache.prepared_folder.stat().st_mode & 0o077 == 0


@pytest.mark.full_except("venv")
@pytest.mark.parametrize("target", TARGETS)
def test_the_cache_gives_pips_result_with_another_umask_and_python_in_each_link_mode(
    tmp_path: Path, index: FixtureIndex, target: str
) -> None:
    with Twins(tmp_path, "pip", is_virtual=target not in {"python", "user"}) as twins:
        assert not twins.compare("install", "-i", index.url, *TARGETS[target], "lamp")
    assert (twins.second.reused, twins.second.compilations) == (6, 0)


@pytest.mark.full_except("hardlink")
@pytest.mark.parametrize("link_mode", ["copy", "hardlink"])
def test_what_was_kept_for_one_command_does_not_change_the_result_of_another(
    tmp_path: Path, index: FixtureIndex, link_mode: str
) -> None:
    with environment(tmp_path, index, link_mode) as sides:
        install(sides, "--no-compile", "lamp")
        for argv, variables in [
            (["lamp"], {}),
            (["lamp"], {"SOURCE_DATE_EPOCH": "1700000000"}),
            (["lamp", "--target", "saved"], {}),
            (["Lamp", "bulb", "--no-compile"], {}),  # Headers are named after the requirement.
        ]:
            assert not sides.compare("install", *argv, **variables).fallback_to_pip


@pytest.mark.full
@pytest.mark.parametrize(
    ("pip", "name", "variables"),
    [
        ("old-pip", "old", {}),
        ("pip", "coding=unknown", {}),
        ("pip", "café", {}),
        ("pip", "epoch", {"SOURCE_DATE_EPOCH": "1700000000"}),
    ],
)
def test_scripts_and_their_bytecode_follow_the_pip_and_the_python_of_each_install(
    tmp_path: Path, index: FixtureIndex, pip: str, name: str, variables: dict[str, str]
) -> None:
    install(first := environment(tmp_path, index, "copy"), "lamp")
    other = Sides(tmp_path, pip, name)
    other.environ = first.environ
    with other:
        assert not other.compare("install", "lamp", **variables).fallback_to_pip
    assert other.reused == 2
    with first:
        assert not first.compare("install", "lamp").fallback_to_pip


@pytest.mark.parametrize(
    ("argv", "variables"),
    [
        (["--no-cache-dir"], {}),
        ([], {"PIP_NO_CACHE_DIR": "off"}),
        ([], {"DPIP_STORE_SIZE": "1MB"}),
    ],
)
def test_nothing_is_kept_without_a_cache_or_beyond_the_limit(
    tmp_path: Path, index: FixtureIndex, argv: list[str], variables: dict[str, str]
) -> None:
    index.add("desk", wheel("desk", "1.0", files={"desk/wood.bin": bytes(2 * 10**6)}))
    sides = environment(tmp_path, index, "hardlink")
    install(sides, "--no-compile", "desk", *argv, **variables)
    assert not list(sides.cache.prepared_folder.glob("*"))


@pytest.mark.promise(name="other-users")
@pytest.mark.full
def test_the_cache_of_another_user_is_not_used(tmp_path: Path, index: FixtureIndex) -> None:
    if os.geteuid() != 0:
        pytest.skip("only root can give a folder away")
    sides = environment(tmp_path, index, "hardlink")
    assert (install(sides, "bulb"), install(sides, "bulb")) == (0, 1)
    os.chown(sides.cache.prepared_folder, 12345, -1)
    assert install(sides, "bulb") == 0


def test_hard_links_share_files_and_bytecode_and_outlive_the_cache(
    tmp_path: Path, index: FixtureIndex
) -> None:
    first, second = (environment(tmp_path, index, "hardlink", name) for name in ("a", "b"))
    with first:
        assert not first.compare("install", "lamp").fallback_to_pip
    listed = (first.site / "bulb-1.0.dist-info/RECORD").read_text()
    assert (install(first, "lamp"), install(second, "lamp")) == (2, 2)
    (compiled,) = (path.relative_to(first.site) for path in first.site.glob("bulb/*/wire.*.pyc"))
    for name in ("bulb/wire.py", "lamp/run.sh", compiled):
        assert (first.site / name).samefile(second.site / name)
    assert str(compiled) in listed
    assert str(compiled) in (second.site / "bulb-1.0.dist-info/RECORD").read_text()
    assert str(second.python) in (second.prefix / "bin/shipped.py").read_text()
    first.cache.clear()
    assert not compiles_again(second, "bulb.wire")


@pytest.mark.full_except("umask")
@pytest.mark.parametrize("cause", ["umask", "chmod"])
def test_an_entry_with_other_permissions_is_replaced_and_linked(
    tmp_path: Path, index: FixtureIndex, cause: str
) -> None:
    before = os.umask(0o077 if cause == "umask" else 0o022)
    try:
        install(first := environment(tmp_path, index, "hardlink", "a"), "lamp")
        if cause == "chmod":
            (first.site / "bulb/wire.py").chmod(0o600)
        os.umask(0o022)
        with environment(tmp_path, index, "hardlink", "b") as second:
            assert not second.compare("install", "lamp").fallback_to_pip
        install(second, "lamp")
    finally:
        os.umask(before)
    # The source and its bytecode.
    files = [path.stat() for path in second.site.glob("bulb/**/wire.*")]
    assert [(each.st_nlink, each.st_mode & 0o777) for each in files] == [(2, 0o644)] * 2
    assert (first.site / "bulb/wire.py").stat().st_mode & 0o777 == 0o600


@pytest.mark.full
def test_an_environment_of_another_group_gets_copies_and_leaves_the_entry(
    tmp_path: Path, index: FixtureIndex
) -> None:
    if os.geteuid() != 0:
        pytest.skip("only root can give a folder to any group")
    first, second = (environment(tmp_path, index, "hardlink", name) for name in ("a", "b"))
    install(first, "bulb")
    [linked] = kept(first)  # The copies will get an entry of their own.
    for folder, _, _ in os.walk(second.prefix):
        os.chown(folder, -1, 12345)
        Path(folder).chmod(0o2755)
    output = second.by_dpip("install", "bulb").output
    assert "dpip: link mode: copy, because files cannot be linked" in output
    assert (second.site / "bulb/wire.py").stat().st_gid == 12345
    assert linked.samefile(first.site / "bulb/wire.py")


def test_verbose_names_the_link_mode(tmp_path: Path, index: FixtureIndex) -> None:
    sides = environment(tmp_path, index, "hardlink")

    def output(*options: str) -> str:
        sides.reset()
        return sides.by_dpip("install", *options, "bulb").output

    # `by_dpip` adds a -v, which -q takes back.
    assert "link mode" not in output("-q")
    assert "dpip: link mode: hardlink\n" in output()
    assert "link mode: copy, because the cache is turned off" in output("--no-cache-dir")


def test_a_large_copy_names_the_link_mode_once(
    tmp_path: Path, index: FixtureIndex, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(reuse, "clone", raising(OSError("this file system has no clones")))
    sides = environment(tmp_path, index, "clone")

    def is_advised(*options: str, **variables: str) -> bool:
        sides.reset()
        output = sides.by_dpip("install", *options, "bulb", **variables).output
        return "`dpip config set link_mode hardlink`" in output

    monkeypatch.setattr(reuse, "LARGE_COPY", 10)
    assert not is_advised(), "nothing comes from the cache, as in each new container"
    assert not is_advised("-qq")
    assert not is_advised(DPIP_LINK_MODE="copy")
    with patch.object(os, "link", raising(OSError("another file system"))):
        assert not is_advised()
    with patch.object(reuse, "LARGE_COPY", 10**6):
        assert not is_advised()
    assert [is_advised(), is_advised()] == [True, False]


def test_dpip_does_not_write_through_a_link(tmp_path: Path, index: FixtureIndex) -> None:
    """This wheel has files that an install replaces. pip then installs over the links."""
    sides = environment(tmp_path, index, "hardlink")
    suffix = f"cpython-{sides.site.parent.name.removeprefix('python').replace('.', '')}.pyc"
    files = {f"desk/__pycache__/__init__.{suffix}": b"old", "desk-1.0.dist-info/INSTALLER": b"old"}
    index.add("desk", wheel("desk", "1.0", files=files))
    assert (install(sides, "desk", "bulb"), install(sides, "desk", "bulb")) == (0, 2)
    assert not sides.by_dpip("install", "--force-reinstall", "desk", "bulb").fallback_to_pip
    variables = {"VIRTUAL_ENV": str(sides.prefix), "DPIP_HOME": str(tmp_path / "home")}
    done = dpip("install", "--no-node", "-I", "-i", index.url, "bulb", **variables)
    assert done.returncode == 0, done.stderr
    checked = list(sides.cache.verify(lambda _: True, with_hashes=True, repair=False))
    assert [damage for _, damage in checked] == [""] * 2


def edit(path: Path) -> None:
    path.write_bytes(path.read_bytes().replace(b"40", b"60"))


def flip_a_bit(path: Path) -> None:
    """Damage a file without a change of its size or time."""
    before, data = path.stat(), bytearray(path.read_bytes())
    data[-10] ^= 1
    path.write_bytes(data)
    os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))


@pytest.mark.promise(name="verified-files")
@pytest.mark.parametrize("link_mode", ["hardlink", "copy"])
def test_an_edited_entry_is_not_installed_again(
    tmp_path: Path, index: FixtureIndex, link_mode: str
) -> None:
    sides = environment(tmp_path, index, link_mode)
    install(sides, "bulb")
    expected, (entry,) = sides.files(), entries(sides)
    damages: list[tuple[Callable[[Path], object], Path]] = [(flip_a_bit, entry / "manifest")]
    if link_mode == "copy":
        damages += [(flip_a_bit, entry / "data"), (Path.unlink, entry / "data")]
    else:
        damages += [(edit, kept(sides)[0]), (Path.unlink, kept(sides)[0])]
    for damage, path in damages:
        damage(path)
        install(sides, "bulb")
        assert sides.files() == expected
        PreparedWheel(str(entry)).verify(with_hashes=True)


def test_an_edit_that_keeps_size_and_time_is_never_compiled(
    tmp_path: Path, index: FixtureIndex, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Only clones can be compiled from single files in the cache. Copies stand in for them here."""

    def copy(source: str, destination: str) -> os.stat_result:
        shutil.copyfile(source, destination)
        return Path(source).stat()

    monkeypatch.setattr("dpip.store.archives.prepared_wheel.clone", copy)
    monkeypatch.setattr(reuse, "clone", copy)
    sides = environment(tmp_path, index, "clone")
    install(sides, "--no-compile", "bulb")
    before = (path := kept(sides)[0]).stat()
    edit(path)
    os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))
    install(sides, "bulb")
    assert watts(sides) == 40


@pytest.mark.full_except("extract-hardlink")
@pytest.mark.parametrize("link_mode", ["copy", "hardlink"])
@pytest.mark.parametrize(
    ("owner", "step"),
    [(EntryWriter, "write"), (Workers, "compile"), (PreparedWheel, "extract")],
    ids=["write", "compile", "extract"],
)
def test_a_gc_during_an_install_only_makes_it_unpack_again(
    tmp_path: Path, index: FixtureIndex, owner: type, step: str, link_mode: str
) -> None:
    sides, original = environment(tmp_path, index, link_mode), getattr(owner, step)

    def collect_first(*arguments: Any) -> Any:
        sides.cache.clear()
        return original(*arguments)

    if step == "extract":
        install(sides, "bulb")
    with patch.object(owner, step, collect_first):
        install(sides, "bulb")
    assert (sides.site / "bulb/wire.py").read_text() == "WATTS = 40\n"
    assert not compiles_again(sides, "bulb.wire")


@pytest.mark.full
def test_a_full_cache_on_another_disk_means_a_copy_and_no_warning(
    tmp_path: Path, index: FixtureIndex
) -> None:
    sides = environment(tmp_path, index, "hardlink")
    sides.cache.prepared_folder.mkdir(parents=True)
    # It has space for all, but inodes for the entry of bulb only.
    with mounted(sides.cache.prepared_folder, "-t", "tmpfs", "-o", "size=1g,nr_inodes=5", "tmpfs"):
        for name in ("bulb", "lamp"):
            install(sides, name)
        sides.reset()
        sides.reused = 0
        assert "warn" not in sides.by_dpip("install", "lamp").output.lower()
        assert sides.reused == 1
        assert not list(sides.cache.prepared_folder.glob(".*"))
    assert (sides.site / "lamp/nested.py").read_bytes() == FILES["lamp/nested.py"]


def test_an_install_that_fills_the_disk_leaves_no_prepared_wheels_of_its_own(
    tmp_path: Path, index: FixtureIndex
) -> None:
    """The source of desk fits on the disk, but its bytecode does not fit beside it."""
    source = b"GRAIN = '" + b"~" * 6 * 2**20 + b"'\n"
    index.add("desk", wheel("desk", "1.0", files={"desk/wood.py": source}))
    (disk := tmp_path / "disk").mkdir()
    with mounted(disk, "-t", "tmpfs", "-o", "size=10m", "tmpfs"):
        sides = environment(disk, index, "hardlink")
        install(sides, "bulb")
        before = sides.files(), sorted(sides.cache.prepared_folder.iterdir())
        with pytest.raises(CannotWrite, match="no space left"):
            sides.by_dpip("install", "--force-reinstall", "bulb", "desk")
        assert (sides.files(), sorted(sides.cache.prepared_folder.iterdir())) == before


def test_an_install_that_fits_only_without_its_entries_succeeds(
    tmp_path: Path, index: FixtureIndex, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The wheel and its files fit on the disk, but a third copy does not."""
    monkeypatch.setattr(reuse, "MIN_FREE_BYTES", -(2**30))  # as if all were free when it is kept
    wood = noise(4 * 2**20)
    index.add("desk", wheel("desk", "1.0", files={"desk/wood.bin": wood}))
    (disk := tmp_path / "disk").mkdir()
    with mounted(disk, "-t", "tmpfs", "-o", "size=11m", "tmpfs"):
        sides = environment(disk, index, "copy")
        install(sides, "desk")
        assert (sides.site / "desk/wood.bin").read_bytes() == wood
        assert not list(sides.cache.prepared_folder.iterdir())


def test_entries_give_way_if_little_of_the_disk_is_left_in_the_end(
    tmp_path: Path, index: FixtureIndex, monkeypatch: pytest.MonkeyPatch
) -> None:
    sides, finish = environment(tmp_path, index, "copy"), EntryWriter.finish

    def fill_the_disk(*arguments: Any) -> int:
        monkeypatch.setattr(reuse, "MIN_FREE_BYTES", 2**62)
        return finish(*arguments)

    monkeypatch.setattr(EntryWriter, "finish", fill_the_disk)
    with recorded_calls(EntryWriter, "finish") as finished:
        assert (install(sides, "bulb"), len(finished), entries(sides)) == (0, 1, [])
        assert (install(sides, "bulb"), len(finished)) == (0, 1)


def test_clones_share_their_space_from_the_first_install_on(
    tmp_path: Path, index: FixtureIndex
) -> None:
    mkfs, bmap = (programs.require(name, f"/usr/sbin/{name}") for name in ("mkfs.xfs", "xfs_bmap"))

    def blocks(path: Path) -> bytes:
        return subprocess.check_output([bmap, path]).partition(b"\n")[2]

    image, disk = tmp_path / "xfs.img", tmp_path / "disk"
    with image.open("wb") as file:
        file.truncate(2**29)
    subprocess.run([mkfs, "-q", image], check=True)
    disk.mkdir()
    with mounted(disk, "-o", "loop", str(image)):
        first, second = (environment(disk, index, "", name) for name in ("a", "b"))
        with first:
            assert not first.compare("install", "lamp").fallback_to_pip
        assert (first.reused, install(first, "lamp"), install(second, "lamp")) == (0, 2, 2)
        one, other = (each.site / "bulb/wire.py" for each in (first, second))
        assert blocks(one) == blocks(other) == blocks(kept(first)[0])
        edit(one)
        assert other.read_text() == kept(first)[0].read_text() == "WATTS = 40\n"
        edit(kept(first)[0])
        install(second, "lamp")
        assert other.read_text() == "WATTS = 40\n"
        (cloned,) = kept(first)
        install(second, "lamp", DPIP_LINK_MODE="copy")
        assert blocks(other) != blocks(cloned)
    image.unlink()


def test_a_new_version_of_dpip_checks_a_wheel_again(
    tmp_path: Path, index: FixtureIndex, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It may refuse a wheel that the old version has prepared."""
    sides = environment(tmp_path, index, "copy")
    assert [install(sides, "bulb"), install(sides, "bulb")] == [0, 1]
    monkeypatch.setattr(reuse, "__version__", "99.0", raising=False)
    assert install(sides, "bulb") == 0


def test_a_hostile_wheel_is_never_kept(tmp_path: Path, index: FixtureIndex) -> None:
    scripts = {"desk-1.0.dist-info/entry_points.txt": b"[console_scripts]\npython = desk:main\n"}
    index.add("desk", wheel("desk", "1.0", files=scripts))
    sides = environment(tmp_path, index, "copy")
    with pytest.raises(UnsafeWheel):
        sides.by_dpip("install", "desk")
    assert not list(sides.cache.prepared_folder.iterdir())


@pytest.mark.promise(name="verified-files")
def test_hashes_are_checked_as_if_the_wheel_were_fetched(
    tmp_path: Path, index: FixtureIndex
) -> None:
    sides = environment(tmp_path, index, "hardlink")
    install(sides, "bulb")
    (tmp_path / "r.txt").write_text(f"bulb==1.0 --hash=sha256:{LAMP.sha256}")
    assert sides.compare("install", "-r", "r.txt").fallback_to_pip
    # As a host without a node, whose ETag proves nothing.
    index.switches.etag_is_hash, index.switches.wrong_bytes = False, True
    assert "sha256 is" in sides.compare("install", "bulb").fallback_to_pip


def lock_for(index: FixtureIndex, path: Path) -> str:
    lines = ['lock-version = "1.0"', 'created-by = "hand"']
    for name, (file,) in index.projects.items():
        url, hashes = f"{index.origin}/packages/{file.filename}", f'sha256 = "{file.sha256}"'
        lines += ["[[packages]]", f'name = "{name}"', 'version = "1.0"']
        lines += [f'wheels = [{{url = "{url}", hashes = {{{hashes}}}}}]']
    path.write_text("\n".join(lines))
    return str(path)


@pytest.mark.promise(name="blocks")
def test_the_node_treats_a_reused_wheel_as_a_download(
    tmp_path: Path, index: FixtureIndex, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A lock file needs no page, so only the request for the file can meet a block."""
    home, installs = Path(os.environ["DPIP_HOME"]), Installs(tmp_path, index)
    del index.projects["lamp"]
    lock = lock_for(index, tmp_path / "pylock.toml")
    monkeypatch.delenv("PIP_NO_CACHE_DIR", raising=False)
    with node(home, "--index-url", index.url):
        # A node that others use has no objection to this variable.
        monkeypatch.setenv("DPIP_LINK_MODE", "hardlink")
        installs.without_pip("-r", lock)
        # A download from the node would now bring the wrong bytes.
        (stored,) = home.glob("archives/whole/**/bulb-*.whl")
        stored.chmod(0o644)
        stored.write_bytes(bytes(len(BULB.content)))
        installs.without_pip("-r", lock)
        savings = json.loads(dpip("status", "--json").stdout)["savings"]
        assert savings["saved_bytes"] == len(BULB.content)
        stored.unlink()
        installs.without_pip("-r", lock)
        assert index.count(f"/packages/{BULB.filename}") == 2, "the node has fetched it again"

        assert dpip("block", "bulb==1.0", "--why", "steals").returncode == 0
        shutil.rmtree(next(tmp_path.glob("venv/lib/*/site-packages/bulb-*.dist-info")))
        done = dpip("install", "-r", lock, "-i", index.url, VIRTUAL_ENV=str(tmp_path / "venv"))
        assert (done.returncode, "steals" in done.stderr) == (1, True)
    assert list(InstallCache(home).prepared_folder.glob(f"{BULB.sha256}-*"))


@contextlib.contextmanager
def held_back(filename: str, then: Callable[[], object] = lambda: None) -> Iterator[None]:
    """Let the index send a file only after another wheel has been compiled, and after `then`."""
    compiled, in_time = threading.Event(), []
    compile_, answer = Compiler.bytecode, IndexHandler.do_GET

    def compile_and_tell(*arguments: Any) -> Iterator[tuple[str, bytes]]:
        yield from compile_(*arguments)
        compiled.set()

    def answer_late(handler: IndexHandler) -> None:
        if handler.path.endswith(filename):
            in_time.append(compiled.wait(PATIENCE))
            then()
        answer(handler)

    with (
        patch.object(Compiler, "bytecode", compile_and_tell),
        patch.object(IndexHandler, "do_GET", answer_late),
    ):
        yield
    assert set(in_time) == {True}


@pytest.mark.full_except("metadata files")
@pytest.mark.parametrize("source", ["metadata files", "no metadata files", "lock"])
def test_a_wheel_is_compiled_while_another_one_is_still_to_come(
    tmp_path: Path, index: FixtureIndex, source: str
) -> None:
    index.switches.metadata = source == "metadata files"
    lock = lock_for(index, tmp_path / "pylock.toml")
    wanted = ["-r", lock] if source == "lock" else ["lamp", "bulb"]
    with environment(tmp_path, index, "copy") as sides, held_back(LAMP.filename):
        assert not sides.compare("install", *wanted).fallback_to_pip


def test_nothing_is_installed_if_the_last_wheel_is_wrong(
    tmp_path: Path, index: FixtureIndex
) -> None:
    sides = environment(tmp_path, index, "copy")
    with held_back(LAMP.filename, then=lambda: setattr(index.switches, "wrong_bytes", True)):
        assert "sha256 is" in sides.compare("install", "lamp").fallback_to_pip


def test_a_wheel_that_is_begun_early_and_then_not_chosen_leaves_nothing(
    tmp_path: Path, index: FixtureIndex
) -> None:
    """lamp leads to the newest bulb, before desk arrives and excludes that."""
    index.switches.metadata = False
    desk, newer = wheel("desk", "1.0", requires=["bulb<2"]), wheel("bulb", "2.0")
    index.add("desk", desk)
    index.add("bulb", newer)

    def wait_for_newer() -> None:
        until(lambda: list(tmp_path.glob(f"venv/{STAGING_FOLDER}/*/lib/*/*/bulb-2.0.dist-info")))

    with environment(tmp_path, index, "copy") as sides:
        with held_back(desk.filename, then=wait_for_newer):
            ours = sides.by_dpip("install", "lamp", "desk")
        sides.reset()
        assert ours.files == sides.by_pip("install", "lamp", "desk").files


def test_uvs_fourth_mode_is_refused_with_a_hint() -> None:
    with pytest.raises(UsageError, match="no symbolic links") as refusal:
        settings.coerce("link_mode", "symlink")
    assert "hardlink" in str(refusal.value.hint)


def test_force_reinstall_does_not_trust_size_and_time(tmp_path: Path, index: FixtureIndex) -> None:
    with environment(tmp_path, index, "hardlink") as sides:
        install(sides, "bulb")
        assert install(sides, "--force-reinstall", "bulb") == 1
        [path] = kept(sides)
        before = path.stat()
        path.write_text("WATTS = 60\n")
        os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))
        assert not sides.by_dpip("install", "--force-reinstall", "bulb").fallback_to_pip
        for each in (sides.site / "bulb/wire.py", *kept(sides)):
            assert each.read_text() == "WATTS = 40\n"
