"""A command notices that its code is no longer that of the node."""

from __future__ import annotations

import sys
import sysconfig
from pathlib import Path

import pytest

from dpip import __version__
from dpip.ipc import code


@pytest.fixture
def package(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    (folder := tmp_path / "lamp" / "parts").mkdir(parents=True)
    (folder.parent / "__init__.py").touch()
    (folder / "bulb.py").write_text("WATTS = 5\n")
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(code, "_PACKAGES", ["lamp"])
    return folder.parent


def current_state() -> str:
    return code.code_state.__wrapped__()


def test_an_edit_of_a_clone_is_noticed(package: Path) -> None:
    # An editable install leaves this folder in the clone.
    (package.parent / "lamp.egg-info").mkdir()
    before = current_state()
    (package / "__pycache__").mkdir()
    assert current_state() == before
    (package / "parts" / "bulb.py").write_text("WATTS = 60\n")
    assert current_state() != before


def test_a_patch_of_an_installed_package_is_noticed(package: Path) -> None:
    (package.parent / "lamp-1.0.dist-info").mkdir()
    (package.parent / "lamp-1.0.dist-info" / "RECORD").touch()
    before = current_state()
    (package / "parts" / "bulb.py").write_text("WATTS = 60\n")
    assert current_state() != before


def test_an_installation_is_its_python_its_standard_library_and_its_version_of_dpip(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    module, info = tmp_path / "dpip/ipc/code.py", tmp_path / f"dpip-{__version__}.dist-info"
    module.parent.mkdir(parents=True)
    module.touch()
    monkeypatch.setattr(code, "__file__", str(module))
    assert str(info) not in code.installation_paths(), "a checkout has none"
    info.mkdir()
    paths = set(map(Path, code.installation_paths()))
    assert {Path(sys.executable).resolve(), module, info} <= paths
    assert Path(sysconfig.get_path("stdlib")) in {path.parent for path in paths}
