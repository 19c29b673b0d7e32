"""The transaction of an install, on plain files. `test_all_or_nothing.py` has whole installs."""

from __future__ import annotations

import contextlib
import errno
import functools
import json
import os
import shutil
import signal
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from msgspec.structs import replace
from tests.features.install.sides import PIP, PYTHON, examined
from tests.lib.systems import needs_symlinks, not_on_windows

from dpip.client.environments.target_environment import STAGING_FOLDER
from dpip.features.install.choosing.distributions import PackageMetadata
from dpip.features.install.pip_command.environment import Scheme
from dpip.features.install.pip_command.options import FallbackToPip
from dpip.features.install.placing.destination import Destination, destination_of
from dpip.features.install.placing.order import InstallationOrder
from dpip.features.install.placing.placing import place_in_environment, place_in_target
from dpip.features.install.placing.signals import Stopped, stopping_on_signals
from dpip.features.install.placing.staging import (
    JOURNAL,
    FileTransaction,
    RepairFailed,
    repair,
    staging,
)
from dpip.features.install.placing.uninstalling import files_of, topmost

SCHEME = Scheme(".", "lib", "lib", "bin")


def package(name: str, version: int) -> dict[str, str]:
    module, record = f"{name}/v{version}.py", f"{name}-{version}.dist-info/RECORD"
    return {f"lib/{module}": "code", f"lib/{record}": f"{module},,\n{record},,\n"}


OLD = package("lamp", 1) | package("wick", 1) | {"bin/tool": "old", "pyvenv.cfg": ""}
NEW = package("lamp", 2) | package("wick", 2) | {"bin/tool": "new", "pyvenv.cfg": ""}


def write(folder: Path, files: dict[str, str]) -> Path:
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    return folder


def read(folder: Path) -> dict[str, str]:
    files = [path for path in folder.rglob("*") if path.is_file()]
    return {path.relative_to(folder).as_posix(): path.read_text() for path in files}


@pytest.fixture
def root(tmp_path: Path) -> Path:
    return write(tmp_path / "venv", OLD)


def upgrade(transaction: FileTransaction) -> None:
    destination = Destination("environment", transaction.root, SCHEME)
    trees, removals = {}, {}
    for name in ("lamp", "wick"):
        trees[name] = write(transaction.folder / name, package(name, 2) | {"bin/tool": "new"})
        removals[name] = files_of(transaction.root / f"lib/{name}-1.dist-info", destination, ".pyc")
    order = InstallationOrder(["lamp", "wick"], [])
    place_in_environment(transaction, destination, order, trees, removals)


@contextlib.contextmanager
def killed_afterwards(root: Path) -> Iterator[FileTransaction]:
    """Leave `root` as a kill at the end of the block would."""
    with staging(root) as transaction:
        yield transaction
        copy = shutil.copytree(
            root, root.with_name("copy"), ignore=shutil.ignore_patterns("*.lock")
        )
    shutil.rmtree(root)
    copy.rename(root)


@contextlib.contextmanager
def failing_to_add(name: str) -> Iterator[None]:
    rename = Path.rename

    def fail(source: Path, target: Path) -> Path:
        if target.name == name and STAGING_FOLDER not in target.parts:
            raise OSError(errno.ENOSPC, "disk full")
        return rename(source, target)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Path, "rename", fail)
        with pytest.raises(OSError, match="disk full"):
            yield


def repaired(root: Path) -> dict[str, str]:
    with staging(root):
        pass
    return read(root)


def test_a_finished_transaction_stays(root: Path) -> None:
    with staging(root) as transaction:
        upgrade(transaction)
    assert read(root) == NEW


@pytest.mark.parametrize("name", ["lamp", "tool", "lamp-2.dist-info", "wick", "wick-2.dist-info"])
def test_a_failed_move_undoes_the_others(root: Path, name: str) -> None:
    with failing_to_add(name), staging(root) as transaction:
        upgrade(transaction)
    assert read(root) == OLD


def test_a_package_counts_as_installed_only_after_its_other_files(root: Path) -> None:
    with killed_afterwards(root) as transaction, failing_to_add("lamp"):
        upgrade(transaction)
    assert not list(root.glob("lib/lamp*"))


def test_a_target_that_was_created_in_vain_is_removed(tmp_path: Path) -> None:
    (tmp_path / "empty").mkdir()
    with pytest.raises(KeyError), staging(tmp_path / "empty" / "new" / "target"):
        raise KeyError
    assert not list((tmp_path / "empty").iterdir())


@pytest.mark.parametrize("torn_line", ["", '["add", ".dpip-sta'])
def test_a_killed_install_is_undone(root: Path, torn_line: str) -> None:
    with killed_afterwards(root) as transaction:
        upgrade(transaction)
    with (root / JOURNAL).open("a") as journal:
        journal.write(torn_line)
    assert repaired(root) == OLD


def test_a_repair_takes_bytecode_along_and_leaves_the_files_of_others(root: Path) -> None:
    with killed_afterwards(root) as transaction:
        upgrade(transaction)
    write(root, {"lib/lamp/__pycache__/v2.cpython-311.pyc": "", "lib/lamp/notes": "mine"})
    (root / "lib/lamp/mine").mkdir()
    assert repaired(root) == OLD | {"lib/lamp/notes": "mine"}
    assert {path.name for path in root.glob("lib/lamp/*")} == {"v1.py", "notes", "mine"}


def test_a_repair_brings_back_what_was_deleted_after_the_kill(root: Path) -> None:
    with killed_afterwards(root) as transaction:
        upgrade(transaction)
    shutil.rmtree(root / "bin")
    assert repaired(root) == OLD


def test_finished_packages_stay_if_pip_has_installed_on_top_of_them(root: Path) -> None:
    with killed_afterwards(root) as transaction:
        upgrade(transaction)
    write(root, package("oil", 3))
    assert repaired(root) == NEW | package("oil", 3)


def test_a_repair_does_not_bring_back_what_pip_has_uninstalled_since(root: Path) -> None:
    with killed_afterwards(root) as transaction, failing_to_add("wick-2.dist-info"):
        upgrade(transaction)
    for folder in ("lib/lamp", "lib/lamp-2.dist-info"):
        shutil.rmtree(root / folder)
    files = repaired(root)
    assert not list(root.glob("lib/lamp*"))
    assert package("wick", 1).items() <= files.items()


@pytest.mark.parametrize(("by_pip", "wick_is_back"), [("oil", True), ("Wick", False)])
def test_an_unfinished_package_is_undone_unless_pip_has_installed_it(
    root: Path, by_pip: str, wick_is_back: bool
) -> None:
    with killed_afterwards(root) as transaction, failing_to_add("wick-2.dist-info"):
        upgrade(transaction)
    write(root, package(by_pip, 3))
    files = repaired(root)
    assert "lib/lamp/v2.py" in files
    assert ("lib/wick/v1.py" in files) == wick_is_back


@pytest.mark.parametrize(
    "way", ["--python", "--target", "-t", "-Ut", "--prefix", "PIP_TARGET", "PIP_PREFIX"]
)
def test_a_command_repairs_the_folder_that_it_names(root: Path, way: str) -> None:
    with killed_afterwards(root) as transaction:
        upgrade(transaction)
    python = str(root.with_name("other") / "bin" / "python")
    assert repair([python, "install", way, str(root)], {way: str(root)})
    assert read(root) == OLD


def test_an_environment_whose_path_has_a_space_is_repaired(root: Path) -> None:
    with killed_afterwards(root) as transaction:
        upgrade(transaction)
    moved = root.rename(root.with_name("My Projects"))
    assert repair([str(root / "bin" / "python"), "--python", str(moved), "install"], {})
    assert read(moved) == OLD


def test_a_running_install_needs_no_repair(root: Path) -> None:
    assert not repair([str(root)], {})
    with staging(root):
        assert not repair([str(root)], {})


def plant(root: Path, staged: str = f"{STAGING_FOLDER}/old", path: str = "planted") -> None:
    write(root, {JOURNAL: json.dumps(["remove", staged, path]) + "\n"})
    write(root, {staged: "planted"})


@needs_symlinks
@pytest.mark.parametrize(
    ("staged", "path"),
    [
        (f"{STAGING_FOLDER}/old", "../planted"),
        (f"{STAGING_FOLDER}/old", "link/planted"),
        (f"{STAGING_FOLDER}/old", ".."),
        (f"{STAGING_FOLDER}/old", "."),
        (f"{STAGING_FOLDER}/old", "lib/.GIT/hooks/pre-commit"),
        (f"{STAGING_FOLDER}/old", f"{STAGING_FOLDER.upper()}/journal"),
        (f"{STAGING_FOLDER}/link/secret", "stolen"),
        ("bin/tool", "stolen"),
    ],
)
def test_a_journal_moves_nothing_in_or_out(root: Path, staged: str, path: str) -> None:
    (root / STAGING_FOLDER).mkdir()
    for folder in (root, root / STAGING_FOLDER):
        (folder / "link").symlink_to(root.parent)
    plant(root, staged, path)
    with pytest.raises(RepairFailed, match="its journal names"):
        repaired(root)
    assert (root / staged).exists()


@needs_symlinks
@pytest.mark.parametrize("sign", ["link", "owner", pytest.param("git", marks=pytest.mark.process)])
def test_a_journal_of_somebody_else_is_not_obeyed(
    root: Path, sign: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    plant(root)
    if sign == "link":
        (root / STAGING_FOLDER).symlink_to((root / STAGING_FOLDER).rename(root / "elsewhere"))
    elif sign == "owner":
        monkeypatch.setattr("dpip.features.install.placing.staging.is_ours", lambda _: False)
    else:
        subprocess.run(["git", "init", "-q"], cwd=root, check=True)
        subprocess.run(["git", "add", "."], cwd=root, check=True)
    with pytest.raises(RepairFailed, match="belongs to another user"):
        repaired(root)
    assert not (root / "planted").exists()


@needs_symlinks
@pytest.mark.parametrize("name", ["bin", "bin/tool/file", ".git/config", "link/file", "dangling"])
def test_what_a_wheel_may_not_replace_is_left_to_pip(root: Path, name: str) -> None:
    (root / "link").symlink_to(root.parent)
    (root / "dangling").symlink_to("nothing")
    with pytest.raises(FallbackToPip), staging(root) as transaction:
        transaction.add(write(transaction.folder / "tree", {name: "new"}))
    assert read(root) == OLD


def test_packages_outside_the_root_are_left_to_pip(root: Path) -> None:
    with pytest.raises(FallbackToPip), staging(root) as transaction:
        transaction.begin_journal([root / "lib", root.parent], [])


@pytest.mark.parametrize(("upgrades", "text"), [(False, "mine"), (True, "new")])
def test_a_target_is_replaced_only_on_request(tmp_path: Path, upgrades: bool, text: str) -> None:
    target = write(tmp_path / "target", {"lamp.py": "mine"})
    destination, order = Destination("target", target, SCHEME), InstallationOrder(["lamp"], [])
    with staging(target) as transaction:
        tree = write(transaction.folder / "tree", {"lib/lamp.py": "new", "lib/wick.py": "new"})
        place_in_target(transaction, destination, order, {"lamp": tree}, upgrades=upgrades)
    assert read(target) == {"lamp.py": text, "wick.py": "new"}


def test_a_target_is_rolled_back_after_one_package_has_arrived(root: Path) -> None:
    destination = Destination("target", root / "lib", SCHEME)
    with failing_to_add("wick"), staging(destination.root) as transaction:
        tree = write(transaction.folder / "tree", package("lamp", 2) | package("wick", 2))
        order = InstallationOrder(["both"], [])
        place_in_target(transaction, destination, order, {"both": tree}, upgrades=True)
    assert read(root) == OLD


@needs_symlinks
def test_a_link_in_a_target_is_left_to_pip(root: Path) -> None:
    (root / "lamp.py").symlink_to("pyvenv.cfg")
    destination, order = Destination("target", root, SCHEME), InstallationOrder(["lamp"], [])
    with staging(root) as transaction:
        tree = write(transaction.folder / "tree", {"lib/lamp.py": "new"})
        with pytest.raises(FallbackToPip, match="is a link"):
            place_in_target(transaction, destination, order, {"lamp": tree}, upgrades=True)


@needs_symlinks
@pytest.mark.parametrize(
    "listed", ["../../mine", "../../venv2/mine", "link/mine", ".", "..", "../bin", f"../{JOURNAL}"]
)
def test_a_record_cannot_name_more_than_files_of_packages(root: Path, listed: str) -> None:
    (root / "lib/link").symlink_to(root.parent)
    info = write(root / "lib/evil-1.dist-info", {"RECORD": f"{listed},,\n\n"})
    removal = files_of(info, Destination("environment", root, SCHEME), ".pyc")
    assert (removal.paths, len(removal.refused)) == (set(), 1)


def test_a_folder_is_removed_whole_only_if_nothing_else_is_in_it(tmp_path: Path) -> None:
    write(tmp_path, dict.fromkeys(["a/x", "a/b/x", "ab/x", "ab/deep/mine"], ""))
    removed = topmost(os.fspath(tmp_path / name) for name in ("a/x", "a/b/x", "ab/x", "gone"))
    assert removed == [str(tmp_path / "a"), str(tmp_path / "ab/x")]


@needs_symlinks
def test_a_link_in_a_package_does_not_stay_for_the_new_version_to_be_written_through(
    tmp_path: Path,
) -> None:
    write(tmp_path, {"lamp/__init__.py": "", "mine/settings.txt": ""})
    (tmp_path / "lamp/data").symlink_to(tmp_path / "mine")
    assert topmost([str(tmp_path / "lamp/__init__.py")]) == [str(tmp_path / "lamp")]


def test_a_second_signal_does_not_interrupt_the_rollback() -> None:
    before = signal.getsignal(signal.SIGINT)
    with stopping_on_signals():
        assert signal.getsignal(signal.SIGINT) is not before
        with pytest.raises(Stopped):
            signal.raise_signal(signal.SIGINT)
        assert signal.getsignal(signal.SIGINT) is signal.SIG_IGN
    assert signal.getsignal(signal.SIGINT) is before


def test_a_repair_can_be_interrupted_and_run_again(root: Path) -> None:
    with killed_afterwards(root) as transaction:
        upgrade(transaction)
        transaction.remove([root / "lib/lamp"])
        transaction.add(
            write(transaction.folder / "tree", {"lib/lamp/v1.py": "new", "lib/lamp/a/b.py": ""})
        )
    write(root, {"lib/lamp/notes": "mine"})
    unlink = Path.unlink

    def stop_at_the_journal(path: Path, missing_ok: bool = False) -> None:
        if path == root / JOURNAL:
            raise OSError("killed")
        unlink(path, missing_ok)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Path, "unlink", stop_at_the_journal)
        with pytest.raises(RepairFailed):
            repaired(root)
    assert repaired(root) == OLD | {"lib/lamp/notes": "mine"}


@needs_symlinks
def test_an_environment_behind_a_link_is_rolled_back_beside_its_other_packages(root: Path) -> None:
    write(root, package("oil", 1))
    root.with_name("link").symlink_to(root)
    with failing_to_add("wick"), staging(root.with_name("link")) as transaction:
        upgrade(transaction)
    assert read(root) == OLD | package("oil", 1)


def test_folders_that_cannot_be_renamed_are_moved_file_by_file(
    root: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    replace = Path.replace

    def as_in_a_container(source: Path, target: Path) -> Path:
        if source.is_dir():
            raise OSError(errno.EXDEV, "it is in a lower layer")
        return replace(source, target)

    monkeypatch.setattr(Path, "replace", as_in_a_container)
    (root / "lib/lamp").chmod(0o750)
    mode = (root / "lib/lamp").stat().st_mode
    with failing_to_add("wick"), staging(root) as transaction:
        upgrade(transaction)
    assert (read(root), (root / "lib/lamp").stat().st_mode) == (OLD, mode)


@needs_symlinks
def test_a_repair_follows_no_link_in_place_of_a_new_folder(root: Path) -> None:
    outside = write(root.with_name("checkout"), {"a.py": "mine"})
    with killed_afterwards(root) as transaction:
        transaction.add(write(transaction.folder / "tree", {"oil/a.py": ""}))
    shutil.rmtree(root / "oil")
    (root / "oil").symlink_to(write(outside, {"b.py": "mine"}))
    repaired(root)
    assert read(outside) == {"a.py": "mine", "b.py": "mine"}


def test_files_that_would_get_other_permissions_are_left_to_pip(
    root: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(
        "dpip.features.install.placing.staging.inherited_ownership",
        lambda folder: folder.name == "bin",
    )
    with pytest.raises(FallbackToPip, match="another group"), staging(root) as transaction:
        upgrade(transaction)
    assert read(root) == OLD


@pytest.mark.parametrize(
    "place",
    [
        functools.partial(place_in_environment, removals={}),
        functools.partial(place_in_target, upgrades=True),
    ],
)
def test_packages_in_an_uncertain_order_must_agree_on_each_file(
    root: Path, place: Callable[..., object]
) -> None:
    def install(**texts: str) -> None:
        with staging(root) as transaction:
            trees = {
                name: write(transaction.folder / name, {"shared": texts[name]}) for name in texts
            }
            place(
                transaction,
                Destination("environment", root, SCHEME),
                InstallationOrder([], list(texts)),
                trees,
            )

    install(a="same", b="same")
    with pytest.raises(FallbackToPip, match="either order"):
        install(a="one", b="two")
    assert read(root) == OLD | {"shared": "same"}


@not_on_windows("pip replaces packages there")
@pytest.mark.parametrize(
    ("info", "is_removed"),
    [
        ("lib/lamp-1.dist-info", True),
        ("../system/lamp-1.dist-info", False),
        ("other/lamp-1.dist-info", None),
        ("lib/lamp.egg-info", None),
        ("lib/without_record-1.dist-info", None),
    ],
)
def test_only_a_package_in_the_destination_is_uninstalled(
    root: Path, info: str, is_removed: bool | None
) -> None:
    write(root, {"other/lamp-1.dist-info/RECORD": "", "lib/lamp.egg-info/RECORD": ""})
    answer = None
    with contextlib.suppress(FallbackToPip):
        answer = Destination("environment", root, SCHEME).uninstalls(
            PackageMetadata.parse(b"Metadata-Version: 2.1\nName: lamp\nVersion: 1\n", root / info),
            replace(PYTHON, prefix=str(root)),
        )
    assert answer == is_removed


@pytest.mark.parametrize(
    ("options", "is_virtual", "kind"),
    [
        ("", False, None),
        ("--user", False, None),
        ("", True, "environment"),
        ("--break-system-packages", False, "environment"),
        ("--target a", False, "target"),
        ("--prefix a", False, "prefix"),
        ("--user --target a", True, None),
        ("--prefix a --target b", True, None),
    ],
)
def test_a_python_of_the_system_is_left_to_pip(
    root: Path, monkeypatch: pytest.MonkeyPatch, options: str, is_virtual: bool, kind: str | None
) -> None:
    monkeypatch.chdir(root)
    command = examined(*options.split())._replace(
        python=replace(PYTHON, is_managed=True, is_virtual=is_virtual),
        pip=replace(
            PIP, schemes=dict.fromkeys(["environment", "user", "target", "prefix"], SCHEME)
        ),
    )
    chosen = None
    with contextlib.suppress(FallbackToPip):
        chosen = destination_of(command).kind
    assert chosen == kind


def test_a_repair_of_a_target_keeps_what_pip_has_built_on(tmp_path: Path) -> None:
    target = tmp_path / "target"
    with killed_afterwards(target) as transaction:
        trees = {"lamp": write(transaction.folder / "tree", package("lamp", 1))}
        place_in_target(
            transaction,
            Destination("target", target, SCHEME),
            InstallationOrder(["lamp"], []),
            trees,
            upgrades=False,
        )
    write(target, {"oil-1.dist-info/RECORD": ""})
    assert "lamp/v1.py" in repaired(target)


def test_a_record_cannot_name_a_folder_above_the_packages(root: Path) -> None:
    info = write(root / "lib/site/evil-1.dist-info", {"RECORD": "..,,\n"})
    scheme = Scheme(".", "lib/site", "lib/site", "bin")
    assert not files_of(info, Destination("environment", root, scheme), ".pyc").paths


def test_a_repair_removes_a_new_folder_from_an_earlier_layer_of_an_image(
    root: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with killed_afterwards(root) as transaction:
        transaction.add(write(transaction.folder / "tree", {"oil/a.py": "", "oil/b/c.py": ""}))
    (root / "oil/b/c.py").unlink()
    rename = Path.rename

    def as_in_a_container(path: Path, target: Path) -> Path:
        if path.name == "oil":
            raise OSError(errno.EXDEV, "Invalid cross-device link")
        return rename(path, target)

    monkeypatch.setattr(Path, "rename", as_in_a_container)
    assert repaired(root) == OLD
    assert not (root / "oil").exists(), "an empty folder could be imported"


def test_the_users_packages_are_repaired_only_outside_a_virtual_environment(
    root: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with killed_afterwards(root) as transaction:
        upgrade(transaction)
    monkeypatch.setattr("site.getuserbase", lambda: str(root))
    python = write(root.with_name("python"), {"pyvenv.cfg": ""})
    assert not repair([str(python)], {})
    (python / "pyvenv.cfg").unlink()
    assert repair([str(python)], {})
    assert read(root) == OLD
